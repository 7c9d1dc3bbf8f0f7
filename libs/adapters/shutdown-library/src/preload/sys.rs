//! Safe wrappers for the C library. The constants and layouts are those of Linux on x86-64 and arm64.
//!
//! Use only functions whose symbol version is at most glibc 2.17. A test checks that.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::ptr::{NonNull, null_mut};
use core::str::FromStr;
use core::sync::atomic::AtomicPtr;
use core::sync::atomic::Ordering::SeqCst;
use core::time::Duration;

use crate::buffer::Buffer;

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
compile_error!("the shutdown library supports only Linux on x86-64 and arm64");

pub(crate) const SIGQUIT: c_int = 3;
pub(crate) const SIGUSR2: c_int = 12;
pub(crate) const SIGTERM: c_int = 15;
const STDERR: c_int = 2;
const AF_UNIX: u16 = 1;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;
const SOCK_STREAM: c_int = 1;
const SOL_SOCKET: c_int = 1;
const SO_PEERCRED: c_int = 17;
const SO_RCVTIMEO: c_int = 20;
const SO_SNDTIMEO: c_int = 21;
const SO_ACCEPTCONN: c_int = 30;
const SHUT_RDWR: c_int = 2;
const MSG_NOSIGNAL: c_int = 0x4000;
const O_RDONLY: c_int = 0;
const O_WRONLY: c_int = 1;
const O_CREAT: c_int = 0o100;
const O_TRUNC: c_int = 0o1000;
const O_APPEND: c_int = 0o2000;
const O_NOFOLLOW: c_int = if cfg!(target_arch = "aarch64") {
    1 << 15
} else {
    1 << 17
};
/// The offset of `d_name` in `struct dirent`.
const NAME_OFFSET: usize = 19;

#[link(name = "c")]
unsafe extern "C" {
    static program_invocation_short_name: *const c_char;

    pub(crate) fn sigtimedwait(set: *const c_void, info: *mut SignalInfo, timeout: *const c_void) -> c_int;
    pub(crate) fn accept4(listener: c_int, address: *mut c_void, length: *mut u32, flags: c_int) -> c_int;
    pub(crate) safe fn abort() -> !;
    safe fn close(file: c_int) -> c_int;
    fn closedir(directory: *mut c_void) -> c_int;
    fn connect(socket: c_int, address: *const Address, length: u32) -> c_int;
    safe fn fsync(file: c_int) -> c_int;
    fn getenv(name: *const c_char) -> *const c_char;
    fn getpeername(socket: c_int, address: *mut Address, length: *mut u32) -> c_int;
    safe fn getpid() -> c_int;
    fn getsockname(socket: c_int, address: *mut Address, length: *mut u32) -> c_int;
    fn getsockopt(socket: c_int, level: c_int, name: c_int, value: *mut c_int, length: *mut u32) -> c_int;
    fn gettimeofday(time: *mut [i64; 2], zone: *mut c_void) -> c_int;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn opendir(path: *const c_char) -> *mut c_void;
    fn read(file: c_int, bytes: *mut u8, length: usize) -> isize;
    fn readdir(directory: *mut c_void) -> *const c_char;
    fn rewinddir(directory: *mut c_void);
    fn send(socket: c_int, bytes: *const u8, length: usize, flags: c_int) -> isize;
    fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const [u64; 2], length: u32) -> c_int;
    safe fn shutdown(socket: c_int, how: c_int) -> c_int;
    safe fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int;
    safe fn usleep(microseconds: u32) -> c_int;
    fn write(file: c_int, bytes: *const u8, length: usize) -> isize;
}

/// The beginning of `siginfo_t`.
#[repr(C)]
pub(crate) struct SignalInfo {
    header: [c_int; 4],
    sender: c_int,
}

impl SignalInfo {
    pub(crate) fn is_from_this_process(&self) -> bool {
        self.sender == getpid()
    }
}

/// `struct sockaddr_un`, which also has room for an Internet address.
#[repr(C)]
pub(crate) struct Address {
    family: u16,
    data: [u8; 108],
}

