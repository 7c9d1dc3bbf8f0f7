//! Builds DNS requests and parses responses. This module performs no I/O and does not read the clock.

use std::collections::BTreeMap;
use std::net::IpAddr;

use domain::base::iana::{Class, Opcode};
use domain::base::message_builder::{AdditionalBuilder, AuthorityBuilder, PushError, StreamTarget};
use domain::base::name::ToName;
use domain::base::wire::ParseError;
use domain::base::{Message, MessageBuilder, Rtype, Ttl, UnknownRecordData};
use domain::rdata::{A, Aaaa, AllRecordData};

/// An absolute DNS name.
pub(crate) type Name = domain::base::Name<Vec<u8>>;
/// The addresses of a name, each with its TTL.
pub(crate) type Addresses = BTreeMap<IpAddr, u32>;
/// A message that can still be signed.
pub(crate) type Request = AdditionalBuilder<StreamTarget<Vec<u8>>>;

/// The record types that hold an address.
pub(crate) const ADDRESS_TYPES: [Rtype; 2] = [Rtype::A, Rtype::AAAA];
/// A constant message ID is enough, because each message has its own connection.
const MESSAGE_ID: u16 = 1;

/// The result of a query for a name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LookupResult {
    /// The name's addresses of the queried type.
    Addresses(Addresses),
    /// The name is an alias (CNAME).
    Alias,
}

/// Builds a query for one record type.
pub(crate) fn build_query(name: &Name, of: Rtype) -> Result<Request, PushError> {
    let mut question = message(Opcode::QUERY).question();
    question.push((name, of))?;
    Ok(question.additional())
}

/// Parses the response to [`build_query`].
pub(crate) fn parse_response(name: &Name, answer: &Message<Vec<u8>>) -> Result<LookupResult, ParseError> {
    let mut addresses = Addresses::new();
    for record in answer.answer()?.into_records::<AllRecordData<_, _>>() {
        let record = record?;
        if !record.owner().name_eq(name) {
            continue;
        }
        let address = if let AllRecordData::A(data) = record.data() {
            IpAddr::V4(data.addr())
        } else if let AllRecordData::Aaaa(data) = record.data() {
            IpAddr::V6(data.addr())
        } else if let AllRecordData::Cname(_) = record.data() {
            return Ok(LookupResult::Alias);
        } else {
            continue;
        };
        addresses.insert(address, record.ttl().as_secs());
    }
    Ok(LookupResult::Addresses(addresses))
}

/// Builds an update that replaces all addresses of `name` with `with`, on condition that they are exactly those in
/// `over`. The server applies the message atomically (RFC 2136, section 3.7).
pub(crate) fn build_update(zone: &Name, name: &Name, over: &Addresses, with: &Addresses) -> Result<Request, PushError> {
    let mut zone_section = message(Opcode::UPDATE).question();
    zone_section.push((zone, Rtype::SOA))?;
    let mut conditions = zone_section.answer();
    for kind in ADDRESS_TYPES {
        let seen = || over.keys().copied().filter(|address| type_of(*address) == kind);
        if seen().next().is_none() {
            // Prerequisite: the RRset does not exist (section 2.4.3).
            conditions.push((name, Class::NONE, Ttl::ZERO, empty_record_data(kind)))?;
        }
        for address in seen() {
            // Prerequisite: the RRset has exactly these values (section 2.4.2).
            match address {
                IpAddr::V4(address) => conditions.push((name, Class::IN, Ttl::ZERO, A::new(address)))?,
                IpAddr::V6(address) => conditions.push((name, Class::IN, Ttl::ZERO, Aaaa::new(address)))?,
            }
        }
    }
    let mut updates = conditions.authority();
    for kind in ADDRESS_TYPES {
        // Delete the RRset (section 2.5.2).
        updates.push((name, Class::ANY, Ttl::ZERO, empty_record_data(kind)))?;
    }
    add_records(&mut updates, name, with)?;
    Ok(updates.additional())
}

