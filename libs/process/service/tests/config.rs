//! The configuration pipeline as a binary sees it: precedence and validation errors.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_service::CommonArgs;
use bloodraven_service::config::{
    CommonConfig, Config, ConfigErrors, Loaded, LogFormat, Origin, Problems, REDACTED, Sources, duration, load,
};
use bloodraven_types::names;
use clap::Parser;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct FencerConfig {
    #[serde(flatten)]
    common: CommonConfig,
    #[serde(with = "duration")]
    fence_timeout: Duration,
    retries: u32,
}

impl Default for FencerConfig {
    fn default() -> Self {
        Self {
            common: CommonConfig::default(),
            fence_timeout: Duration::from_secs(30),
            retries: 3,
        }
    }
}

impl Config for FencerConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        self.common.mysql.require_admin(problems);
        if self.retries == 0 {
            problems.add("retries", "is zero", "choose at least 1");
        }
    }
}

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    common: CommonArgs,
}

fn sources(flags: &[&str], variables: &[(&str, &str)]) -> Sources {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let mut sources = Sources {
        variables,
        ..Sources::default()
    };
    let args = ["fencer"].into_iter().chain(flags.iter().copied());
    Cli::try_parse_from(args).unwrap().common.add_to(&mut sources);
    sources
}

fn load_config(flags: &[&str], variables: &[(&str, &str)]) -> Result<Loaded<FencerConfig>, ConfigErrors> {
    load(&sources(flags, variables))
}

const PASSWORD: (&str, &str) = ("BLOODRAVEN_MYSQL__PASSWORD", "1234");

/// Flags win over the environment, which wins over the file, which wins over the defaults; each key on its own.
#[test]
fn later_sources_win() {
    let file = "tests/fixtures/right.toml";
    let variables = [
        PASSWORD,
        ("HOSTNAME", "fencer-0"),
        ("BLOODRAVEN_CONFIG", file),
        ("BLOODRAVEN_KUBERNETES__NAMESPACE", "environment"),
        ("BLOODRAVEN_MYSQL__USER", "environment"),
    ];
    let Loaded { config, origins, .. } =
        load_config(&["--namespace", "flag", "--log-format", "text"], &variables).unwrap();
    assert_eq!(config.common.kubernetes.namespace.as_deref(), Some("flag"));
    assert_eq!(config.common.mysql.user, "environment");
    assert_eq!(config.common.mysql.connect_timeout, Duration::from_secs(1));
    assert_eq!(config.common.mysql.statement_timeout, Duration::from_secs(5));
    assert_eq!(config.common.bus.urls, ["nats://file-1:4222", "nats://file-2:4222"]);
    assert_eq!(config.common.log.format, LogFormat::Text);
    assert_eq!(config.common.instance, "fencer-0");
    assert_eq!(config.fence_timeout, Duration::from_secs(10));
    assert_eq!(config.retries, 3);
    assert_eq!(origins["kubernetes.namespace"], Origin::Flag("--namespace".to_owned()));
    assert_eq!(
        origins["mysql.user"],
        Origin::Variable("BLOODRAVEN_MYSQL__USER".to_owned())
    );
    assert_eq!(origins["mysql.connect-timeout"], Origin::File(PathBuf::from(file)));
    assert!(!origins.contains_key("retries"));
}

/// Text is parsed by the field's type: digits stay a string in a password but become a number in a count, and commas
/// only split list fields.
#[test]
fn text_is_parsed_by_the_type_of_the_field() {
    let variables = [
        PASSWORD,
        ("BLOODRAVEN_RETRIES", "7"),
        ("BLOODRAVEN_BUS__URLS", "nats://a:4222, nats://b:4222"),
        ("BLOODRAVEN_LOG__FILTER", "info,bloodraven_fencer=debug"),
        ("BLOODRAVEN_LOG__FIELDS__POD", "fencer-0"),
    ];
    let config = load_config(
        &["--set", "mysql.user=true", "--set", "fence-timeout=1m30s"],
        &variables,
    )
    .unwrap()
    .config;
    assert_eq!(config.common.mysql.password.expose(), "1234");
    assert_eq!(config.retries, 7);
    assert_eq!(config.common.bus.urls, ["nats://a:4222", "nats://b:4222"]);
    assert_eq!(config.common.log.filter, "info,bloodraven_fencer=debug");
    assert_eq!(config.common.log.fields["pod"], "fencer-0");
    assert_eq!(config.common.mysql.user, "true");
    assert_eq!(config.fence_timeout, Duration::from_secs(90));
}

