//! The packets of the connection phase.

use mysql_common::constants::Command;
use mysql_common::io::BufMutExt as _;
use mysql_common::packets::HandshakePacket;
use mysql_common::proto::MySerialize as _;

use crate::reader::{Malformed, Reader};
use crate::{CapabilityFlags as Flags, StatusFlags};

/// The default authentication plugin.
pub const CACHING_SHA2: &[u8] = b"caching_sha2_password";
/// The size of a login's fixed part. A client that sends only this part requests TLS.
pub const TLS_REQUEST_BYTES: usize = 32;
const PROTOCOL_VERSION: u8 = 10;

/// The random bytes with which a password is scrambled.
pub type Nonce = [u8; 20];

/// A server's first packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The server's version.
    pub version: Vec<u8>,
    /// The ID that `KILL` takes.
    pub connection_id: u32,
    /// The challenge.
    pub nonce: Nonce,
    /// The features on offer.
    pub capabilities: Flags,
    /// The server's default collation.
    pub collation: u8,
    /// The initial status of a session.
    pub status: StatusFlags,
}

impl Greeting {
    /// Parses a greeting. `mysql_common`'s parser overflows on some lengths.
    pub fn parse(packet: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(packet);
        if reader.u8()? != PROTOCOL_VERSION {
            return Err(Malformed);
        }
        let (version, connection_id) = (reader.until_nul().to_vec(), reader.u32()?);
        let (nonce_head, _filler) = (reader.bytes(8)?, reader.u8()?);
        let (low, collation, status, high) = (reader.u16()?, reader.u8()?, reader.u16()?, reader.u16()?);
        let (_reserved, nonce_tail) = (reader.bytes(11)?, reader.bytes(12)?);
        Ok(Self {
            version,
            connection_id,
            nonce: [nonce_head, nonce_tail].concat().try_into().map_err(|_| Malformed)?,
            capabilities: Flags::from_bits_truncate(u32::from(high) << 16 | u32::from(low)),
            collation,
            status: StatusFlags::from_bits_truncate(status),
        })
    }

    /// The packet, which offers [`CACHING_SHA2`].
    pub fn encode(&self) -> Vec<u8> {
        let [a, b, c, d, e, f, g, h, tail @ ..] = self.nonce;
        let mut out = Vec::new();
        HandshakePacket::new(
            PROTOCOL_VERSION,
            self.version.as_slice(),
            self.connection_id,
            [a, b, c, d, e, f, g, h],
            Some([&tail[..], &[0]].concat()),
            self.capabilities,
            self.collation,
            self.status,
            Some(CACHING_SHA2),
        )
        .serialize(&mut out);
        out
    }
}

/// A client's response to the greeting.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The features that the client uses.
    pub capabilities: Flags,
    /// The client's largest packet.
    pub max_packet: u32,
    /// The connection's collation. A login carries only the low byte, and `COM_CHANGE_USER` both.
    pub collation: u16,
    /// The user name.
    pub user: Vec<u8>,
    /// The plugin's response to the challenge.
    pub scramble: Vec<u8>,
    /// The default schema; empty for none.
    pub schema: Vec<u8>,
    /// The authentication plugin.
    pub plugin: Vec<u8>,
    /// The connection attributes, still encoded.
    pub attributes: Vec<u8>,
}

impl Login {
    /// The capabilities that only determine the layout of the login, and that [`Self::encode`] always uses.
    pub const LAYOUT: Flags = Flags::CLIENT_PROTOCOL_41
        .union(Flags::CLIENT_SECURE_CONNECTION)
        .union(Flags::CLIENT_PLUGIN_AUTH)
        .union(Flags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA)
        .union(Flags::CLIENT_CONNECT_WITH_DB)
        .union(Flags::CLIENT_CONNECT_ATTRS);

