//! A failover as seen by applications that pool connections or use a flapping DNS name.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::{HttpFault, HttpRule, MysqlAccount};
use bloodraven_stack::{Component, Stack};
use bloodraven_types::enums::StepState;
use bloodraven_types::{Outcome, Warning};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Opts, OptsBuilder};

use crate::support::{
    RUN_TIMEOUT, TestResult, as_root, eventually, outcome_and_reason, run_failover, wait_for_run, wait_until_active,
};

/// How many connections a pool keeps.
const POOL_SIZE: usize = 25;
/// Timeout after the failover for a write on a new connection through the Service.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the name alternates between the sites.
const FLAP_DURATION: Duration = Duration::from_secs(60);
/// A rejection must be prompt, because a hang keeps a pool from trying another server.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A pool that never closes a connection voluntarily.
pub(crate) struct Pool {
    direct: Opts,
    kept: Vec<Conn>,
}

impl Pool {
    pub(crate) async fn open(stack: &Stack) -> TestResult<Self> {
        create_table(stack).await?;
        let direct = stack.lab().mysql_opts("iad", MysqlAccount::App)?;
        let mut kept = Vec::new();
        for number in 0..POOL_SIZE {
            let mut connection = Conn::new(direct.clone()).await?;
            // Half of the connections have an open transaction, as in a real pool.
            if number % 2 == 0 {
                connection.query_drop("BEGIN").await?;
                let insert = "INSERT INTO app.pooled (site) VALUES ('iad')";
                connection.query_drop(insert).await?;
            }
            kept.push(connection);
        }
        Ok(Self { direct, kept })
    }

    /// After a failover all pooled connections are closed, even idle ones, and a new connection through the Service
    /// promptly writes to the new primary.
    /// report: B68
    pub(crate) async fn writes_to_the_new_primary(mut self, stack: &Stack) -> TestResult {
        let moved = Instant::now();
        for (number, kept) in self.kept.iter_mut().enumerate() {
            let answer = tokio::time::timeout(REJECTION_TIMEOUT, kept.query_drop("SELECT 1")).await?;
            assert!(answer.is_err(), "connection {number} is still open");
        }
        let service = service_opts(stack, &self.direct);
        eventually("a write", WRITE_TIMEOUT.saturating_sub(moved.elapsed()), async || {
            let insert = "INSERT INTO app.pooled (site) VALUES ('new')";
            Ok(Some(Conn::new(service.clone()).await?.query_drop(insert).await?))
        })
        .await?;
        println!("a pool writes again {:?} after the end of the run", moved.elapsed());
        Ok(())
    }
}

/// For a client that alternates between the old and the new primary, the old one promptly rejects every write after the
/// new one's first acknowledgement. The DNS update fails meanwhile, which the run reports next to a confirmed
/// promotion.
/// report: B69. spec: PF-PUB-02
pub(super) async fn flapping_dns_causes_no_second_writer(stack: &Stack) -> TestResult {
    create_table(stack).await?;
    let rule = HttpRule::new(HttpFault::Respond(403)).from(Component::Publisher.name());
    let refused = stack.api_faults()?.rule(rule.method("PATCH").path("dnsendpoints"));
    let sites = [
        ("iad", stack.lab().mysql_opts("iad", MysqlAccount::App)?),
        ("pdx", stack.lab().mysql_opts("pdx", MysqlAccount::App)?),
    ];
    let asked = stack.request_failover("pdx").await?;
    let began = Instant::now();
    let (mut first_of_new, mut late, mut refusals) = (None, Vec::new(), 0);
    while began.elapsed() < FLAP_DURATION {
        for (site, opts) in &sites {
            let asked_at = Instant::now();
            let answer = tokio::time::timeout(REJECTION_TIMEOUT, write(opts, site)).await;
            let Ok(answer) = answer else {
                return Err(format!("{site} let its caller hang {:?} after the beginning", began.elapsed()).into());
            };
            match (*site, answer) {
                ("pdx", Ok(())) => first_of_new = first_of_new.or(Some(asked_at)),
                ("iad", Ok(())) => late.push(asked_at),
                (_, Err(Error::Server(error))) if error.code == 1290 => refusals += 1,
                (_, Ok(()) | Err(_)) => {}
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let run = wait_for_run(stack, &asked, RUN_TIMEOUT).await?;
    let first_of_new = first_of_new.ok_or("the new primary took no write")?;
    late.retain(|asked_at| *asked_at > first_of_new);
    assert!(
        late.is_empty(),
        "the old primary acknowledged {} writes after the new one had",
        late.len()
    );
    assert!(refusals > 0, "the old primary never reported that it is read-only");
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let dns = run.dns.as_ref().ok_or("no DNS on the record")?;
    assert_eq!(dns.state, StepState::Failed, "{run:#?}");
    let promotion = run.promotion.as_ref().map(|promotion| promotion.state);
    assert_eq!(
        promotion,
        Some(StepState::Confirmed),
        "the promotion is reported separately"
    );
    let warnings = run.result.as_ref().map(|result| result.warnings.clone());
    assert_eq!(warnings, Some(vec![Warning::DNSUpdateFailed]));
    refused.remove();
    wait_until_active(stack, "pdx").await?;
    let back = run_failover(stack, "iad").await?;
    assert_eq!(outcome_and_reason(&back), Some((Outcome::Succeeded, None)), "{back:#?}");
    Ok(())
}

async fn write(opts: &Opts, site: &str) -> Result<(), Error> {
    let mut conn = Conn::new(opts.clone()).await?;
    let written = conn
        .exec_drop("INSERT INTO app.pooled (site) VALUES (?)", (site,))
        .await;
    conn.disconnect().await?;
    written
}

async fn create_table(stack: &Stack) -> TestResult {
    let table = "CREATE TABLE app.pooled (id BIGINT AUTO_INCREMENT PRIMARY KEY, site VARCHAR(16) NOT NULL)";
    as_root(stack, "iad", &[table]).await
}

/// Returns options for the same account and database through the Service.
fn service_opts(stack: &Stack, opts: &Opts) -> Opts {
    let service = stack.service();
    OptsBuilder::from_opts(opts.clone())
        .ip_or_hostname(service.ip().to_string())
        .tcp_port(service.port())
        .socket(None::<String>)
        .into()
}
