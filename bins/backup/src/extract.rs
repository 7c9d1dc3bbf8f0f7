//! `extract`: restores into a directory, with nothing but the bucket, the key and mysqld.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bloodraven_ports::Clock as _;
use bloodraven_service::{CommonArgs, SystemClock};
use bloodraven_types::backup::RestoreRequest;
use bloodraven_types::time_input;

use crate::config::{BackupConfig, BackupSection};
use crate::outage;
use crate::progress::{Progress, Snapshot};
use crate::restore::{self, planning, rebuild};
use crate::scratch::check::Scope;
use crate::scratch::{FILE_SETTINGS, disk, keyring};

#[derive(clap::Args)]
pub(crate) struct ExtractArguments {
    /// The data directory to create, which must not exist. Its GTID set is printed
    directory: PathBuf,
    /// Restore the transactions that were committed up to this time, such as "10 minutes ago" or "2026-03-01 14:05 UTC"; default: all
    #[arg(long, value_parser = parse_time)]
    time: Option<String>,
    /// Restore the transactions that precede this GTID
    #[arg(long, value_name = "GTID", conflicts_with = "time")]
    before: Option<String>,
    /// Begin with this base backup. Without --time or --before, restore only the backup
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// The timeline; default: the one that was current at --time, or the latest
    #[arg(long, value_name = "NUMBER")]
    timeline: Option<u64>,
    /// Accept that this table loses its rows if it is damaged; can be repeated
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    accept_damaged: Vec<String>,
}

fn parse_time(text: &str) -> Result<String, String> {
    time_input::parse_past(text, SystemClock::new().now().inner()).map(|time| time.to_string())
}

pub(crate) fn run(common: &CommonArgs, arguments: ExtractArguments) -> Result<()> {
    let config = BackupConfig::load(common)?.backup;
    let target: PathBuf = std::path::absolute(&arguments.directory)?.components().collect();
    ensure!(!target.exists(), "{} exists; name a new directory", target.display());
    let mut request = RestoreRequest::default();
    (request.time, request.before_gtid) = (arguments.time, arguments.before);
    (request.backup, request.timeline) = (arguments.backup, arguments.timeline);
    request.accept_damaged = arguments.accept_damaged;
    // The directory gets its name only when it is verified.
    let (work, progress) = (target.with_added_extension("bloodraven-partial"), Progress::default());
    let parent = target.parent().context("the directory has no parent")?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let result = tokio::select! {
            result = disk::guard(parent, config.keep_free_percent, Box::pin(extract(&config, &request, &work, &target, &progress))) => result,
            () = print_progress(&progress) => Ok(()),
            _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
        };
        progress
            .snapshot()
            .warnings
            .iter()
            .for_each(|warning| eprintln!("warning: {warning}"));
        match result {
            Ok(()) => disk::remove(&work).await,
            Err(_) => result.and(keyring::remove_with(&config, &work).await),
        }
    })
}

async fn extract(
    config: &BackupSection,
    request: &RestoreRequest,
    work: &Path,
    target: &Path,
    progress: &Progress,
) -> Result<()> {
    let scope = Scope::all(config.accepted_damage(Some(request))?);
    let bucket = config.open_bucket(&config.url)?;
    progress.begin("Planning", "reading the journal");
    // A wrong address is reported at once.
    bucket.head().await?;
    let bucket = outage::tolerate(&bucket, progress);
    let planned = planning::plan(&bucket, request, None, progress).await?;
    let copy = rebuild::rebuild(config, &bucket, &planned.plan, &scope, work, progress)
        .await?
        .stop()
        .await?;
    #[cfg(target_os = "linux")]
    nix::unistd::syncfs(std::fs::File::open(&copy.data)?)?;
    std::fs::rename(&copy.data, target)?;
    eprintln!("{} has {}", target.display(), restore::describe(&planned));
    let (mut program, mut options) = (PathBuf::from("mysqld"), Vec::new());
    if let Some(keyring) = &copy.keyring {
        eprintln!(
            "it is encrypted, and cannot be read without {}",
            keyring.file().display()
        );
        let component = keyring.install(&config.mysqld)?;
        (program, options) = (component.program, component.options.into());
    }
    let settings = planned.plan.backup.settings.iter();
    eprintln!(
        "to read it without running its events: {} --no-defaults --datadir=DIRECTORY --skip-grant-tables {}",
        program.display(),
        Vec::from_iter(
            settings
                .filter(|(name, _)| FILE_SETTINGS.contains(&name.as_str()))
                .map(|(name, value)| format!("'--{name}={value}'"))
                .chain(options.iter().map(|option| format!("'{option}'")))
                .chain(
                    planned
                        .plan
                        .backup
                        .plugins
                        .iter()
                        .map(|library| format!("--plugin-load-add={library}"))
                )
        )
        .join(" ")
    );
    // Otherwise the dump sets gtid_purged and disables the binary log, so it fails or reaches no replica.
    eprintln!("to dump a table from it: mysqldump --no-defaults --set-gtid-purged=OFF SCHEMA TABLE");
    println!("{}", planned.plan.expected);
    Ok(())
}

async fn print_progress(progress: &Progress) {
    let mut printed = Snapshot::default();
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if std::mem::replace(&mut printed, progress.snapshot()) != printed {
            eprintln!("{}: {}", printed.step, printed.message);
        }
    }
}
