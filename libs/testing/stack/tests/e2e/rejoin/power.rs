//! The primary's node loses power, and with it everything that was not synced.

use std::io::Write as _;

use bloodraven_stack::lab::Lab;

use super::*;

/// Longer than one request to the API server may take.
const NETWORK_DELAY: Duration = Duration::from_secs(2);

/// A primary is rewound after a reboot, although its log ends in zeros, its PID is in use, and the API server is not reachable
/// at first.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_rewound_after_a_power_loss() -> TestResult {
    if !Lab::can_lose_power() {
        println!("skipped: a power loss needs root and a loop device");
        return Ok(());
    }
    let mut options = automatic("power");
    options.lab.power_losses = true;
    let stack = start_group(options).await?;
    let node = stack.lab().site(IAD)?;
    let unsynced = node.data_dir.with_file_name("unsynced");
    let lose_power = async |site: &str| {
        std::fs::write(&unsynced, "lost")?;
        Ok(stack.lose_power(site).await?)
    };
    Box::pin(fail_during(&stack, INCREMENT, &[], lose_power)).await?;
    assert_ne!(std::fs::read(&unsynced).unwrap_or_default(), b"lost");

    // Some file systems record a file's new size before its data.
    let index = std::fs::read_to_string(node.data_dir.join("binlog.index"))?;
    let log = node.data_dir.join(index.lines().last().ok_or("no binary log")?);
    std::fs::File::options().append(true).open(log)?.write_all(&[0; 4096])?;
    std::fs::write(node.socket.with_extension("pid"), std::process::id().to_string())?;
    let refused = stack
        .network()?
        .disturb_sidecar(IAD, bloodraven_stack::lab::LinkFault::Reset);
    stack.start_sidecar(IAD)?;
    let answer = node.socket.with_file_name("rewind.answer");
    let reconnect = async {
        eventually("the sidecar's first answer", SCENARIO_TIMEOUT, async || {
            Ok(answer.exists().then_some(()))
        })
        .await?;
        tokio::time::sleep(NETWORK_DELAY).await;
        drop(refused);
        TestResult::Ok(())
    };
    let (is_rewound, reconnected) = tokio::join!(stack.start_server(IAD), reconnect);
    reconnected?;
    assert!(is_rewound?, "{:#?}", stack.sidecar_logs(IAD).last());
    assert_eq!(assert_rejoined(&stack).await?.status.reclone, None);
    assert!(print_saved_tail(&stack, IAD).await?.contains("-> n=1"));
    Ok(stack.down().await?)
}
