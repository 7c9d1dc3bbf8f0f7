//! Keeps a group's DNS record pointed at the primary.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_ports::{AllowedHosts, Clock, DnsKeys, PublicationError, ValidityCheck, client_address};
use bloodraven_types::enums::TsigAlgorithm;
use bloodraven_types::group::{DnsSpec, DnsUpdateSpec};
use bloodraven_types::{Group, GroupKey, SiteName};
use domain::base::Rtype;
use domain::base::iana::Rcode;
use domain::tsig::{Algorithm, Key, KeyName};
use domain::utils::base64;
use secrecy::{ExposeSecret, SecretString};

use crate::error::Problem;
use crate::messages::{
    ADDRESS_TYPES, Addresses, LookupResult, Name, build_query, build_update, format_addresses, parse_response,
};
use crate::server::NameServer;

/// Updates DNS records with dynamic updates. Clones share state.
#[derive(Clone)]
pub struct DnsUpdates<K: DnsKeys, C: Clock> {
    keys: K,
    clock: C,
    allowed: AllowedHosts,
    /// The last published record of each group, so that a hostname that the group no longer uses can be removed instead
    /// of pointing to a former primary.
    published: Arc<Mutex<HashMap<GroupKey, PublishedRecord>>>,
}

#[derive(Clone)]
struct PublishedRecord {
    dns: DnsSpec,
    /// The name server's response after the update. Some servers keep the old TTL if the address is unchanged.
    answered: Addresses,
}

/// The name server, zone and record name of an update.
struct Target<'a> {
    server: NameServer<'a>,
    zone: Name,
    name: Name,
}

impl<K: DnsKeys, C: Clock> DnsUpdates<K, C> {
    /// Creates the adapter, which signs updates with each group's TSIG key.
    pub fn new(keys: K, clock: C) -> Self {
        Self {
            keys,
            clock,
            allowed: AllowedHosts::default(),
            published: Arc::default(),
        }
    }

    /// Restricts updates to name servers on `hosts`.
    #[must_use]
    pub fn with_allowed_hosts(mut self, hosts: AllowedHosts) -> Self {
        self.allowed = hosts;
        self
    }

