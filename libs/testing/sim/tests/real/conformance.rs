//! Runs every script on the model and on a real server, and lists the compared statements.

use crate::both::ModelAndServer;
use crate::scripts::scripts;

/// The model's results, waits and variables match the real server's in every script, so that a run which is safe in the
/// simulation is safe on MySQL too.
#[tokio::test(flavor = "multi_thread")]
async fn model_matches_the_real_server() {
    let mut both = ModelAndServer::up().await;
    for (name, steps) in scripts() {
        both.begin(name).await;
        for step in steps {
            both.run_step(step).await;
        }
    }
    let (compared, differences) = both.end();
    println!("{}", compared.join("\n"));
    println!("{} answers compared, {} differ", compared.len(), differences.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