/// An invalid namespace for the groups or the Lease is rejected with the same message as in the kubectl plugin.
#[test]
fn a_namespace_that_cannot_exist_is_refused() {
    for key in ["kubernetes.namespace", "leader.namespace"] {
        for name in ["Shop", "shop.orders", &"a".repeat(64)] {
            let refused = load_config(&["--set", &format!("{key}={name}")], &[PASSWORD]).unwrap_err();
            let problem = refused.problems.iter().find(|problem| problem.key == key).unwrap();
            assert_eq!(
                problem.message,
                names::namespace_problem(name).unwrap(),
                "{key} = {name}"
            );
        }
    }
}

/// All problems are listed together, with key, value, origin and fix, and without secrets.
#[test]
fn every_problem_is_listed_at_once() {
    let variables = [
        ("BLOODRAVEN_RETRIES", "many"),
        ("BLOODRAVEN_BUS__URL", "nats://nats:4222"),
        ("BLOODRAVEN_MYSQL__REPLICATION_PASSWORD_FILE", "/nonexistent/password"),
    ];
    let flags = [
        "--config",
        "tests/fixtures/wrong.toml",
        "--set",
        "log=debug",
        "--log-filter",
        "fencer=loud",
    ];
    let text = load_config(&flags, &variables).unwrap_err().to_string();
    insta::assert_snapshot!(text);
    for secret in ["hunter2", "12345", "swordfish"] {
        assert!(!text.contains(secret), "{secret} is in\n{text}");
    }
}

/// The binary's own and the shared checks are reported together, with the variable to set for each missing key.
#[test]
fn missing_keys_say_how_to_set_them() {
    let errors = load_config(&["--set", "retries=0"], &[]).unwrap_err();
    // All keys can be listed before any is set.
    let effective = errors.effective.as_deref().unwrap_or_default();
    assert!(effective.contains("shutdown-grace = "), "{effective}");
    insta::assert_snapshot!(errors);
}

/// A file that is not there or is not TOML is one problem that names it.
#[test]
fn an_unreadable_file_is_named() {
    let missing = load_config(&["--config", "/nonexistent/fencer.toml"], &[])
        .unwrap_err()
        .to_string();
    assert!(
        missing.contains("file /nonexistent/fencer.toml") && missing.contains("cannot read the file"),
        "{missing}"
    );
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fencer.toml");
    std::fs::write(&path, "[mysql\nuser = 1").unwrap();
    let broken = load_config(&["--config", path.to_str().unwrap()], &[])
        .unwrap_err()
        .to_string();
    assert!(broken.contains("TOML parse error at line 1"), "{broken}");
    for encoded in [&b"instance = \"B\xf6rse\""[..], b"\xff\xfea\0=\0x\0", b"a\0=\0x\0"] {
        std::fs::write(&path, encoded).unwrap();
        let message = load_config(&["--config", path.to_str().unwrap()], &[])
            .unwrap_err()
            .to_string();
        assert!(message.contains("as UTF-8"), "{message}");
    }
}

/// The printed configuration shows each value with its origin, is TOML, and has no secret in it.
#[test]
fn the_effective_configuration_is_printed() {
    let variables = [PASSWORD, ("HOSTNAME", "fencer-0")];
    let file = "mysql.replication-password-file=tests/fixtures/password";
    let flags = ["--config", "tests/fixtures/right.toml", "--set", file];
    let loaded = load_config(&flags, &variables).unwrap();
    assert_eq!(loaded.config.common.mysql.replication_password.expose(), "swordfish");
    let text = loaded.show();
    insta::assert_snapshot!(text);
    assert!(!text.contains("swordfish") && !text.contains("1234"), "{text}");
    assert!(!format!("{:?}", loaded.config).contains("swordfish"));

    // The output is a valid configuration file except for the redacted values, which are reported.
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("copy.toml");
    std::fs::write(&copy, &text).unwrap();
    let errors = load::<FencerConfig>(&sources(&["--config", copy.to_str().unwrap()], &[])).unwrap_err();
    let keys: Vec<_> = errors.problems.iter().map(|problem| problem.key.as_str()).collect();
    assert_eq!(keys, ["mysql.password", "mysql.replication-password"]);
}

/// A verifying TLS mode without a CA is rejected at startup with the key to set. So are ambiguous host patterns.
#[test]
fn ineffective_security_settings_are_rejected() {
    for mode in ["verify-ca", "verify-identity"] {
        let errors = load_config(&["--set", &format!("mysql.tls.mode={mode}")], &[PASSWORD]).unwrap_err();
        let [problem] = &errors.problems[..] else {
            panic!("{errors}")
        };
        assert_eq!(problem.key, "mysql.tls.ca-file");
        assert!(problem.message.contains("needs it to verify certificates"), "{errors}");
    }
    let hosts = |list: &str| load_config(&["--set", &format!("mysql.allowed-hosts={list}")], &[PASSWORD]);
    let allowed = hosts("*.db.example.com, 10.1.0.0/16").unwrap().config.common.mysql;
    let allowed = allowed.allowed_hosts().unwrap();
    assert!(allowed.check("iad.db.example.com").is_ok() && allowed.check("10.2.0.1").is_err());
    let errors = hosts("10.1.*").unwrap_err().to_string();
    assert!(
        errors.contains("mysql.allowed-hosts") && errors.contains("10.1.0.0/16"),
        "{errors}"
    );
}

