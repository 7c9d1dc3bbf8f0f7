//! kubectl-bloodraven-mysql: the MySQL client of `kubectl bloodraven prepare` and `doctor`, which start it. It signs certificates for `prepare` too.
//!
//! It reads a question from each line of its standard input and writes the answer into a line of its standard output. It ends with its
//! input, and its sessions with it. What to ask and to do is decided by the plugin alone.

mod certificates;

use std::collections::BTreeMap;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_mysql::{Administrator, AdministratorError, ClientTls, MysqlOptions};
use bloodraven_ports::{Password, ServerAddress};
use bloodraven_setup::wire::{Encryption, PROTOCOL, Reply, Request, Target};
use bloodraven_types::tls::TlsMode;
use tokio::runtime::Runtime;

/// How long a login may take.
const CONNECT: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    // After a panic a release build would abort, and leave a core file with passwords and keys.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    if std::env::args_os().len() > 1 || std::io::stdin().is_terminal() {
        eprintln!(
            "this is a part of the kubectl plugin; use: kubectl bloodraven prepare GROUP, or kubectl bloodraven doctor GROUP"
        );
        return ExitCode::from(64);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("starting").and_then(|runtime| serve(&runtime)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// One question at a time: the plugin waits for each answer.
fn serve(runtime: &Runtime) -> anyhow::Result<()> {
    let mut answers = std::io::stdout().lock();
    writeln!(answers, "{PROTOCOL}")?;
    let mut sessions = BTreeMap::new();
    for line in std::io::stdin().lock().lines() {
        // The error of a line that cannot be read may quote it, and there may be a password in it.
        let question: Request =
            serde_json::from_str(&line?).map_err(|_| anyhow::anyhow!("a question cannot be read"))?;
        let answer = runtime.block_on(answer(&mut sessions, question));
        writeln!(answers, "{}", serde_json::to_string(&answer)?)?;
        answers.flush()?;
    }
    Ok(())
}

async fn answer(sessions: &mut BTreeMap<String, Administrator>, question: Request) -> Reply {
    match question {
        Request::Connect { session, login } => match connect(&session, login).await {
            Ok(opened) => {
                sessions.insert(session, opened);
                Reply::Done(Vec::new())
            }
            Err(error) => failed(error),
        },
        Request::Ask { session, text } => match sessions.get_mut(&session) {
            Some(open) => open.ask(&text.0).await.map_or_else(failed, Reply::Done),
            None => Reply::Silent("there is no session with it".to_owned()),
        },
        Request::Close { session } => {
            if let Some(open) = sessions.remove(&session) {
                open.close().await;
            }
            Reply::Done(Vec::new())
        }
        Request::Certify(order) => {
            Reply::Certified(certificates::certify(&order).map_err(|error| format!("{error:#}")))
        }
    }
}

async fn connect(session: &str, login: Target) -> Result<Administrator, AdministratorError> {
    let password = Password::from(login.password);
    let mut options = MysqlOptions::new(login.user.clone(), password.clone(), login.user, password);
    options.connect_timeout = CONNECT;
    options.program_name = "kubectl-bloodraven".to_owned();
    options.tls = match login.encryption {
        Encryption::Disabled => ClientTls::new(TlsMode::Disabled, None),
        Encryption::Required => ClientTls::new(TlsMode::Required, None),
        Encryption::VerifyIdentity(authority) => ClientTls::new(TlsMode::VerifyIdentity, Some(authority)),
    };
    let address = ServerAddress {
        site: session.into(),
        host: login.host,
        port: login.port,
    };
    Administrator::connect(&options, &address, Some(&login.certificate_host)).await
}

fn failed(error: AdministratorError) -> Reply {
    match error {
        AdministratorError::Refused { code, detail } => Reply::Refused { code, detail },
        AdministratorError::Silent(detail) => Reply::Silent(detail),
    }
}