    /// Points the group's record at the site's `lbIP` and verifies that the name server returns the new address.
    /// Returns whether the record changed. Does nothing for a group without `spec.dns.rfc2136`.
    ///
    /// `still` is called between reading the record and updating it, to confirm that the decision is still valid.
    ///
    /// # Errors
    /// Fails if the name server returns an error or does not respond within a few seconds, or if `still` fails.
    pub async fn point_to_site<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        still: &'a ValidityCheck<'a>,
    ) -> Result<bool, PublicationError> {
        let failed = |detail: String| error(group, detail);
        let Some((dns, update)) = group
            .spec
            .dns
            .as_ref()
            .and_then(|dns| Some((dns, dns.rfc2136.as_ref()?)))
        else {
            return Ok(false);
        };
        let address = client_address(group, site).map_err(|cause| failed(cause.to_string()))?;
        let wanted = Addresses::from([(address, dns.ttl)]);
        let (before, answered) = self.replace(group, dns, update, &wanted, still).await?;
        self.remove_former_record(group, dns, update).await?;
        let changed = before != answered;
        let published = PublishedRecord {
            dns: dns.clone(),
            answered,
        };
        self.lock().insert(group.key.clone(), published);
        Ok(changed)
    }

    /// Sets the record to `wanted`. Returns the name server's addresses before and after.
    async fn replace<'a>(
        &self,
        group: &Group,
        dns: &DnsSpec,
        update: &DnsUpdateSpec,
        wanted: &Addresses,
        still: &'a ValidityCheck<'a>,
    ) -> Result<(Addresses, Addresses), PublicationError> {
        let failed = |problem: Problem| to_publication_error(group, &problem);
        let target = self.target(&dns.hostname, update).map_err(failed)?;
        let before = target.lookup().await.map_err(failed)?;
        let is_settled = |known: &PublishedRecord| known.dns == *dns && known.answered == before;
        if before == *wanted
            || has_same_addresses(&before, wanted) && self.lock().get(&group.key).is_some_and(is_settled)
        {
            return Ok((before.clone(), before));
        }
        let key = self.key(group, update).await?;
        still().await.map_err(|cause| error(group, cause.to_string()))?;
        target
            .update(&before, wanted, &key, &self.clock)
            .await
            .map_err(failed)?;
        let after = target.lookup().await.map_err(failed)?;
        if has_same_addresses(&after, wanted) {
            return Ok((before, after));
        }
        Err(failed(Problem::NotAnswered {
            server: target.server.name(),
            name: dns.hostname.clone(),
            wanted: format_addresses(wanted),
            found: format_addresses(&after),
        }))
    }

    /// Removes the record of the group's previous hostname, unless someone else has changed that record since.
    async fn remove_former_record(
        &self,
        group: &Group,
        dns: &DnsSpec,
        update: &DnsUpdateSpec,
    ) -> Result<(), PublicationError> {
        let former = self.lock().get(&group.key).cloned();
        let Some(former) = former.filter(|former| {
            let zone_of = |update: &DnsUpdateSpec| (update.server.clone(), update.port, update.zone.clone());
            former.dns.hostname != dns.hostname && former.dns.rfc2136.as_ref().map(zone_of) == Some(zone_of(update))
        }) else {
            return Ok(());
        };
        let failed = |problem: Problem| to_publication_error(group, &problem);
        let target = self.target(&former.dns.hostname, update).map_err(failed)?;
        if target.lookup().await.map_err(failed)? != former.answered {
            return Ok(());
        }
        let key = self.key(group, update).await?;
        target
            .update(&former.answered, &Addresses::new(), &key, &self.clock)
            .await
            .map_err(failed)
    }

    /// Returns the target for `hostname`. Fails before anything is sent if the name server is not an allowed host.
    fn target<'a>(&self, hostname: &str, update: &'a DnsUpdateSpec) -> Result<Target<'a>, Problem> {
        self.allowed.check(&update.server)?;
        Target::of(hostname, update)
    }

    async fn key(&self, group: &Group, update: &DnsUpdateSpec) -> Result<Key, PublicationError> {
        let secret = self.keys.dns_key(group, update).await?;
        key(update, &secret).map_err(|problem| to_publication_error(group, &problem))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<GroupKey, PublishedRecord>> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Target<'a> {
    fn of(hostname: &str, update: &'a DnsUpdateSpec) -> Result<Self, Problem> {
        Ok(Self {
            server: NameServer::of(update),
            zone: name("rfc2136.zone", &update.zone)?,
            name: name("hostname", hostname)?,
        })
    }

    /// Queries the name's A and AAAA records.
    async fn lookup(&self) -> Result<Addresses, Problem> {
        let [ipv4, ipv6] = ADDRESS_TYPES.map(|kind| self.lookup_type(kind));
        let (mut addresses, others) = tokio::try_join!(ipv4, ipv6)?;
        addresses.extend(others);
        Ok(addresses)
    }

    async fn lookup_type(&self, kind: Rtype) -> Result<Addresses, Problem> {
        let answer = self.server.send(build_query(&self.name, kind)?).await?;
        let header = answer.header();
        if ![Rcode::NOERROR, Rcode::NXDOMAIN].contains(&header.rcode()) {
            return Err(self.refused("a query for", header.rcode()));
        }
        if !header.aa() {
            return Err(self.not_authoritative());
        }
        match parse_response(&self.name, &answer).map_err(|source| self.server.unreadable(source))? {
            LookupResult::Addresses(addresses) => Ok(addresses),
            LookupResult::Alias => Err(Problem::Alias {
                server: self.server.name(),
                name: self.name.to_string(),
            }),
        }
    }

    /// Replaces the record if it still matches `seen`, or if it does not exist: `seen` may have come from a wildcard.
    async fn update<C: Clock>(
        &self,
        seen: &Addresses,
        wanted: &Addresses,
        key: &Key,
        clock: &C,
    ) -> Result<(), Problem> {
        for over in [seen, &Addresses::new()] {
            let message = build_update(&self.zone, &self.name, over, wanted)?;
            match self.server.send_signed(message, key, clock.now()).await? {
                Rcode::NOERROR => return Ok(()),
                Rcode::NXRRSET | Rcode::YXRRSET => {}
                Rcode::NOTZONE => return Err(self.not_authoritative()),
                Rcode::NOTAUTH => {
                    return Err(Problem::KeyRefused {
                        server: self.server.name(),
                        name: self.name.to_string(),
                        key: key.name().to_string(),
                    });
                }
                code => return Err(self.refused("an update of", code)),
            }
        }
        Err(Problem::Conflict {
            name: self.name.to_string(),
        })
    }

    fn not_authoritative(&self) -> Problem {
        Problem::NotAuthoritative {
            server: self.server.name(),
            name: self.name.to_string(),
        }
    }

    fn refused(&self, what: &str, code: Rcode) -> Problem {
        Problem::Refused {
            server: self.server.name(),
            what: format!("{what} {}", self.name),
            code,
        }
    }
}

