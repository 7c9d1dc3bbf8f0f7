//! Stuck consumers of the topology manager's output, and hanging servers, do not delay failure detection.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::{HttpFault, HttpRule};
use bloodraven_stack::{Component, LogLine, Stack};
use bloodraven_types::{SiteState, Timestamp};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{TestResult, eventually, mysqld, now, wait_for_site_state};

/// Three polls one second apart, each refused immediately by the dead server, plus slack for a busy machine.
const DETECTION_TIMEOUT: Duration = Duration::from_millis(4500);

/// Timeout for noticing a hanging server. A single probe times out after a second.
const HANG_DETECTION_TIMEOUT: Duration = Duration::from_secs(12);

/// Two dead servers are detected in the usual time even though the topology manager's status writes, Events and metrics
/// scrapes are stuck, and the status catches up once the API server responds.
/// report: B39. spec: PF-DUR-13
pub(super) async fn a_stuck_listener_does_not_slow_detection_down(stack: &Stack) -> TestResult {
    let lost = |method: &str| {
        let rule = HttpRule::new(HttpFault::DropRequest).from(Component::TopologyManager.name());
        rule.method(method)
    };
    let faults = stack.api_faults()?;
    let rules = [
        faults.rule(lost("PATCH").path("/status")),
        faults.rule(lost("PUT").path("/status")),
        faults.rule(lost("POST").path("/events")),
    ];
    let scrapes = start_stuck_scrapes(stack).await?;
    for site in ["iad", "pdx"] {
        let (killed, at) = (Instant::now(), now());
        stack.lab().kill(&mysqld(site)).await?;
        eventually("the loss being seen", Duration::from_secs(60), async || {
            Ok(unreachable_since(stack, site, at))
        })
        .await?;
        let took = killed.elapsed();
        println!("{site}: unreachable {took:?} after it was killed");
        assert!(took < DETECTION_TIMEOUT, "{site}: {took:?}");
    }
    assert!(rules[0].hits() > 0, "nothing was lost, so nothing is proven");
    drop((rules, scrapes));
    for site in ["iad", "pdx"] {
        wait_for_site_state(stack, site, SiteState::Unreachable).await?;
    }
    Ok(())
}

/// While the primary accepts connections but never responds, a replica that dies is still detected in the usual time.
/// report: B38
pub(super) async fn a_second_fault_is_detected_as_fast_as_the_first(stack: &Stack) -> TestResult {
    let at = now();
    stack.lab().pause(&mysqld("iad")).await?;
    eventually(
        "the first probe without a response",
        HANG_DETECTION_TIMEOUT,
        async || {
            let lines = stack.logs(Component::TopologyManager);
            let expected_line =
                |line: &LogLine| line.message == "the primary's state is not determined yet" && is_since(line, at);
            Ok(lines.iter().any(expected_line).then_some(()))
        },
    )
    .await?;
    let (killed, at) = (Instant::now(), now());
    stack.lab().kill(&mysqld("ord")).await?;
    eventually("the loss being seen", Duration::from_secs(60), async || {
        Ok(unreachable_since(stack, "ord", at))
    })
    .await?;
    let took = killed.elapsed();
    println!("ord: unreachable {took:?} after it was killed, beside a primary that hangs");
    assert!(took < DETECTION_TIMEOUT, "{took:?}");
    stack.lab().resume(&mysqld("iad")).await?;
    wait_for_site_state(stack, "iad", SiteState::Writable).await?;
    stack.lab().start(&mysqld("ord")).await?;
    Ok(())
}

/// Whether the topology manager has logged `site` as unreachable since `since`.
fn unreachable_since(stack: &Stack, site: &str, since: Timestamp) -> Option<()> {
    let has_field = |line: &LogLine, field: &str, value: &str| {
        line.fields.get(field).and_then(serde_json::Value::as_str) == Some(value)
    };
    let seen = stack.logs(Component::TopologyManager).into_iter().any(|line| {
        let lost = line.message == "state transition" && has_field(&line, "to", "unreachable");
        lost && has_field(&line, "site", site) && is_since(&line, since)
    });
    seen.then_some(())
}

fn is_since(line: &LogLine, since: Timestamp) -> bool {
    line.time.parse::<Timestamp>().is_ok_and(|time| time >= since)
}

/// Sends many metrics requests and never reads the responses.
async fn start_stuck_scrapes(stack: &Stack) -> TestResult<Vec<TcpStream>> {
    let address = stack
        .logs(Component::TopologyManager)
        .into_iter()
        .find(|line| line.message == "admin endpoints are served")
        .and_then(|line| line.fields.get("address")?.as_str().map(str::to_owned))
        .ok_or("no admin address")?;
    let mut scrapes = Vec::new();
    for _ in 0..20 {
        let mut scrape = TcpStream::connect(&address).await?;
        scrape
            .write_all(b"GET /metrics HTTP/1.1\r\nHost: bloodraven\r\n\r\n")
            .await?;
        scrapes.push(scrape);
    }
    Ok(scrapes)
}
