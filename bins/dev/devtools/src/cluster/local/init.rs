//! PID 1 of a machine's namespaces: mounts the file system, configures the network, starts the components, and exits
//! when one of them exits. When PID 1 exits for any reason, the kernel kills all processes in the node.

use std::fs;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use bloodraven_server_binaries::{files, run};
use nix::sched::{CloneFlags, unshare};

use super::configuration::{ADDRESS, API_PORT, ERROR_LABEL, LINK, PATH, SERVICES};
use super::layout::{Layout, MachineId};
use super::{cgroups, programs};

/// Sysctls that the kubelet writes. Private files are mounted over them to protect the host.
const KUBELET_SETTINGS: [&str; 6] = [
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
];
/// The error with which the kubelet exits while containerd recovers the containers of an earlier boot. On a real node,
/// systemd restarts the kubelet.
const RUNTIME_NOT_READY: &str = "server is not initialized yet";
/// How long to wait for the network, containerd or the API server.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs until a component exits, which is an error. The control plane's standard input is the listening socket
/// through which the host reaches the API server; the socket stays in the host's network namespace.
pub(super) fn supervise(layout: &Layout) -> anyhow::Result<()> {
    let socket = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .context("duplicating the listening socket")?;
    cgroups::enter(&layout.cgroup_name())?;
    unshare(CloneFlags::CLONE_NEWCGROUP).context("creating the cgroup namespace")?;
    mount_root(layout)?;
    configure_network(layout.id)?;
    let start = |(name, command): (&'static str, Vec<String>)| start(name, &command);
    let mut running = programs::before_api(layout.id)
        .into_iter()
        .map(start)
        .collect::<anyhow::Result<Vec<_>>>()?;
    if !layout.id.is_node() {
        std::thread::spawn(move || relay(&TcpListener::from(socket)));
    }
    retry(
        "/opt/kube/kubectl",
        "--kubeconfig=/etc/kubernetes/admin.conf get --raw=/readyz",
    )
    .context("the API server did not become ready; see control-plane/var/log/kube-apiserver.log")?;
    for program in programs::after_api(layout.id) {
        running.push(start(program)?);
    }
    let booted = Instant::now();
    // PID 1 also reaps orphaned container processes.
    loop {
        let ended = nix::sys::wait::wait().context("waiting for the node's components")?;
        let has_ended = |(pid, _): &&mut (i32, &str)| ended.pid().is_some_and(|ended| ended.as_raw() == *pid);
        let Some(component) = running.iter_mut().find(has_ended) else {
            continue;
        };
        let name = component.1;
        let log = fs::read_to_string(format!("/var/log/{name}.log")).unwrap_or_default();
        let log = files::last_lines(&log, 10);
        let mut programs = programs::after_api(layout.id).into_iter();
        match programs.find(|program| program.0 == name) {
            Some(program) if log.contains(RUNTIME_NOT_READY) && booted.elapsed() < STARTUP_TIMEOUT => {
                *component = start(program)?;
            }
            Some(_) | None => bail!("{name} exited: {ended:?}; last lines of its log:\n{log}"),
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

/// Routes the addresses of the other machines, their pods and the Services. There is no default route, so no traffic leaves
/// the cluster.
fn configure_network(id: MachineId) -> anyhow::Result<()> {
    let ip = |arguments: String| run(ERROR_LABEL, Command::new("/usr/bin/ip").args(arguments.split(' ')));
    if id.is_node() {
        retry("/usr/bin/ip", &format!("link show {LINK}")).context("the node was not connected to the bridge")?;
    } else {
        ip(format!("link add {LINK} address {} type bridge", id.mac_address()))?;
        // A switch does not filter. The setting is absent if the kernel cannot.
        let _ = fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", "0");
    }
    ip("link set lo up".to_owned())?;
    ip(format!("address add {}/24 dev {LINK}", id.address()))?;
    ip(format!("link set {LINK} up"))?;
    ip(format!("route add {SERVICES} dev {LINK}"))?;
    for other in MachineId::all().filter(|other| *other != id) {
        let (address, mac) = (other.address(), other.mac_address());
        // Like a host in another zone, a dead node is then silent instead of causing "no route to host".
        // The kernel may already have learnt the address from another node, and `add` would then fail.
        ip(format!(
            "neighbour replace {address} lladdr {mac} dev {LINK} nud permanent"
        ))?;
        ip(format!("route add {} via {address}", other.pod_subnet()))?;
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

/// Runs a command until it succeeds.
fn retry(program: &str, arguments: &str) -> anyhow::Result<()> {
    let wait = Wait::new(program, STARTUP_TIMEOUT).every(Duration::from_millis(100));
    while let Err(error) = run(ERROR_LABEL, Command::new(program).args(arguments.split(' '))) {
        wait.retry_blocking().or(Err(error))?;
    }
    Ok(())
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
