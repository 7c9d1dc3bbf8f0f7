//! kubectl-bloodraven-mysql: the MySQL client that `kubectl bloodraven prepare` and `doctor` start. It also signs
//! certificates for `prepare`, and decodes binary logs for `errant`.
//!
//! It reads one request per line from stdin and writes one response per line to stdout. It closes its sessions and
//! exits at the end of its input. The plugin makes all decisions.

mod certificates;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_mysql::binlog::Printer;
use bloodraven_mysql::{Administrator, AdministratorError, ClientTls, MysqlOptions};
use bloodraven_ports::{Password, ServerAddress};
use bloodraven_prerequisites::wire::{
    COPY_FLAG, CertifyError, Encryption, PROTOCOL_VERSION, Reply, Request, Target, Text, Transactions,
};
use bloodraven_types::tls::TlsMode;
use tokio::runtime::Runtime;

/// The timeout for connecting and authenticating.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !bloodraven_ports::is_panic_contained() {
            report(panic);
        }
    }));
    if let [_, flag, path] = Vec::from_iter(std::env::args_os()).as_slice()
        && flag == COPY_FLAG
    {
        let copied = File::open(path).and_then(|mut file| std::io::copy(&mut file, &mut std::io::stdout()));
        return exit_code(copied.map(drop).with_context(|| path.display().to_string()));
    }
    if std::env::args_os().len() > 1 || std::io::stdin().is_terminal() {
        eprintln!(
            "this binary is internal to the kubectl plugin; run kubectl bloodraven prepare GROUP or kubectl \
             bloodraven doctor GROUP"
        );
        return ExitCode::from(64);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    exit_code(runtime.context("starting").and_then(|runtime| serve(&runtime)))
}

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Handles requests one at a time, because the plugin waits for each response.
fn serve(runtime: &Runtime) -> anyhow::Result<()> {
    let mut answers = std::io::stdout().lock();
    writeln!(answers, "{PROTOCOL_VERSION}")?;
    let mut sessions = BTreeMap::new();
    for line in std::io::stdin().lock().lines() {
        // Drop the parse error, because it may quote the line, which may contain a password.
        let request: Request = serde_json::from_str(&line?).map_err(|_| anyhow::anyhow!("cannot parse a request"))?;
        let answer = runtime.block_on(handle_request(&mut sessions, request));
        writeln!(answers, "{}", serde_json::to_string(&answer)?)?;
        answers.flush()?;
    }
    Ok(())
}

async fn handle_request(sessions: &mut BTreeMap<String, Administrator>, request: Request) -> Reply {
    match request {
        Request::Connect { session, login } => match connect(&session, login).await {
            Ok(opened) => {
                sessions.insert(session, opened);
                Reply::Done(Vec::new())
            }
            Err(error) => error_reply(error),
        },
        Request::Ask { session, text } => match sessions.get_mut(&session) {
            Some(open) => open.query(&text.0).await.map_or_else(error_reply, Reply::Done),
            None => Reply::Silent("no open session with this server".to_owned()),
        },
        Request::Close { session } => {
            if let Some(open) = sessions.remove(&session) {
                open.close().await;
            }
            Reply::Done(Vec::new())
        }
        Request::Print { source, login } => match Box::pin(print(source, login)).await {
            Ok(()) => Reply::Done(Vec::new()),
            Err(error) => Reply::Silent(error.to_string()),
        },
        Request::Certify(order) => Reply::Certified(
            certificates::issue_certificates(&order).map_err(|error| CertifyError(format!("{error:#}"))),
        ),
    }
}

async fn print(source: Transactions, login: Option<Target>) -> anyhow::Result<()> {
    let open = async || match &login {
        Some(login) => connect("errant", login.clone()).await.map(Some),
        None => Ok(None),
    };
    let output = |line| {
        writeln!(
            std::io::stdout(),
            "{}",
            serde_json::to_string(&Reply::Line(Text(line)))?
        )
    };
    let mut printer = Printer::new(open().await?, output);
    match source {
        Transactions::InFile(path) => {
            let file = File::open(&path).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
            printer.print_file(BufReader::new(file)).await?;
        }
        Transactions::OnServer(wanted) => {
            let server = open()
                .await?
                .context("the transactions are on the server; pass --user or --secret")?;
            printer.print_from_server(server, &wanted).await?;
        }
    }
    Ok(())
}

async fn connect(session: &str, login: Target) -> Result<Administrator, AdministratorError> {
    let password = Password::from(login.password);
    let mut options = MysqlOptions::new(login.user.clone(), password.clone(), login.user, password);
    options.connect_timeout = CONNECT_TIMEOUT;
    options.program_name = "kubectl-bloodraven".to_owned();
    options.tls = match login.encryption {
        Encryption::Disabled => ClientTls::new(TlsMode::Disabled, None),
        Encryption::Required => ClientTls::new(TlsMode::Required, None),
        Encryption::VerifyCa(authority) => ClientTls::new(TlsMode::VerifyCa, Some(authority)),
        Encryption::VerifyIdentity(authority) => ClientTls::new(TlsMode::VerifyIdentity, Some(authority)),
    };
    let address = ServerAddress {
        site: session.into(),
        host: login.host,
        port: login.port,
        group: None,
    };
    Administrator::connect(&options, &address, Some(&login.certificate_host)).await
}

fn error_reply(error: AdministratorError) -> Reply {
    match error {
        AdministratorError::Refused { code, detail } => Reply::Refused { code, detail },
        AdministratorError::Unreachable(detail) => Reply::Silent(detail),
    }
}
