//! The same takeovers on a real Dragonfly. `cargo xtask test` runs them if `BLOODRAVEN_DRAGONFLY` names a server, and
//! otherwise lists them as skipped.

use bloodraven_lab::{CacheImplementation, DRAGONFLY_VARIABLE};

use crate::fixture::TestResult;
use crate::{dragonfly, transcript};

/// The server to test on.
fn server() -> TestResult<CacheImplementation> {
    CacheImplementation::real_dragonfly()
        .ok_or_else(|| format!("{DRAGONFLY_VARIABLE} names no Dragonfly server").into())
}

/// The replica takes over with all data, and the old master exits. spec: PF-DFY-03
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_takes_over() -> TestResult {
    dragonfly::takes_over(server()?).await
}

/// No takeover is sent to a master, whose `+OK` would be meaningless. spec: PF-DFY-04
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_master_gets_no_takeover() -> TestResult {
    dragonfly::sends_no_takeover_to_a_master(server()?).await
}

/// Danger A: a frozen master executes an abandoned takeover when it resumes.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_executes_the_takeover_on_resume() -> TestResult {
    dragonfly::executes_takeover_on_resume(server()?).await
}

/// Danger B: promoting the replica while the master is frozen leaves two masters.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_leaves_two_masters() -> TestResult {
    dragonfly::leaves_two_masters(server()?).await
}

/// Danger C: a restarted old master serves its last snapshot.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_restarts_with_stale_data() -> TestResult {
    dragonfly::restarts_with_stale_data(server()?).await
}

/// A replica keeps its data when its master comes back empty. report: B66
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_keeps_its_data() -> TestResult {
    dragonfly::keeps_its_data(server()?).await
}

/// The real server gives the replies in the transcript against which the stand-in is checked.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_replies_as_recorded() -> TestResult {
    transcript::verify_recording(server()?).await
}
