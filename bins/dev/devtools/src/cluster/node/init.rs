//! PID 1 of the node's namespaces: mounts the file system, configures the network, starts the components, and exits
//! when one of them exits. When PID 1 exits for any reason, the kernel kills all processes in the node.

use std::fs;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_server_binaries::{files, run};

use super::configuration::{ADDRESS, API_PORT, SERVICES};
use super::{ERROR_LABEL, Layout, cgroups, programs};

/// The search path in the node.
const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin";
/// Sysctls that the kubelet writes. Private files are mounted over them to protect the host.
const KUBELET_SETTINGS: [&str; 6] = [
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
];
/// How long to wait for the API server to become ready.
const API_READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs until a component exits, which is an error. Standard input is the listening socket through which the host
/// reaches the API server; the socket stays in the host's network namespace.
pub(super) fn supervise(layout: &Layout) -> anyhow::Result<()> {
    let socket = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .context("duplicating the listening socket")?;
    mount_root(layout)?;
    configure_network()?;
    let start = |(name, command): (&'static str, Vec<String>)| start(name, &command);
    let mut running = programs::before_api()
        .into_iter()
        .map(start)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let socket = TcpListener::from(socket);
    std::thread::spawn(move || relay(&socket));
    await_api()?;
    for program in programs::after_api() {
        running.push(start(program)?);
    }
    // PID 1 also reaps orphaned container processes.
    loop {
        let ended = nix::sys::wait::wait().context("waiting for the node's components")?;
        let program = running
            .iter()
            .find(|(pid, _)| ended.pid().is_some_and(|ended| ended.as_raw() == *pid));
        if let Some((_, program)) = program {
            let log = fs::read_to_string(format!("/var/log/{program}.log")).unwrap_or_default();
            bail!(
                "{program} exited: {ended:?}; last lines of its log:\n{}",
                files::last_lines(&log, 10)
            );
        }
    }
}

/// Mounts an overlay of the installed tree and this node's files as the root file system.
fn mount_root(layout: &Layout) -> anyhow::Result<()> {
    let text = |path: &Path| path.display().to_string();
    let root = layout.dir.join("root");
    let at = |path: &str| text(&root.join(path));
    let layers = format!(
        "lowerdir={},upperdir={},workdir={}",
        text(&layout.tree),
        text(&layout.own_files()),
        text(&layout.dir.join("work"))
    );
    mount(&["--make-rprivate", "/"])?;
    mount(&["-t", "overlay", "-o", &layers, "node", &at("")])?;
    // Containers use overlays too, whose upper layers cannot be on an overlay.
    mount(&["--bind", &text(&layout.var()), &at("var")])?;
    for dir in ["run", "tmp"] {
        mount(&["-t", "tmpfs", "-o", "mode=1777", "node", &at(dir)])?;
    }
    mount(&["--bind", &text(&layout.kube), &at("opt/kube")])?;
    mount(&["--rbind", "/dev", &at("dev")])?;
    mount(&["-t", "sysfs", "node", &at("sys")])?;
    cgroups::mount_own(&root.join("sys/fs/cgroup"))?;
    mount(&["-t", "proc", "node", &at("proc")])?;
    // Sysctls are shared with the host, so only the network ones, which are namespaced, stay writable.
    for dir in ["proc/sys", "proc/sys/net"] {
        mount(&["--bind", &at(dir), &at(dir)])?;
    }
    mount(&["-o", "remount,bind,ro", &at("proc/sys")])?;
    for setting in KUBELET_SETTINGS {
        let own = root.join("run").join(setting.replace('/', "-"));
        let path = root.join("proc/sys").join(setting);
        fs::copy(&path, &own).with_context(|| format!("copying sysctl {setting}"))?;
        mount(&["--bind", &text(&own), &text(&path)])?;
    }
    run(
        ERROR_LABEL,
        Command::new("pivot_root").arg(&root).arg(root.join("machine")),
    )?;
    std::env::set_current_dir("/").context("entering the node's root")?;
    run(
        ERROR_LABEL,
        Command::new("/usr/bin/umount").args(["--lazy", "/machine"]),
    )?;
    // Shared propagation makes pod volume mounts visible to containers.
    run(
        ERROR_LABEL,
        Command::new("/usr/bin/mount").args(["--make-rshared", "/"]),
    )?;
    Ok(())
}

pub(super) fn mount(arguments: &[&str]) -> anyhow::Result<()> {
    run(ERROR_LABEL, Command::new("mount").args(arguments))?;
    Ok(())
}

/// Creates an interface for the node and Service addresses. There is no default route, so no traffic leaves the node.
fn configure_network() -> anyhow::Result<()> {
    let address = format!("{ADDRESS}/32");
    for arguments in [
        ["link", "set", "lo", "up"].as_slice(),
        &["link", "add", "node0", "type", "bridge"],
        &["address", "add", &address, "dev", "node0"],
        &["link", "set", "node0", "up"],
        &["route", "add", SERVICES, "dev", "node0"],
    ] {
        run(ERROR_LABEL, Command::new("/usr/bin/ip").args(arguments))?;
    }
    fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("enabling IP forwarding")
}

/// Starts a component and returns its PID and name.
fn start(name: &'static str, command: &[String]) -> anyhow::Result<(i32, &'static str)> {
    let (program, arguments) = command.split_first().context("empty command line")?;
    let log = fs::File::create(format!("/var/log/{name}.log")).with_context(|| format!("writing the log of {name}"))?;
    let errors = log.try_clone().context("duplicating the log file handle")?;
    let child = Command::new(program)
        .args(arguments)
        .env_clear()
        .env("PATH", PATH)
        .env("HOME", "/root")
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn()
        .with_context(|| format!("starting {program}"))?;
    Ok((i32::try_from(child.id()).context("process ID out of range")?, name))
}

fn await_api() -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let mut ask = Command::new("/opt/kube/kubectl");
        ask.args(["--kubeconfig=/etc/kubernetes/admin.conf", "get", "--raw=/readyz"]);
        let Err(error) = run(ERROR_LABEL, &mut ask) else {
            return Ok(());
        };
        if started.elapsed() > API_READY_TIMEOUT {
            return Err(error).context("the API server did not become ready; see var/log/kube-apiserver.log");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Forwards connections from the host to the API server.
fn relay(socket: &TcpListener) {
    for outside in socket.incoming() {
        let connected = outside.and_then(|outside| Ok((outside, TcpStream::connect((ADDRESS, API_PORT))?)));
        // Drop connections that arrive before the API server is up; clients retry.
        let Ok((outside, inside)) = connected else { continue };
        let copies = (outside.try_clone(), inside.try_clone());
        if let (Ok(to_outside), Ok(from_inside)) = copies {
            std::thread::spawn(move || forward(outside, inside));
            std::thread::spawn(move || forward(from_inside, to_outside));
        }
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream) {
    // Propagate the shutdown whether the copy ends with EOF or an error.
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(std::net::Shutdown::Write);
}