/// Formats addresses for error messages.
pub(crate) fn format_addresses(addresses: &Addresses) -> String {
    let each: Vec<String> = addresses
        .iter()
        .map(|(address, ttl)| format!("{address} (TTL {ttl})"))
        .collect();
    if each.is_empty() {
        "no address".to_owned()
    } else {
        each.join(", ")
    }
}

fn message(opcode: Opcode) -> MessageBuilder<StreamTarget<Vec<u8>>> {
    let mut message = MessageBuilder::new_stream_vec();
    message.header_mut().set_id(MESSAGE_ID);
    message.header_mut().set_opcode(opcode);
    message
}

fn add_records(
    updates: &mut AuthorityBuilder<StreamTarget<Vec<u8>>>,
    name: &Name,
    addresses: &Addresses,
) -> Result<(), PushError> {
    for (address, ttl) in addresses {
        let ttl = Ttl::from_secs(*ttl);
        match address {
            IpAddr::V4(address) => updates.push((name, Class::IN, ttl, A::new(*address)))?,
            IpAddr::V6(address) => updates.push((name, Class::IN, ttl, Aaaa::new(*address)))?,
        }
    }
    Ok(())
}

const fn type_of(address: IpAddr) -> Rtype {
    match address {
        IpAddr::V4(_) => Rtype::A,
        IpAddr::V6(_) => Rtype::AAAA,
    }
}

/// Returns empty record data, which refers to a whole set of records.
fn empty_record_data(kind: Rtype) -> UnknownRecordData<[u8; 0]> {
    match UnknownRecordData::from_octets(kind, []) {
        Ok(data) => data,
        // Only data longer than 65535 octets is rejected.
        Err(_) => unreachable!("empty record data cannot be too long"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn addresses(of: &[(&str, u32)]) -> Addresses {
        of.iter()
            .map(|(address, ttl)| (address.parse().unwrap(), *ttl))
            .collect()
    }

    fn to_message(request: Request) -> Message<Vec<u8>> {
        Message::from_octets(request.finish().as_dgram_slice().to_vec()).unwrap()
    }

    /// The update is conditional on the observed A and AAAA records, and replaces all of them.
    #[test]
    fn an_update_is_conditioned_on_what_was_seen() {
        let over = addresses(&[("192.0.2.1", 60), ("192.0.2.2", 60)]);
        let with = addresses(&[("2001:db8::1", 30)]);
        let message =
            to_message(build_update(&name("example.com"), &name("orders.example.com"), &over, &with).unwrap());
        let summarize = |section: domain::base::RecordSection<'_, Vec<u8>>| -> Vec<(Rtype, Class, u32)> {
            let each = section.map(Result::unwrap);
            each.map(|record| (record.rtype(), record.class(), record.ttl().as_secs()))
                .collect()
        };
        assert_eq!(
            summarize(message.prerequisite().unwrap()),
            [
                (Rtype::A, Class::IN, 0),
                (Rtype::A, Class::IN, 0),
                (Rtype::AAAA, Class::NONE, 0),
            ]
        );
        assert_eq!(
            summarize(message.update().unwrap()),
            [
                (Rtype::A, Class::ANY, 0),
                (Rtype::AAAA, Class::ANY, 0),
                (Rtype::AAAA, Class::IN, 30),
            ]
        );
    }

    /// Names in a response are matched case-insensitively, and records of other names are ignored.
    #[test]
    fn answers_are_read_by_name() {
        let mut answer = message(Opcode::QUERY).answer();
        for (owner, last) in [("Orders.Example.com", 1), ("users.example.com", 9)] {
            let data = A::from_octets(192, 0, 2, last);
            answer.push((name(owner), Ttl::from_secs(60), data)).unwrap();
        }
        let found = parse_response(&name("orders.example.com"), &to_message(answer.additional())).unwrap();
        assert_eq!(found, LookupResult::Addresses(addresses(&[("192.0.2.1", 60)])));
    }
}
