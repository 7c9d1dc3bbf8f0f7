//! The proxy's use of source ports and memory. Each test runs again in a process of its own.

use std::process::Command;

use bloodraven_mysql_protocol::frame::{MAX_PAYLOAD, put_packet};
use bloodraven_types::tls::TlsMode;
use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::fixture::Fixture;
use crate::raw::{DEPRECATE_EOF, Raw};

const IS_CHILD: &str = "BLOODRAVEN_ISOLATED_TEST";

/// Runs the current test under `wrapper`, unless this is that run.
fn has_run_under(wrapper: &[&str]) -> bool {
    if std::env::var_os(IS_CHILD).is_some() {
        return false;
    }
    let output = Command::new(wrapper[0])
        .args(&wrapper[1..])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", std::thread::current().name().unwrap()])
        .env(IS_CHILD, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{text}");
    assert!(output.status.success() && text.contains("1 passed"));
    true
}

/// With 64 source ports, the proxy serves 400 short sessions, with and without TLS and `COM_QUIT`.
#[tokio::test(flavor = "multi_thread")]
async fn short_sessions_do_not_use_up_source_ports() {
    let probe = Command::new("unshare")
        .args(["--net", "ip", "link", "set", "lo", "up"])
        .output();
    if !probe.is_ok_and(|output| output.status.success()) {
        println!("skipped: a network namespace requires root and iproute2");
        return;
    }
    if has_run_under(&["unshare", "--net", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#]) {
        return;
    }
    let namespace = |process: u32| std::fs::read_link(format!("/proc/{process}/ns/net")).unwrap();
    assert_ne!(
        namespace(std::process::id()),
        namespace(std::os::unix::process::parent_id())
    );
    let fixture = Fixture::start("proxy-ports").await;
    // By default, Linux reuses a port in `TIME_WAIT` on loopback only.
    std::fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "0").unwrap();
    std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "62000 62063").unwrap();
    for mode in [TlsMode::Disabled, TlsMode::Required] {
        let proxy = fixture
            .add_proxy(|options| {
                (options.tls.server_mode, options.tls.allow_unencrypted_clients) = (mode, true);
                options.hold_timeout = std::time::Duration::from_secs(10);
            })
            .await;
        for number in 0..200 {
            let mut client = Raw::connect(proxy.address, 0).await;
            // Neither ending leaves the client's own port in `TIME_WAIT`.
            if number % 2 == 0 {
                client.write(0, b"\x01").await;
                client.wait_until_closed().await;
            } else {
                client.0.set_zero_linger().unwrap();
            }
        }
    }
}

/// Sixteen concurrent statements that each send and return 40 MiB keep the whole process below 256 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn large_statements_need_bounded_memory() {
    const BYTES: usize = 40 << 20;
    if has_run_under(&["env"]) {
        return;
    }
    let fixture = Fixture::start("proxy-memory").await;
    let mut execute = Vec::new();
    put_packet(
        &mut execute,
        &mut 0,
        &[
            &b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\xfb\0\xfe"[..],
            &BYTES.to_le_bytes(),
            &vec![0; BYTES],
        ]
        .concat(),
    );
    let echo = async |number: u8| {
        let mut client = Raw::connect(fixture.proxy.address, DEPRECATE_EOF).await;
        client.call(if number < 8 { b"\x03BEGIN" } else { b"\x03DO 1" }).await;
        client.call(b"\x16SELECT ?").await;
        client.0.write_all(&execute).await.unwrap();
        let (_count, _column) = (client.read().await, client.read().await);
        // The frames' headers, the row's header and null bitmap, and the value's length.
        let row = 4 * BYTES.div_ceil(MAX_PAYLOAD) + 2 + 9 + BYTES;
        tokio::io::copy(&mut (&mut client.0).take(row as u64), &mut tokio::io::sink())
            .await
            .unwrap();
        assert_eq!(client.read().await[1], 0xfe);
    };
    tokio::time::timeout(std::time::Duration::from_secs(120), join_all((0..16).map(&echo)))
        .await
        .unwrap();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status
        .split_once("VmHWM:")
        .unwrap()
        .1
        .split_whitespace()
        .next()
        .unwrap();
    let mebibytes = peak.parse::<u64>().unwrap() >> 10;
    println!("peak memory: {mebibytes} MiB");
    assert!(mebibytes < 256);
}