/// A secret is given once: as a value or as a file.
#[test]
fn a_secret_has_one_source() {
    let errors = load_config(&["--set", "mysql.password-file=/nonexistent"], &[PASSWORD]).unwrap_err();
    let [problem] = &errors.problems[..] else {
        panic!("{errors}")
    };
    assert_eq!(
        (problem.key.as_str(), problem.message.as_str()),
        ("mysql.password-file", "mysql.password is also set")
    );
    assert!(!errors.to_string().contains(PASSWORD.1), "{errors}");
}

/// Variables that Kubernetes injects for a Service named `bloodraven` do not prevent startup.
#[test]
fn variables_of_a_service_are_ignored() {
    let variables = [
        PASSWORD,
        ("BLOODRAVEN_SERVICE_HOST", "10.0.0.1"),
        ("BLOODRAVEN_PORT_8080_TCP", "tcp://10.0.0.1:8080"),
    ];
    let loaded = load_config(&[], &variables).unwrap();
    assert_eq!(
        loaded.ignored_variables,
        ["BLOODRAVEN_PORT_8080_TCP", "BLOODRAVEN_SERVICE_HOST"]
    );
}

/// A variable with `_` instead of `__` is an error, not a silent fallback to the default.
#[test]
fn a_variable_with_the_wrong_separator_is_rejected() {
    let errors = load_config(&[], &[("BLOODRAVEN_MYSQL_PASSWORD", "swordfish")]).unwrap_err();
    let text = errors.to_string();
    assert!(text.contains("BLOODRAVEN_MYSQL__PASSWORD?"), "{text}");
    assert!(!text.contains("swordfish"), "{text}");
}

/// A secret is serialised as redacted wherever the configuration goes.
#[test]
fn secrets_are_redacted_in_every_form() {
    let config = load_config(&[], &[PASSWORD]).unwrap().config;
    let json = serde_json::to_value(&config).unwrap();
    assert_eq!(json["mysql"]["password"], REDACTED);
    assert_eq!(json["mysql"]["replication-password"], "");
}

/// Verifying modes need a CA, certificate and key must be set together, and replicas have their own paths, which
/// default to those of `mysql.tls`. spec: X-TLS-01
#[test]
fn tls_settings_are_checked_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let own = directory.path().join("ca.pem");
    std::fs::write(&own, "").unwrap();
    let own = format!("mysql.tls.ca-file={}", own.display());
    let with = |settings: &[&str]| {
        let flags: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        load_config(&flags, &[PASSWORD])
    };
    for (settings, expected_text) in [
        (&["mysql.tls.mode=verify-ca"][..], "mysql.tls.ca-file"),
        (
            &["mysql.replication-tls.mode=verify-identity"],
            "mysql.replication-tls.ca-file",
        ),
        (
            &["mysql.replication-tls.ca-file=/ca.pem"],
            "the TLS mode does not verify certificates",
        ),
        (
            &["mysql.tls.mode=verify-ca", "mysql.tls.ca-file=/nonexistent"],
            "file not found",
        ),
        (
            &["mysql.replication-tls.cert-file=/c.pem"],
            "set both mysql.replication-tls.cert-file and",
        ),
        (
            &["mysql.tls.mode=verify-ca", &own, "mysql.replication-tls.ca-file=ca.pem"],
            "must be an absolute path",
        ),
    ] {
        let errors = with(settings).unwrap_err();
        assert_eq!(errors.problems.len(), 1, "{errors}");
        assert!(errors.to_string().contains(expected_text), "{errors}");
    }
    let channel = |settings: &[&str]| with(settings).unwrap().config.common.mysql.channel_tls().to_string();
    assert_eq!(channel(&[]), "required");
    assert_eq!(
        channel(&[
            "mysql.tls.mode=verify-identity",
            &own,
            "mysql.replication-tls.ca-file=/etc/mysql/ca.pem"
        ]),
        "verify-identity by \"/etc/mysql/ca.pem\""
    );
    assert_eq!(
        channel(&[
            "mysql.replication-tls.mode=verify-ca",
            "mysql.replication-tls.ca-file=/ca.pem",
            "mysql.replication-tls.cert-file=/c.pem",
            "mysql.replication-tls.key-file=/k.pem"
        ]),
        "verify-ca by \"/ca.pem\", with the certificate \"/c.pem\""
    );
}
