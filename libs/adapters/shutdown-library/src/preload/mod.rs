//! Loaded into mysqld with `LD_PRELOAD`. Disconnects the server's clients before a shutdown begins.
//!
//! A shutdown stops waiting for semi-sync acknowledgements, and tells the waiting clients that they have committed. Every
//! shutdown starts when mysqld's signal thread returns from `sigwaitinfo`, because `SHUTDOWN` and `RESTART` send a signal too.
//! This library replaces that function:
//!
//! ```text
//! signal ─► log in ─► refuse new clients ─► list the replicas ─► shut down all other sockets ─► mysqld shuts down as usual
//! ```
//!
//! No response can pass a socket that is shut down. So the guarantee depends on no account, lock or timeout, and the server never
//! has to be killed. The login only spares the replicas, so that they still receive the commits in progress.
//!
//! mysqld then waits 8 s if a replica is connected, and its heartbeats would delay a failover for as long. So the replicas are
//! disconnected too as soon as semi-sync shows that they have acknowledged every commit.
//!
//! Two files tell the sidecar about the library: see [`LOADED_SUFFIX`] and [`DISCONNECTIONS`].

#![no_std]
#![deny(clippy::undocumented_unsafe_blocks)]
#![deny(clippy::expect_used, clippy::indexing_slicing, clippy::panic, clippy::unwrap_used)]

mod buffer;
mod client;
mod sockets;
mod sys;

use core::ffi::{c_int, c_void};
use core::fmt::{self, Write as _};
use core::sync::atomic::Ordering::SeqCst;
use core::sync::atomic::{AtomicBool, AtomicPtr};
use core::time::Duration;

use buffer::Buffer;
use client::Session;
use sockets::{Census, Ports};
use sys::{Descriptors, File, SignalInfo};

/// At startup, the library creates a file with the name of the server's socket and this suffix.
const LOADED_SUFFIX: &[u8] = b".protected";
/// The file next to the binary logs that gets a line with the Unix time whenever the clients have been disconnected.
const DISCONNECTIONS: &[u8] = b"/.bloodraven-disconnections";
/// `SHUTDOWN`, `RESTART` and `CLONE` send their signal before their response.
const RESPONSE_DELAY: Duration = Duration::from_millis(200);
/// How often, and at which interval, the library looks for the end of the statements in progress.
const DRAIN_CHECKS: u32 = 10;
const DRAIN_INTERVAL: Duration = Duration::from_millis(50);

/// Opened at startup, because a busy server may have no descriptor left. Null in other programs, which inherit `LD_PRELOAD`.
static DESCRIPTORS: AtomicPtr<c_void> = AtomicPtr::new(core::ptr::null_mut());
static HAS_STARTED: AtomicBool = AtomicBool::new(false);
static IS_CLOSING: AtomicBool = AtomicBool::new(false);

/// Replaces the C library's function.
///
/// # Safety
/// As for that function.
#[unsafe(no_mangle)]
unsafe extern "C" fn sigwaitinfo(set: *const c_void, info: *mut SignalInfo) -> c_int {
    // mysqld first calls this when it has created its sockets.
    if !HAS_STARTED.swap(true, SeqCst) && sys::program_name().starts_with(b"mysqld") {
        start();
    }
    // SAFETY: Without a timeout, this is the replaced function.
    let signal = unsafe { sys::sigtimedwait(set, info, core::ptr::null()) };
    if [sys::SIGTERM, sys::SIGQUIT, sys::SIGUSR2].contains(&signal)
        && let Some(descriptors) = Descriptors::take(&DESCRIPTORS)
    {
        // SAFETY: The pointer is null, or the call has filled the structure.
        let is_statement = unsafe { info.as_ref() }.is_some_and(SignalInfo::is_from_this_process);
        disconnect_clients(descriptors, is_statement);
    }
    signal
}

/// Replaces the C library's function, so that no client connects behind the pass over the sockets.
///
/// # Safety
/// As for that function.
#[unsafe(no_mangle)]
unsafe extern "C" fn accept(listener: c_int, address: *mut c_void, length: *mut u32) -> c_int {
    // SAFETY: Without flags, this is the replaced function.
    let socket = unsafe { sys::accept4(listener, address, length, 0) };
    if socket >= 0 && IS_CLOSING.load(SeqCst) {
        sys::shut_down(socket);
    }
    socket
}

fn start() {
    let Some(mut descriptors) = Descriptors::open() else {
        return log(format_args!(
            "cannot read /proc/self/fd, so shutdowns are not protected"
        ));
    };
    // A server that only initializes its data directory does not listen.
    if !descriptors.list().any(sys::is_listening) {
        return;
    }
    if let Some(socket) = sockets::find_server_socket(&mut descriptors)
        && (Buffer::path(&[socket.path(), LOADED_SUFFIX]).and_then(|path| File::create(&path))).is_none()
    {
        log(format_args!("cannot create a file next to the server's socket"));
    }
    descriptors.store(&DESCRIPTORS);
}

fn disconnect_clients(mut descriptors: Descriptors, is_statement: bool) {
    let mut session = Session::open(sockets::find_server_socket(&mut descriptors));
    IS_CLOSING.store(true, SeqCst);
    // The census precedes the query, so that it includes the socket of every session that the query returns.
    let census = Census::take(&mut descriptors);
    if is_statement {
        sys::sleep(RESPONSE_DELAY);
    }
    let replicas = (session.as_mut().map_err(|error| *error)).and_then(Session::list_replica_ports);
    let spared = replicas.as_ref().unwrap_or(&Ports::EMPTY);
    let (clients, kept) = census.disconnect_all_but(spared, &mut descriptors);
    // Files come last, because the disk may hang.
    if let Err(error) = replicas {
        log(format_args!("cannot tell replicas from other clients: {error}"));
    }
    log(format_args!(
        "closed {clients} connections before the shutdown, and kept {kept} of replicas"
    ));
    if record_disconnection().is_none() {
        log(format_args!("cannot record the disconnection next to the binary logs"));
    }
    let Ok(mut session) = session else { return };
    if kept > 0 && are_all_commits_acknowledged(&mut session) {
        census.disconnect_all_but(&Ports::EMPTY, &mut descriptors);
        log(format_args!(
            "closed the connections of replicas, since every commit is acknowledged"
        ));
    }
    session.close();
}

/// The clients are disconnected, so no further statement begins.
fn are_all_commits_acknowledged(session: &mut Session) -> bool {
    for _ in 0..DRAIN_CHECKS {
        match session.count_semi_sync_statements() {
            Ok(Some(0)) => return true,
            Ok(Some(_)) => sys::sleep(DRAIN_INTERVAL),
            Ok(None) | Err(_) => break,
        }
    }
    false
}

fn record_disconnection() -> Option<()> {
    // The working directory is the data directory.
    let directory = sys::variable(c"BLOODRAVEN_SHUTDOWN_BINLOG_DIR").unwrap_or(b".");
    let file = File::append(&Buffer::path(&[directory, DISCONNECTIONS])?)?;
    let mut line = Buffer::new();
    writeln!(line, "{}", sys::unix_time()).ok()?;
    file.write_durably(line.bytes())
}

/// mysqld redirects the standard error stream to its error log.
fn log(message: fmt::Arguments<'_>) {
    let mut line = Buffer::new();
    if writeln!(line, "bloodraven: {message}").is_ok() {
        sys::write_to_stderr(line.bytes());
    }
}

/// A crash confirms no commit either.
#[panic_handler]
fn on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    sys::abort()
}