    /// Parses a login of protocol 4.1.
    pub fn parse(packet: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(packet);
        let capabilities = Flags::from_bits_truncate(reader.u32()?);
        let has = |flag| capabilities.contains(flag);
        if !has(Flags::CLIENT_PROTOCOL_41) {
            return Err(Malformed);
        }
        let (max_packet, collation, _filler) = (reader.u32()?, reader.u8()?, reader.bytes(23)?);
        let user = reader.until_nul().to_vec();
        let scramble = if has(Flags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA) {
            reader.lenenc_bytes()?
        } else {
            let length = reader.u8()?;
            reader.bytes(length.into())?
        };
        let mut text_if = |flag| {
            if has(flag) {
                reader.until_nul().to_vec()
            } else {
                Vec::new()
            }
        };
        let (schema, plugin) = (
            text_if(Flags::CLIENT_CONNECT_WITH_DB),
            text_if(Flags::CLIENT_PLUGIN_AUTH),
        );
        Ok(Self {
            capabilities,
            max_packet,
            collation: collation.into(),
            user,
            scramble: scramble.to_vec(),
            schema,
            plugin,
            attributes: read_attributes(&mut reader, capabilities)?,
        })
    }

    /// The login that a `COM_CHANGE_USER` packet turns this one into. It has no plugin, since drivers disagree on which
    /// challenge their scramble responds to.
    pub fn parse_change_user(&self, packet: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(packet);
        let (_command, user, length) = (reader.u8()?, reader.until_nul(), reader.u8()?);
        let (_scramble, schema) = (reader.bytes(length.into())?, reader.until_nul());
        let (collation, _plugin) = (reader.u16().unwrap_or(self.collation), reader.until_nul());
        Ok(Self {
            collation,
            user: user.to_vec(),
            scramble: Vec::new(),
            schema: schema.to_vec(),
            plugin: Vec::new(),
            attributes: read_attributes(&mut reader, self.capabilities)?,
            ..*self
        })
    }

    /// Adds an attribute in front, where the server's limit on their total size cannot cut it off.
    pub fn prepend_attribute(&mut self, name: &str, value: &str) {
        let mut attributes = Vec::new();
        attributes.put_lenenc_str(name.as_bytes());
        attributes.put_lenenc_str(value.as_bytes());
        self.attributes.splice(..0, attributes);
    }

    /// The `COM_CHANGE_USER` packet for this login, on a connection that began with [`Self::encode`].
    pub fn encode_change_user(&self) -> Vec<u8> {
        let mut out = vec![Command::COM_CHANGE_USER as u8];
        out.extend(self.user.iter().chain(&[0]));
        out.put_u8_str(&self.scramble);
        out.extend(self.schema.iter().chain(&[0]));
        out.extend(self.collation.to_le_bytes());
        out.extend(self.plugin.iter().chain(&[0]));
        out.put_lenenc_str(&self.attributes);
        out
    }

    /// The fixed part of the packet.
    pub fn encode_tls_request(&self) -> Vec<u8> {
        let mut out = (self.capabilities | Self::LAYOUT).bits().to_le_bytes().to_vec();
        out.extend(self.max_packet.to_le_bytes());
        // Nearly all larger IDs are collations of utf8mb4, as is 255.
        out.push(u8::try_from(self.collation).unwrap_or(u8::MAX));
        out.resize(TLS_REQUEST_BYTES, 0);
        out
    }

    /// The packet.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.encode_tls_request();
        out.extend(self.user.iter().chain(&[0]));
        out.put_lenenc_str(&self.scramble);
        out.extend(self.schema.iter().chain(&[0]));
        out.extend(self.plugin.iter().chain(&[0]));
        out.put_lenenc_str(&self.attributes);
        out
    }
}

fn read_attributes(reader: &mut Reader<'_>, capabilities: Flags) -> Result<Vec<u8>, Malformed> {
    if !capabilities.contains(Flags::CLIENT_CONNECT_ATTRS) {
        return Ok(Vec::new());
    }
    let encoded = reader.optional_lenenc_bytes()?;
    // A server counts a malformed login against the sender's host, and would eventually block the proxy.
    let mut pairs = Reader(encoded);
    while !pairs.0.is_empty() {
        let (_name, _value) = (pairs.lenenc_bytes()?, pairs.lenenc_bytes()?);
    }
    Ok(encoded.to_vec())
}

/// A server's request to continue with [`CACHING_SHA2`].
pub fn encode_auth_switch(nonce: &Nonce) -> Vec<u8> {
    [&[0xfe], CACHING_SHA2, &[0], nonce, &[0]].concat()
}

/// The plugin of a server's request to switch plugins, and the challenge if the plugin has one.
pub fn parse_auth_switch(packet: &[u8]) -> Result<(&[u8], Option<Nonce>), Malformed> {
    let mut reader = Reader(packet);
    let (_header, plugin) = (reader.u8()?, reader.until_nul());
    Ok((plugin, reader.0.first_chunk().copied()))
}
