-- sysbench's own oltp_read_write, with think time and a line for each commit. drivers.rs describes the output.
-- `--rate` would queue transactions during a failover, and report the time to work off that queue as latency.
require("oltp_read_write")

local ffi = require("ffi")
ffi.cdef("int usleep(unsigned int microseconds);")
local think_ms = tonumber(os.getenv("THINK_MS"))
local transaction = event

function event()
   transaction()
   io.write("commit " .. sysbench.tid .. "\n")
   ffi.C.usleep(think_ms * 1000)
end
