//! Runs the commands of `scripts.txt`, and describes each response without the IDs that a server assigns.

use std::io;
use std::net::SocketAddr;

use bloodraven_mysql_protocol::reply::parse_column_type;
use bloodraven_mysql_protocol::response::{Part, Response, Shape};
use bloodraven_mysql_protocol::{CapabilityFlags, StatusFlags};

use crate::raw::Raw;

/// The flags that describe the session. The others describe the query plan or the trackers.
const SESSION_FLAGS: StatusFlags = StatusFlags::SERVER_STATUS_IN_TRANS
    .union(StatusFlags::SERVER_STATUS_AUTOCOMMIT)
    .union(StatusFlags::SERVER_STATUS_CURSOR_EXISTS);

#[derive(Default)]
struct Prepared {
    id: u32,
    has_parameter: bool,
    has_sent_types: bool,
}

pub(super) struct Client {
    raw: Raw,
    account: String,
    capabilities: u32,
    /// Commands use the latest statement.
    statements: Vec<Prepared>,
}

impl Client {
    pub(super) async fn connect(address: SocketAddr, account: &str, capabilities: u32) -> Self {
        let mut raw = Raw::send_login_as(address, capabilities, account, account).await;
        let response = raw.read().await;
        assert_eq!(response[1], 0, "{}", response.escape_ascii());
        Self {
            raw,
            account: account.to_owned(),
            capabilities,
            statements: Vec::new(),
        }
    }

    fn encode(&mut self, command: &str) -> (Vec<u8>, Option<Shape>) {
        let (name, argument) = command.split_once(' ').unwrap_or((command, ""));
        let text = |text: String| text.into_bytes();
        let id = self.statements.last().map_or(0, |statement| statement.id);
        let with_id = |code: u8, rest: &[u8]| [&[code][..], &id.to_le_bytes(), rest].concat();
        let packet = match name {
            "\\ping" => vec![0x0e],
            "\\statistics" => return (vec![0x09], Some(Shape::Text)),
            "\\reset" => {
                self.statements.clear();
                vec![0x1f]
            }
            "\\change-user" => {
                self.statements.clear();
                text(format!("\x11{0}\0\0{0}\0\x2d\0caching_sha2_password\0", self.account))
            }
            "\\init-db" => text(format!("\x02{argument}")),
            "\\field-list" => return (text(format!("\x04{argument}\0")), Some(Shape::Rows)),
            "\\multi-statements" => vec![0x1b, 0, 0],
            "\\single-statements" => vec![0x1b, 1, 0],
            "\\prepare" => return (text(format!("\x16{argument}")), Some(Shape::Prepared)),
            "\\execute" | "\\open" => {
                let mut packet = with_id(0x17, &[u8::from(name == "\\open"), 1, 0, 0, 0]);
                if let Some(statement) = self.statements.last_mut().filter(|statement| statement.has_parameter) {
                    let has_sent_types = std::mem::replace(&mut statement.has_sent_types, true);
                    packet.extend_from_slice(if has_sent_types {
                        b"\0\0\x017"
                    } else {
                        b"\0\x01\xfe\0\x017"
                    });
                }
                packet
            }
            "\\fetch" => return (with_id(0x1c, &[2, 0, 0, 0]), Some(Shape::Rows)),
            "\\long-data" => return (with_id(0x18, b"\0\x001234"), None),
            "\\reset-statement" => with_id(0x1a, &[]),
            "\\close" => {
                self.statements.pop();
                return (with_id(0x19, &[]), None);
            }
            _ => text(format!("\x03{command}")),
        };
        (packet, Some(Shape::Results))
    }

    pub(super) async fn run(&mut self, command: &str) -> io::Result<Vec<String>> {
        let (packet, shape) = self.encode(command);
        self.raw.try_write(0, &packet).await?;
        let Some(shape) = shape else { return Ok(Vec::new()) };
        let mut response = Response::new(shape, CapabilityFlags::from_bits_truncate(self.capabilities));
        let is_statement = matches!(packet[0], 0x03 | 0x17);
        let mut parts = Vec::new();
        while !response.is_done() {
            let frame = self.raw.try_read().await?;
            let (sequence, frame) = (frame[0], &frame[1..]);
            if command == "\\change-user" && frame[0] == 0xfe {
                self.raw.try_write(sequence + 1, b"").await?;
                continue;
            }
            let text = frame.escape_ascii().to_string();
            parts.push(match response.advance(frame).unwrap() {
                // The server repeats the warning count of the previous statement here.
                Part::Ok(_) | Part::Eof { .. } if !is_statement => "ok".to_owned(),
                Part::Ok(ok) => {
                    let status = (ok.status & SESSION_FLAGS).bits();
                    format!(
                        "ok {} id {} status {status} warnings {}",
                        ok.affected_rows, ok.last_insert_id, ok.warnings
                    )
                }
                Part::Eof { status, warnings } => {
                    format!("eof status {} warnings {warnings}", (status & SESSION_FLAGS).bits())
                }
                Part::Error => {
                    let message = text.split_once("bloodraven-proxy").unwrap_or_default().1;
                    format!("error {}{message}", u16::from_le_bytes([frame[1], frame[2]]))
                }
                Part::Prepared { id, parameters, .. } => {
                    self.statements.push(Prepared {
                        id,
                        has_parameter: parameters > 0,
                        has_sent_types: false,
                    });
                    format!("prepared {parameters}")
                }
                Part::LocalFile => {
                    self.raw.try_write(sequence + 1, b"8\n9\n").await?;
                    self.raw.try_write(sequence + 2, b"").await?;
                    text
                }
                Part::Column => format!("{:?}", parse_column_type(frame).unwrap()),
                Part::Row if text.contains("has no open cursor") => "no open cursor".to_owned(),
                Part::Row => text,
                Part::Other => continue,
            });
        }
        Ok(parts)
    }
}
