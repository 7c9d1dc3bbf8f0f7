//! Shared fixture: a lab's cache servers, accessed through the controllers' adapter.

use std::error::Error;
use std::time::Duration;

use bloodraven_cache::{CacheCredentials, CacheOptions, CachePasswords, RedisCache};
use bloodraven_lab::{CacheImplementation, Lab, LabOptions, ProcessName, ProcessState, Wait};
use bloodraven_ports::{Cache, CacheAddress, CacheObservation, CacheTakeover};
use bloodraven_types::GroupKey;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, FromRedisValue, cmd};
use secrecy::SecretString;

/// The result of a test.
pub(crate) type TestResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Timeout for an automatic change to become visible.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Cache servers, and the adapter.
pub(crate) struct Caches {
    pub(crate) lab: Lab,
    pub(crate) cache: RedisCache,
}

impl Caches {
    /// Starts one server for each site. The first is the master and the others are its replicas.
    pub(crate) async fn up(hint: &str, engine: CacheImplementation) -> TestResult<Self> {
        let lab = Lab::up(LabOptions::for_test(hint).with_cache(engine)).await?;
        let passwords = passwords(None, &lab.credentials().valkey.password);
        let caches = Self {
            cache: RedisCache::new(CacheOptions::default(), passwords),
            lab,
        };
        for site in ["pdx", "ord"] {
            caches.wait_until_replica_of(site, "iad").await?;
        }
        caches
            .wait_for_observation("iad", "both replicas online", |seen| {
                matches!(&seen.role, bloodraven_types::cache::CacheRole::Master { replicas }
                    if replicas.iter().filter(|one| one.online).count() == 2)
            })
            .await?;
        Ok(caches)
    }

    pub(crate) fn address(&self, site: &str) -> CacheAddress {
        let mut nodes = self.lab.valkey_nodes().iter();
        let node = nodes.find(|node| node.site == site);
        let node = node.unwrap_or_else(|| unreachable!("no cache at {site}"));
        CacheAddress {
            group: group(),
            site: site.into(),
            host: node.host.to_string(),
            port: node.port,
        }
    }

    pub(crate) fn process(site: &str) -> ProcessName {
        ProcessName::valkey(site)
    }

    pub(crate) fn takeover(&self, timeout_seconds: u64) -> CacheTakeover {
        CacheTakeover {
            source: self.address("iad"),
            target: self.address("pdx"),
            timeout_seconds,
            reply_grace: Duration::from_secs(12),
        }
    }

    /// Polls a site until `holds` is true of the observation.
    pub(crate) async fn wait_for_observation(
        &self,
        site: &str,
        what: &str,
        holds: impl Fn(&CacheObservation) -> bool,
    ) -> TestResult<CacheObservation> {
        let wait = Wait::new(format!("{site}: {what}"), WAIT_TIMEOUT).every(Duration::from_millis(20));
        loop {
            let last = match self.cache.observe(&self.address(site)).await {
                Ok(seen) if holds(&seen) => return Ok(seen.observation),
                Ok(seen) => format!("{seen:?}"),
                Err(error) => error.to_string(),
            };
            wait.retry_after(last).await?;
        }
    }

    /// Waits until a site is a complete replica of another.
    pub(crate) async fn wait_until_replica_of(&self, site: &str, master: &str) -> TestResult {
        let port = self.address(master).port;
        self.wait_for_observation(site, "following", |seen| {
            seen.is_complete_replica() && seen.link().is_some_and(|link| link.up && link.port == port)
        })
        .await
        .map(drop)
    }

    /// Waits until a server has exited, as a Dragonfly master does after a takeover.
    pub(crate) async fn wait_for_exit(&self, site: &str) -> TestResult {
        let wait = Wait::new(format!("the cache of {site} to exit"), WAIT_TIMEOUT).every(Duration::from_millis(10));
        while self.lab.process_state(&Self::process(site))? != ProcessState::Stopped {
            wait.retry().await?;
        }
        Ok(())
    }

    /// Waits until a stand-in has logged a takeover request.
    pub(crate) async fn wait_for_takeover_request(&self, site: &str) -> TestResult {
        let mut nodes = self.lab.valkey_nodes().iter();
        let node = nodes.find(|node| node.site == site).ok_or("no such cache")?;
        let wait = Wait::new(format!("a takeover request at {site}"), WAIT_TIMEOUT).every(Duration::from_millis(5));
        while !std::fs::read_to_string(&node.log)?.contains("REPLTAKEOVER") {
            wait.retry().await?;
        }
        Ok(())
    }

    /// A client's connection.
    pub(crate) async fn client(&self, site: &str) -> TestResult<MultiplexedConnection> {
        let address = self.address(site);
        let url = format!(
            "redis://:{}@{}:{}/",
            self.lab.credentials().valkey.password,
            address.host,
            address.port
        );
        // Some test commands take a long time to complete.
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(60)));
        let client = Client::open(url)?;
        Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
    }

    /// Runs one command on a new connection.
    pub(crate) async fn query<T: FromRedisValue>(&self, site: &str, arguments: &[&str]) -> TestResult<T> {
        let mut connection = self.client(site).await?;
        query(&mut connection, arguments).await
    }

    /// Writes `count` numbered keys.
    pub(crate) async fn write_keys(&self, site: &str, count: u32) -> TestResult {
        let mut connection = self.client(site).await?;
        for number in 0..count {
            let key = format!("session:{number}");
            query::<()>(&mut connection, &["SET", &key, "signed-in"]).await?;
        }
        Ok(())
    }
}

/// Runs one command.
pub(crate) async fn query<T: FromRedisValue>(
    connection: &mut MultiplexedConnection,
    arguments: &[&str],
) -> TestResult<T> {
    let mut arguments = arguments.iter();
    let mut command = cmd(arguments.next().ok_or("no command")?);
    for argument in arguments {
        command.arg(argument);
    }
    Ok(command.query_async(connection).await?)
}

/// The credentials of the tests' group.
pub(crate) fn passwords(username: Option<&str>, password: &str) -> CachePasswords {
    let login = CacheCredentials {
        username: username.map(str::to_owned),
        password: SecretString::from(password),
        app_password: None,
    };
    let passwords = CachePasswords::default();
    passwords.set(&group(), Some(login));
    passwords
}

/// The group of every test.
pub(crate) fn group() -> GroupKey {
    GroupKey::new("default", "orders")
}
