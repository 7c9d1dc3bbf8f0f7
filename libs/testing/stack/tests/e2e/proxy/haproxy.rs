//! The example HAProxy configuration, with a real HAProxy that checks the sidecars.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use bloodraven_stack::Stack;
use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::spawner::{Spawned, command_killed_on_exit};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};

use crate::support::{RUN_TIMEOUT, TestResult, eventually};

const HAPROXY: &str = "/usr/sbin/haproxy";
const EXAMPLE: &str = include_str!("../../../../../../k8s/examples/haproxy.cfg");

pub(super) struct Haproxy(Option<Spawned>);

impl Haproxy {
    /// Starts HAProxy with the example, in which only the addresses are replaced.
    pub(super) fn start(stack: &Stack) -> TestResult<Self> {
        if !Path::new(HAPROXY).exists() {
            println!("skipped: the checks with HAProxy need the package haproxy");
            return Ok(Self(None));
        }
        let mut config = EXAMPLE.replace("bind :", &format!("bind {}/", stack.dir().display()));
        for node in stack.lab().sites() {
            let sidecar = stack.sidecar_admin_address(&node.site)?;
            config = config.replace(
                &format!("{}.db.example.com:3306 check port 8080", node.site),
                &format!("{} check addr {} port {}", node.address(), sidecar.ip(), sidecar.port()),
            );
        }
        assert!(!config.contains("example.com"), "{config}");
        let file = stack.dir().join("haproxy.cfg");
        std::fs::write(&file, config)?;
        let mut command = command_killed_on_exit(Path::new(HAPROXY));
        command.args(["-n", "100", "-f"]).arg(file).stdout(Stdio::null());
        Ok(Self(Some(Spawned::start(command)?)))
    }

    /// Waits until the two ports lead to exactly these sites.
    pub(super) async fn wait_for_routes(&self, stack: &Stack, primary: &str, replicas: &[&str]) -> TestResult {
        for (port, sites) in [("3306", &[primary][..]), ("3307", replicas)]
            .into_iter()
            .filter(|_| self.0.is_some())
        {
            let mut expected = BTreeSet::new();
            for site in sites {
                expected.insert(Some(stack.lab().site(site)?.server_id));
                // Over a socket the driver sends its password in the clear, which a server accepts only from its cache.
                crate::support::application(stack, site).await?;
            }
            let options = OptsBuilder::from_opts(stack.lab().mysql_opts(primary, MysqlAccount::App)?);
            let options = options.socket(Some(stack.dir().join(port).display().to_string()));
            eventually(&format!("port {port} leading to {sites:?}"), RUN_TIMEOUT, async || {
                let mut reached = BTreeSet::new();
                for _ in stack.lab().sites() {
                    reached.insert(
                        Conn::new(options.clone())
                            .await?
                            .query_first("SELECT @@server_id")
                            .await?,
                    );
                }
                Ok((reached == expected).then_some(()))
            })
            .await?;
        }
        Ok(())
    }
}

/// A replica that is further behind than `lag` fails only that check, and a limit in bytes is refused with the fix.
pub(super) async fn lag_is_bounded(stack: &Stack) -> TestResult {
    let (status, body) = stack.fetch_sidecar_admin("ord", "/replica?lag=16MB").await?;
    assert!(status == 503 && body.contains("lag=10s"), "{body}");
    let mut root = stack.lab().mysql("ord").await?;
    eventually("the ledger's table", RUN_TIMEOUT, async || {
        Ok(Some(root.query_drop("LOCK TABLES app.ledger READ").await?))
    })
    .await?;
    eventually("ord exceeding the limit", RUN_TIMEOUT, async || {
        let (status, body) = stack.fetch_sidecar_admin("ord", "/replica?lag=1s").await?;
        Ok((status == 503 && body.contains("s behind")).then_some(()))
    })
    .await?;
    assert_eq!(stack.fetch_sidecar_admin("ord", "/replica?lag=1h").await?.0, 200);
    Ok(root.disconnect().await?)
}
