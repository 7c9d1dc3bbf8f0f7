//! Parses `INFO` output. Any key may be missing, because versions and engines differ.

use std::collections::BTreeMap;

use bloodraven_types::cache::{AttachedCache, CacheEngine, CacheLink, CacheRole};

/// Valkey's `lag` is the seconds since a replica's last acknowledgement, and a healthy replica sends one each second.
const MAX_ACK_AGE_SECONDS: u64 = 2;

/// One or more sections of `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Info(BTreeMap<String, String>);

impl Info {
    /// Parses `key:value` lines. If a key is repeated, the first value wins.
    pub(crate) fn parse(text: &str) -> Self {
        let mut keys = BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            if let Some((key, value)) = line.split_once(':') {
                keys.entry(key.to_owned()).or_insert_with(|| value.to_owned());
            }
        }
        Self(keys)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        self.get(key)?.parse().ok()
    }

    /// The engine and its version. Dragonfly and Valkey also report a `redis_version`, so that key is checked last.
    pub(crate) fn engine(&self) -> Option<(CacheEngine, String)> {
        if let Some(version) = self.get("dragonfly_version") {
            return Some((CacheEngine::Dragonfly, version.to_owned()));
        }
        if let Some(version) = self.get("valkey_version") {
            return Some((CacheEngine::Valkey, version.to_owned()));
        }
        self.get("redis_version")
            .map(|version| (CacheEngine::Redis, version.to_owned()))
    }

    /// The server's replication role.
    pub(crate) fn role(&self) -> Option<CacheRole> {
        match self.get("role")? {
            "master" => Some(CacheRole::Master {
                replicas: self.replicas(),
            }),
            "slave" | "replica" => Some(CacheRole::Replica(CacheLink {
                host: self.get("master_host")?.to_owned(),
                port: self.get("master_port")?.parse().ok()?,
                up: self.get("master_link_status") == Some("up"),
                syncing: self.get("master_sync_in_progress") == Some("1"),
                last_io_seconds: self.number("master_last_io_seconds_ago"),
            })),
            _ => None,
        }
    }

    /// `slave0:ip=10.0.0.2,port=6379,state=online,…`
    fn replicas(&self) -> Vec<AttachedCache> {
        let lines = self.0.iter().filter(|(key, _)| {
            key.strip_prefix("slave")
                .is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
        });
        lines
            .filter_map(|(_, line)| {
                let field = |name: &str| {
                    line.split(',').find_map(|pair| {
                        let (key, value) = pair.split_once('=')?;
                        (key == name).then_some(value)
                    })
                };
                // Dragonfly lists no offset, and its `lag` counts records.
                let lag = field("offset")
                    .and(field("lag"))
                    .and_then(|lag| lag.parse::<u64>().ok());
                Some(AttachedCache {
                    host: field("ip")?.to_owned(),
                    port: field("port")?.parse().ok()?,
                    online: matches!(field("state")?, "online" | "stable_sync")
                        && lag.is_none_or(|lag| lag <= MAX_ACK_AGE_SECONDS),
                })
            })
            .collect()
    }
}

/// The key count of each database, from the `keyspace` section: `db0:keys=2,expires=0,avg_ttl=0`. `None` if the section
/// is missing.
pub(crate) fn databases(text: &str) -> Option<Vec<(u32, u64)>> {
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| line.eq_ignore_ascii_case("# keyspace"))?;
    lines
        .filter_map(|line| line.strip_prefix("db"))
        .map(|line| {
            let (database, fields) = line.split_once(':')?;
            let keys = fields.split(',').find_map(|field| field.strip_prefix("keys="));
            Some((database.parse().ok()?, keys?.parse().ok()?))
        })
        .collect()
}

/// The keys of all databases. `DBSIZE` would count only those of the first.
pub(crate) fn keys(text: &str) -> Option<u64> {
    Some(databases(text)?.iter().map(|(_, keys)| keys).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each engine is identified by its own version key, even if it also reports a Redis version. spec: X-VK-01
    #[test]
    fn engines_are_distinguished() {
        let cases = [
            (
                "# Server\r\nredis_version:7.4.0\r\ndragonfly_version:df-v1.40.1\r\n",
                CacheEngine::Dragonfly,
                "df-v1.40.1",
            ),
            (
                "redis_version:7.2.4\nserver_name:valkey\nvalkey_version:8.1.1",
                CacheEngine::Valkey,
                "8.1.1",
            ),
            ("redis_version:8.0.2\n", CacheEngine::Redis, "8.0.2"),
        ];
        for (text, engine, version) in cases {
            assert_eq!(Info::parse(text).engine(), Some((engine, version.to_owned())), "{text}");
        }
        assert_eq!(Info::parse("nothing").engine(), None);
    }

    /// All databases are counted. An empty section means zero keys, and a missing one means unknown. spec: X-CCH-01
    #[test]
    fn keys_of_all_databases_are_counted() {
        for (text, expected) in [
            (
                "# Keyspace\r\ndb0:keys=2,expires=0,avg_ttl=0\r\ndb1:keys=40,expires=40,avg_ttl=9,subexpiry=0\r\n",
                Some(42),
            ),
            ("# Keyspace\r\ndb3:keys=7,expires=0,avg_ttl=-1\r\n", Some(7)),
            ("# Keyspace\r\n", Some(0)),
            ("# Keyspace\r\ndb0:expires=0\r\n", None),
            ("", None),
        ] {
            assert_eq!(keys(text), expected, "{text}");
        }
    }

    /// Both spellings of role and state are read, and so are the extra fields of Valkey's list.
    #[test]
    fn roles_are_read_in_every_spelling() {
        let master = Info::parse(
            "role:master\nconnected_slaves:2\nslave0:ip=10.0.0.2,port=6379,state=online,offset=1,lag=0,type=replica\n\
             slave1:ip=10.0.0.3,port=6380,state=full_sync,lag=2\nslave2:ip=10.0.0.4,port=1,state=online,offset=1,lag=9\n\
             slave3:ip=10.0.0.5,port=1,state=online,lag=900\nslaves_waiting_psync:3\n",
        );
        let Some(CacheRole::Master { replicas }) = master.role() else {
            panic!("{:?}", master.role())
        };
        let seen: Vec<_> = replicas
            .iter()
            .map(|one| (one.host.as_str(), one.port, one.online))
            .collect();
        assert_eq!(
            seen,
            [
                ("10.0.0.2", 6379, true),
                ("10.0.0.3", 6380, false),
                ("10.0.0.4", 1, false),
                ("10.0.0.5", 1, true)
            ]
        );
        for word in ["slave", "replica"] {
            let text = format!("role:{word}\nmaster_host:a\nmaster_port:1\nmaster_link_status:down\n");
            let Some(CacheRole::Replica(link)) = Info::parse(&text).role() else {
                panic!("{text}")
            };
            assert!(!link.up && !link.syncing && link.last_io_seconds.is_none());
        }
    }
}
