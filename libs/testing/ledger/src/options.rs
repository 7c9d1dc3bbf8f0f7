//! Ledger options: endpoints, credentials and write rate.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use secrecy::SecretString;

use crate::ordered::Tables;
use crate::{LedgerError, TableName};

/// The options of one run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The endpoints as `host:port`. The first is normally a Service; the others are tried in turn at each reconnect
    /// until one accepts a write.
    pub endpoints: Vec<String>,
    /// The MySQL user of the writers.
    pub user: String,
    /// The MySQL user's password.
    pub password: SecretString,
    /// The database of the ledger's table.
    pub database: String,
    /// The ledger's table, created by [`crate::prepare`].
    pub table: String,
    /// The number of writers, each with one connection.
    pub writers: usize,
    /// The interval between a writer's writes.
    pub tick: Duration,
    /// The length of each writer's retry slot while writes fail. Time in which all writers sleep counts as outage, so
    /// this is the resolution at which the end of an outage is measured. Only one writer retries at a time, because the
    /// writers share the machine with the controllers that end the outage. The first reconnect after a success is
    /// immediate.
    pub slot: Duration,
    /// The timeout for connecting and setting up a session.
    pub connect_timeout: Duration,
    /// The timeout for a write. On expiry the connection is dropped and the write's outcome is unknown.
    pub statement_timeout: Duration,
    /// How many transactions of [`crate::ordered`] to run per second, besides the writers' inserts. Zero runs none.
    pub transaction_rate: u32,
}

/// A server's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl Options {
    /// Returns the defaults: 4 writers, a write every 10 ms into `app.ledger`, and 1 s connect and statement timeouts.
    #[must_use]
    pub fn new(endpoints: Vec<String>, user: impl Into<String>, password: SecretString) -> Self {
        Self {
            endpoints,
            user: user.into(),
            password,
            database: "app".to_owned(),
            table: "ledger".to_owned(),
            writers: 4,
            tick: Duration::from_millis(10),
            slot: Duration::from_millis(10),
            connect_timeout: Duration::from_secs(1),
            statement_timeout: Duration::from_secs(1),
            transaction_rate: 0,
        }
    }

    /// The table's full name.
    ///
    /// # Errors
    /// [`LedgerError::Option`] if the database or table name is invalid.
    pub fn table_name(&self) -> Result<TableName, LedgerError> {
        TableName::new(&self.database, &self.table)
    }

    /// The tables of the transactions, if there are any to run.
    ///
    /// # Errors
    /// [`LedgerError::Option`] if the database or table name is invalid.
    pub fn transaction_tables(&self) -> Result<Option<Tables>, LedgerError> {
        (self.transaction_rate > 0)
            .then(|| Tables::new(&self.database, &self.table))
            .transpose()
    }

    /// The endpoints, parsed.
    ///
    /// # Errors
    /// [`LedgerError::Option`] if the list is empty or an endpoint is not `host:port`.
    pub fn parsed_endpoints(&self) -> Result<Vec<Endpoint>, LedgerError> {
        if self.endpoints.is_empty() {
            return Err(LedgerError::Option {
                option: "endpoints",
                value: String::new(),
                expected: "at least one host:port is needed",
            });
        }
        self.endpoints.iter().map(|endpoint| endpoint.parse()).collect()
    }

    /// Validates the writer count and the durations.
    pub(crate) fn validate(&self) -> Result<(), LedgerError> {
        if self.writers == 0 || self.writers > 1_000 {
            return Err(LedgerError::Option {
                option: "writers",
                value: self.writers.to_string(),
                expected: "must be between 1 and 1000",
            });
        }
        if self.transaction_rate > 10_000 {
            return Err(LedgerError::Option {
                option: "transaction_rate",
                value: self.transaction_rate.to_string(),
                expected: "must be at most 10000",
            });
        }
        let durations = [
            ("tick", self.tick),
            ("slot", self.slot),
            ("connect_timeout", self.connect_timeout),
            ("statement_timeout", self.statement_timeout),
        ];
        for (option, duration) in durations {
            if duration.is_zero() {
                return Err(LedgerError::Option {
                    option,
                    value: "0".to_owned(),
                    expected: "must be greater than zero",
                });
            }
        }
        // Overlap is distinguished from a handover by writing on every session at each tick. A tick as long as a
        // failover would hide the overlap.
        if self.tick > Duration::from_secs(1) {
            return Err(LedgerError::Option {
                option: "tick",
                value: format!("{:?}", self.tick),
                expected: "must be at most 1 s to distinguish an overlap from a handover",
            });
        }
        Ok(())
    }
}

impl FromStr for Endpoint {
    type Err = LedgerError;

    fn from_str(text: &str) -> Result<Self, LedgerError> {
        let refused = || LedgerError::Option {
            option: "endpoint",
            value: text.to_owned(),
            expected: "expected host:port",
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(refused)?;
        let host = host
            .strip_prefix('[')
            .and_then(|inner| inner.strip_suffix(']'))
            .unwrap_or(host);
        let port: u16 = port.parse().map_err(|_| refused())?;
        if host.is_empty() || port == 0 {
            return Err(refused());
        }
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(formatter, "[{}]:{}", self.host, self.port)
        } else {
            write!(formatter, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each common endpoint form round-trips through parsing and display.
    #[test]
    fn endpoints_are_read() {
        for text in ["127.0.0.1:3306", "mysql-orders.default.svc:3306", "[::1]:3307"] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
        }
        for text in ["", "host", "host:", ":3306", "host:0", "host:70000"] {
            assert!(
                text.parse::<Endpoint>().is_err(),
                "{text:?} was accepted as an endpoint"
            );
        }
    }

    /// Invalid options are rejected before anything starts, and `Debug` output omits the password.
    #[test]
    fn options_are_checked() {
        let good = Options::new(vec!["127.0.0.1:3306".to_owned()], "app", SecretString::from("hush"));
        assert!(good.validate().is_ok());
        assert!(!format!("{good:?}").contains("hush"));
        assert!(
            Options {
                writers: 0,
                ..good.clone()
            }
            .validate()
            .is_err()
        );
        assert!(
            Options {
                tick: Duration::ZERO,
                ..good.clone()
            }
            .validate()
            .is_err()
        );
        assert!(
            Options {
                tick: Duration::from_secs(2),
                ..good.clone()
            }
            .validate()
            .is_err()
        );
        assert!(
            Options {
                endpoints: Vec::new(),
                ..good
            }
            .parsed_endpoints()
            .is_err()
        );
    }
}