impl Address {
    /// `None` if the descriptor is no socket.
    pub(crate) fn local(socket: c_int) -> Option<Self> {
        Self::read(socket, getsockname)
    }

    pub(crate) fn peer(socket: c_int) -> Option<Self> {
        Self::read(socket, getpeername)
    }

    pub(crate) fn port(&self) -> Option<u16> {
        let [high, low, ..] = self.data;
        matches!(self.family, AF_INET | AF_INET6).then(|| u16::from_be_bytes([high, low]))
    }

    /// Empty unless this is a Unix socket with a file.
    pub(crate) fn path(&self) -> &[u8] {
        let path = self.data.split(|byte| *byte == 0).next();
        path.filter(|_| self.family == AF_UNIX).unwrap_or_default()
    }

    fn read(socket: c_int, function: unsafe extern "C" fn(c_int, *mut Self, *mut u32) -> c_int) -> Option<Self> {
        let (family, data, mut length) = (0, [0; 108], size_of::<Self>() as u32);
        let mut address = Self { family, data };
        // SAFETY: Both functions write at most `length` bytes.
        (unsafe { function(socket, &raw mut address, &raw mut length) } == 0).then_some(address)
    }
}

/// The directory that lists the process's file descriptors.
pub(crate) struct Descriptors(NonNull<c_void>);

impl Descriptors {
    pub(crate) fn open() -> Option<Self> {
        // SAFETY: The path is terminated.
        NonNull::new(unsafe { opendir(c"/proc/self/fd".as_ptr()) }).map(Self)
    }

    /// Keeps the directory open until [`Self::take`]. Nothing else may write to `slot`.
    pub(crate) fn store(self, slot: &AtomicPtr<c_void>) {
        slot.store(self.0.as_ptr(), SeqCst);
        core::mem::forget(self);
    }

    pub(crate) fn take(slot: &AtomicPtr<c_void>) -> Option<Self> {
        NonNull::new(slot.swap(null_mut(), SeqCst)).map(Self)
    }

    /// Includes every descriptor that stays open during the iteration.
    pub(crate) fn list(&mut self) -> impl Iterator<Item = c_int> {
        // SAFETY: The directory is open, and `self` is borrowed exclusively.
        unsafe { rewinddir(self.0.as_ptr()) };
        let entries = core::iter::from_fn(|| {
            // SAFETY: As above.
            let entry = unsafe { readdir(self.0.as_ptr()) };
            // SAFETY: An entry has a terminated name, which is valid until the next call.
            (!entry.is_null()).then(|| parse_number(unsafe { CStr::from_ptr(entry.add(NAME_OFFSET)) }.to_bytes()))
        });
        entries.flatten()
    }
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        // SAFETY: The directory is open, and is not used again.
        unsafe { closedir(self.0.as_ptr()) };
    }
}

/// A file or socket of the library's own.
pub(crate) struct File(c_int);

impl File {
    pub(crate) fn open(path: &Buffer) -> Option<Self> {
        Self::open_with(path, O_RDONLY)
    }

    /// Follows no link, because a socket may be in `/tmp`.
    pub(crate) fn create(path: &Buffer) -> Option<Self> {
        Self::open_with(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW)
    }

    pub(crate) fn append(path: &Buffer) -> Option<Self> {
        Self::open_with(path, O_WRONLY | O_CREAT | O_APPEND)
    }

    /// Connects to a Unix socket. The timeout applies to this call and to each later one.
    pub(crate) fn connect(address: &Address, timeout: Duration) -> Option<Self> {
        let file = Self::of(socket(AF_UNIX.into(), SOCK_STREAM, 0))?;
        let time = [timeout.as_secs(), timeout.subsec_micros().into()];
        // SAFETY: The array has the layout of `struct timeval`.
        let set = |name| unsafe { setsockopt(file.0, SOL_SOCKET, name, &raw const time, size_of_val(&time) as u32) };
        // SAFETY: The length is that of the address.
        let connect = || unsafe { connect(file.0, address, size_of::<Address>() as u32) };
        (set(SO_RCVTIMEO) == 0 && set(SO_SNDTIMEO) == 0 && connect() == 0).then_some(file)
    }