fn has_same_addresses(one: &Addresses, other: &Addresses) -> bool {
    one.keys().eq(other.keys())
}

fn to_publication_error(group: &Group, problem: &Problem) -> PublicationError {
    error(group, problem.to_string())
}

fn error(group: &Group, detail: String) -> PublicationError {
    PublicationError {
        item: "the DNS record".to_owned(),
        group: group.key.to_string(),
        detail,
    }
}

fn name(field: &'static str, value: &str) -> Result<Name, Problem> {
    value.parse().map_err(|source| Problem::Name {
        field,
        value: value.to_owned(),
        source,
    })
}

fn key(update: &DnsUpdateSpec, secret: &SecretString) -> Result<Key, Problem> {
    let not_a_key = || Problem::Key {
        secret: update.secret_name.clone(),
        entry: update.secret_key.clone(),
    };
    let bytes: Vec<u8> = base64::decode(secret.expose_secret().trim()).map_err(|_| not_a_key())?;
    if bytes.is_empty() {
        return Err(not_a_key());
    }
    let algorithm = match update.algorithm {
        TsigAlgorithm::HmacSha256 => Algorithm::Sha256,
        TsigAlgorithm::HmacSha384 => Algorithm::Sha384,
        TsigAlgorithm::HmacSha512 => Algorithm::Sha512,
    };
    let name: KeyName = update.key_name.parse().map_err(|source| Problem::Name {
        field: "rfc2136.keyName",
        value: update.key_name.clone(),
        source,
    })?;
    Key::new(algorithm, &bytes, name, None, None).map_err(|_| not_a_key())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bloodraven_types::Timestamp;

    use super::*;

    #[derive(Clone)]
    struct Stub;

    impl DnsKeys for Stub {
        async fn dns_key(&self, _: &Group, _: &DnsUpdateSpec) -> Result<SecretString, PublicationError> {
            Ok("".into())
        }
    }

    impl Clock for Stub {
        fn now(&self) -> Timestamp {
            Timestamp::from_unix_seconds(0)
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        async fn sleep(&self, _: Duration) {}
    }

    /// A name server that is not an allowed host is rejected before it is contacted, and the error names it.
    #[test]
    fn no_name_server_is_asked_that_is_not_allowed() {
        let update: DnsUpdateSpec = serde_json::from_value(serde_json::json!({
            "server": "ns1.example.com", "zone": "example.com", "keyName": "bloodraven", "secretName": "orders-dns",
        }))
        .unwrap();
        let allowing = |entry: &str| {
            let hosts = AllowedHosts::parse(&[entry.to_owned()]).unwrap();
            DnsUpdates::new(Stub, Stub).with_allowed_hosts(hosts)
        };
        assert!(
            allowing("ns1.example.com")
                .target("orders.example.com", &update)
                .is_ok()
        );
        let refused = allowing("10.0.0.0/8").target("orders.example.com", &update).map(drop);
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.contains("ns1.example.com") && refused.contains("mysql.allowed-hosts"),
            "{refused}"
        );
    }
}
