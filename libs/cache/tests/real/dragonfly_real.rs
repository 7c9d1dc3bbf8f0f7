//! The same takeovers on the real Dragonfly. `cargo xtask test` runs these where BLOODRAVEN_DRAGONFLY names a server, and names
//! them as skipped where it does not.

use bloodraven_lab::{CacheProgram, DRAGONFLY_VARIABLE};

use crate::fixture::TestResult;
use crate::{dragonfly, transcript};

/// The server to test on.
fn server() -> TestResult<CacheProgram> {
    CacheProgram::real_dragonfly().ok_or_else(|| format!("{DRAGONFLY_VARIABLE} names no Dragonfly server").into())
}

/// The replica takes over with everything, and the old process ends. spec: PF-DFY-03
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_takes_over() -> TestResult {
    dragonfly::takes_over(server()?).await
}

/// `+OK` of a master means nothing. spec: PF-DFY-04
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_is_not_asked_as_a_master() -> TestResult {
    dragonfly::asks_no_master(server()?).await
}

/// Danger A.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_obeys_when_it_thaws() -> TestResult {
    dragonfly::obeys_when_it_thaws(server()?).await
}

/// Danger B.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_leaves_two_masters() -> TestResult {
    dragonfly::leaves_two_masters(server()?).await
}

/// Danger C.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_comes_back_with_old_data() -> TestResult {
    dragonfly::comes_back_with_old_data(server()?).await
}

/// A replica keeps its data when its master comes back empty. report: B66
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_keeps_its_data() -> TestResult {
    dragonfly::keeps_its_data(server()?).await
}

/// The transcript that the stand-in is held to has the replies of the real server.
#[tokio::test]
#[ignore = "needs a Dragonfly server: name one by BLOODRAVEN_DRAGONFLY"]
async fn real_dragonfly_replies_as_recorded() -> TestResult {
    transcript::verify_recording(server()?).await
}