    pub(crate) fn read(&self, room: &mut [u8]) -> Option<usize> {
        // SAFETY: The pointer and the length are those of the slice.
        unsafe { read(self.0, room.as_mut_ptr(), room.len()) }.try_into().ok()
    }

    pub(crate) fn read_exact(&self, mut room: &mut [u8]) -> Option<()> {
        while !room.is_empty() {
            let length = self.read(room).filter(|length| *length > 0)?;
            room = room.get_mut(length..)?;
        }
        Some(())
    }

    pub(crate) fn send(&self, bytes: &[u8]) -> Option<()> {
        // SAFETY: The pointer and the length are those of the slice.
        let sent = unsafe { send(self.0, bytes.as_ptr(), bytes.len(), MSG_NOSIGNAL) };
        (sent.try_into() == Ok(bytes.len())).then_some(())
    }

    pub(crate) fn write_durably(&self, bytes: &[u8]) -> Option<()> {
        (write_all(self.0, bytes) && fsync(self.0) == 0).then_some(())
    }

    fn open_with(path: &Buffer, flags: c_int) -> Option<Self> {
        // SAFETY: The path is terminated.
        Self::of(unsafe { open(path.as_c_str()?.as_ptr(), flags, 0o644) })
    }

    fn of(descriptor: c_int) -> Option<Self> {
        (descriptor >= 0).then(|| Self(descriptor))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        close(self.0);
    }
}

pub(crate) fn is_listening(socket: c_int) -> bool {
    read_option(socket, SO_ACCEPTCONN).is_some_and(|value| value != 0)
}

/// Whether this process is at the other end of a Unix socket. The credentials begin with the process ID.
pub(crate) fn is_connected_to_self(socket: c_int) -> bool {
    read_option(socket, SO_PEERCRED) == Some(getpid())
}

/// The first integer of a socket option.
fn read_option(socket: c_int, name: c_int) -> Option<c_int> {
    let (mut value, mut length) = (0, size_of::<c_int>() as u32);
    // SAFETY: The length is that of the value.
    let result = unsafe { getsockopt(socket, SOL_SOCKET, name, &raw mut value, &raw mut length) };
    (result == 0).then_some(value)
}

/// The descriptor stays open, so the thread that owns it sees only a lost connection.
pub(crate) fn shut_down(socket: c_int) {
    shutdown(socket, SHUT_RDWR);
}

pub(crate) fn program_name() -> &'static [u8] {
    // SAFETY: The C library sets this string before `main`.
    unsafe { CStr::from_ptr(program_invocation_short_name) }.to_bytes()
}

pub(crate) fn variable(name: &CStr) -> Option<&'static [u8]> {
    // SAFETY: The name is terminated.
    let value = unsafe { getenv(name.as_ptr()) };
    // SAFETY: The value is terminated, and the C library never frees it.
    (!value.is_null()).then(|| unsafe { CStr::from_ptr(value) }.to_bytes())
}

/// By the clock that stamps the events of the binary log.
pub(crate) fn unix_time() -> i64 {
    let mut time = [0; 2];
    // SAFETY: The array has the layout of `struct timeval`.
    unsafe { gettimeofday(&raw mut time, null_mut()) };
    let [seconds, _] = time;
    seconds
}

pub(crate) fn sleep(duration: Duration) {
    usleep(duration.as_micros() as u32);
}

pub(crate) fn write_to_stderr(bytes: &[u8]) {
    write_all(STDERR, bytes);
}

pub(crate) fn parse_number<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn write_all(file: c_int, bytes: &[u8]) -> bool {
    // SAFETY: The pointer and the length are those of the slice.
    unsafe { write(file, bytes.as_ptr(), bytes.len()) }.try_into() == Ok(bytes.len())
}
