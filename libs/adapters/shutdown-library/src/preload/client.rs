//! As much of the MySQL protocol as short queries over the server's Unix socket need.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use crate::buffer::{Buffer, CAPACITY};
use crate::sockets::Ports;
use crate::sys::{self, Address, File};

/// For each response. A `CREATE USER` that waits for an acknowledgement blocks all logins.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Without the privilege `PROCESS`, the result is empty.
const REPLICA_PORTS: &[u8] =
    b"SELECT SUBSTRING_INDEX(host, ':', -1) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";
/// No row without semi-sync. A commit is part of its statement until it is acknowledged.
const RUNNING_STATEMENTS: &[u8] = b"SELECT (SELECT COUNT(*) FROM information_schema.processlist \
    WHERE command NOT IN ('Sleep', 'Daemon', 'Connect') AND command NOT LIKE 'Binlog Dump%' AND id <> CONNECTION_ID()) \
    FROM performance_schema.global_status WHERE variable_name = 'Rpl_semi_sync_source_status' AND variable_value = 'ON'";

/// `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x200 | 0x8000 | 0x8_0000;
const UTF8MB4: u8 = 45;
const PLUGIN: &[u8] = b"caching_sha2_password\0";
/// After a wrong scramble the server asks for the password, which a Unix socket may carry as it is. That saves a hash function.
const SCRAMBLE: [u8; 32] = [0; 32];

/// The first byte of a packet.
const OK: u8 = 0;
const COM_QUIT: u8 = 1;
const MORE_DATA: u8 = 1;
const COM_QUERY: u8 = 3;
const AUTH_SWITCH: u8 = 0xfe;
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;

#[derive(Clone, Copy)]
pub(crate) enum Error {
    NoSocket,
    NoPassword,
    NoResponse,
    Unsupported,
    Refused(u16),
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSocket => formatter.write_str("cannot connect to the server's Unix socket"),
            Self::NoPassword => formatter.write_str("cannot read the file in BLOODRAVEN_SHUTDOWN_PASSWORD_FILE"),
            Self::NoResponse => formatter.write_str("the server does not respond"),
            Self::Unsupported => formatter.write_str("the account must exist and use caching_sha2_password"),
            Self::Refused(code) => write!(formatter, "MySQL error {code}"),
        }
    }
}

pub(crate) struct Session {
    socket: File,
    sequence: u8,
}

impl Session {
    /// Logs in with the sidecar's account.
    pub(crate) fn open(server: Option<Address>) -> Result<Self, Error> {
        let user = sys::variable(c"BLOODRAVEN_SHUTDOWN_USER").unwrap_or(b"fence");
        let mut room = [0; CAPACITY];
        let password = read_password(&mut room).ok_or(Error::NoPassword)?;
        let socket = server.and_then(|server| File::connect(&server, RESPONSE_TIMEOUT));
        let mut session = Self {
            socket: socket.ok_or(Error::NoSocket)?,
            sequence: 0,
        };
        let mut packet = [0; CAPACITY];
        session.receive(&mut packet)?;
        let (capabilities, max_packet) = (CAPABILITIES.to_le_bytes(), (CAPACITY as u32).to_le_bytes());
        let (filler, lengths) = ([0; 23], [0, SCRAMBLE.len() as u8]);
        session.send(&[
            &capabilities,
            &max_packet,
            &[UTF8MB4],
            &filler,
            user,
            &lengths,
            &SCRAMBLE,
            PLUGIN,
        ])?;
        loop {
            match session.receive(&mut packet)? {
                [OK, ..] => return Ok(session),
                [AUTH_SWITCH, plugin @ ..] if plugin.starts_with(PLUGIN) => session.send(&[&SCRAMBLE])?,
                [MORE_DATA, ..] => session.send(&[password, &[0]])?,
                _ => return Err(Error::Unsupported),
            }
        }
    }

    /// The ports from which replicas are connected. Such a session never commits: it ends with its dump of the binary log.
    pub(crate) fn list_replica_ports(&mut self) -> Result<Ports, Error> {
        let mut ports = Ports::EMPTY;
        self.query_numbers(REPLICA_PORTS, |port| ports.insert(port))?;
        Ok(ports)
    }

    /// The number of clients' statements that have not ended. `None` unless commits wait for acknowledgements.
    pub(crate) fn count_semi_sync_statements(&mut self) -> Result<Option<u32>, Error> {
        let mut count = None;
        self.query_numbers(RUNNING_STATEMENTS, |number| count = Some(number))?;
        Ok(count)
    }

    /// Runs a query with one column. Skips the values that are not numbers.
    fn query_numbers<T: FromStr>(&mut self, query: &[u8], mut each: impl FnMut(T)) -> Result<(), Error> {
        let mut packet = [0; CAPACITY];
        self.send_command(COM_QUERY, query)?;
        // The description of the column.
        while !matches!(self.receive(&mut packet)?, [EOF, ..]) {}
        while let [0..EOF, text @ ..] = self.receive(&mut packet)? {
            sys::parse_number(text).into_iter().for_each(&mut each);
        }
        Ok(())
    }

    pub(crate) fn close(mut self) {
        // The command only keeps an aborted connection out of the error log.
        let _ = self.send_command(COM_QUIT, &[]);
    }

    fn send_command(&mut self, command: u8, argument: &[u8]) -> Result<(), Error> {
        self.sequence = 0;
        self.send(&[&[command], argument])
    }

    fn send(&mut self, parts: &[&[u8]]) -> Result<(), Error> {
        let payload = Buffer::join(parts).ok_or(Error::Unsupported)?;
        let [low, high, ..] = payload.bytes().len().to_le_bytes();
        let sent = self.socket.send(&[low, high, 0, self.sequence]);
        sent.and_then(|()| self.socket.send(payload.bytes()))
            .ok_or(Error::NoResponse)
    }

    fn receive<'a>(&mut self, room: &'a mut [u8]) -> Result<&'a [u8], Error> {
        let mut header = [0; 4];
        self.socket.read_exact(&mut header).ok_or(Error::NoResponse)?;
        let [low, middle, high, sequence] = header;
        self.sequence = sequence.wrapping_add(1);
        let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
        let payload = room.get_mut(..length).ok_or(Error::Unsupported)?;
        self.socket.read_exact(payload).ok_or(Error::NoResponse)?;
        match *payload {
            [ERROR, low, high, ..] => Err(Error::Refused(u16::from_le_bytes([low, high]))),
            _ => Ok(payload),
        }
    }
}

fn read_password(room: &mut [u8]) -> Option<&[u8]> {
    let path = Buffer::path(&[sys::variable(c"BLOODRAVEN_SHUTDOWN_PASSWORD_FILE")?])?;
    let length = File::open(&path)?.read(room)?;
    let mut password = room.get(..length)?;
    while let [rest @ .., b'\n' | b'\r'] = password {
        password = rest;
    }
    Some(password)
}
