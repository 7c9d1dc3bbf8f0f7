//! The CLI and configuration references are the output of the built binaries. `BLESS=1` rewrites them.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use syn::{Expr, ExprLit, Field, Item, Lit, Type};

const REGENERATE: &str = "BLESS=1 cargo xtask test --level lab reference_is_current";
/// The files that define configuration sections.
const CONFIGURATION_SOURCES: [&str; 8] = [
    "libs/process/service/src/config/policy.rs",
    "libs/process/service/src/config/common.rs",
    "libs/process/service/src/config/mysql.rs",
    "libs/process/runtime/src/config.rs",
    "bins/dragonfly-promoter/src/config.rs",
    "bins/sidecar/src/config.rs",
    "bins/proxy/src/config.rs",
    "bins/backup/src/config.rs",
];
/// The heading of each table, the type of its keys, and a binary that has them.
const CONFIGURATIONS: [(&str, &str, &str); 6] = [
    ("All components", "CommonConfig", "bloodraven-topology-manager"),
    ("Topology manager", "DatabaseConfig", "bloodraven-topology-manager"),
    ("Dragonfly promoter", "PromoterConfig", "bloodraven-dragonfly-promoter"),
    ("Sidecar", "SidecarConfig", "bloodraven-sidecar"),
    ("Proxy", "ProxyConfig", "bloodraven-proxy"),
    ("Backup", "BackupConfig", "bloodraven-backup"),
];

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(relative)
}

fn output(binary: &str, arguments: &[&str]) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_bloodraven-devtools")).with_file_name(binary);
    let output = Command::new(binary).args(arguments).env_clear().output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn compare(file: &str, page: &str) {
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path(file), page).unwrap();
    }
    let committed = std::fs::read_to_string(path(file)).unwrap();
    assert!(committed == page, "{file} is out of date; run: {REGENERATE}");
}

/// The CLI reference has the help of every command of the plugin.
#[test]
fn the_cli_reference_is_current() {
    let help = |arguments: &[&str]| {
        let text = output("kubectl-bloodraven", arguments);
        text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
    };
    let overview = help(&["--help"]);
    let mut page = format!(
        "# CLI reference\n\nThe help of `kubectl bloodraven`. `{REGENERATE}` generates this page; do not edit it.\n\n```text\n{overview}\n```\n"
    );
    let listed = overview.lines().skip_while(|line| *line != "Commands:").skip(1);
    let commands = listed.map_while(|line| line.split_whitespace().next());
    for command in commands.filter(|command| *command != "help") {
        let text = without_options(
            &help(&[command, "--help"]),
            &["--kubeconfig", "--context", "--namespace", "--help"],
        );
        page.extend([
            "\n## ",
            command,
            "\n\n```text\n",
            text.trim_end().trim_end_matches("\n\nOptions:"),
            "\n```\n",
        ]);
    }
    compare("k8s/docs/6-reference/cli.md", &page);
}

/// Removes the options that every command has.
fn without_options(help: &str, options: &[&str]) -> String {
    let mut is_skipping = false;
    let lines = help.split_inclusive('\n').filter(|line| {
        let is_continuation = line.starts_with("          ") || line.trim().is_empty();
        if !is_continuation {
            let mut names = line.split_whitespace().take_while(|word| word.starts_with('-'));
            is_skipping = names.any(|name| options.contains(&name));
        }
        !is_skipping
    });
    lines.collect()
}

/// The configuration reference has every key that a binary prints, with its default and its documentation.
#[test]
fn the_configuration_reference_is_current() {
    let mut sections = BTreeMap::new();
    for file in CONFIGURATION_SOURCES {
        for item in syn::parse_file(&std::fs::read_to_string(path(file)).unwrap())
            .unwrap()
            .items
        {
            if let Item::Struct(section) = item {
                sections.insert(section.ident.to_string(), section.fields.into_iter().collect());
            }
        }
    }
    let mut page = format!(
        "# Configuration reference\n\n\
         Set a key in the TOML file (`--config`), in the environment (`mysql.connect-timeout` is `BLOODRAVEN_MYSQL__CONNECT_TIMEOUT`), or with\n\
         `--set KEY=VALUE`; the later of these takes precedence. `--print-config` shows the effective values. The Helm charts pass `settings` to `--set`.\n\n\
         `{REGENERATE}` generates this page; do not edit it.\n"
    );
    for (heading, section, binary) in CONFIGURATIONS {
        let printed = output(binary, &["--print-config", "--set=instance=HOSTNAME"]);
        page.extend([
            "\n## ",
            heading,
            "\n\n| Key | Default | Description |\n| --- | --- | --- |\n",
        ]);
        for (key, description) in keys(&sections, section, "") {
            let value = printed.lines().find_map(|line| line.strip_prefix(&format!("{key} = ")));
            let default = value
                .and_then(|value| value.strip_suffix("# default"))
                .map(str::trim_end);
            let default = default
                .filter(|value| *value != "\"\"")
                .map(|value| format!("`{value}`"));
            page += &[
                "| `",
                &key,
                "` | ",
                &default.unwrap_or_default(),
                " | ",
                &description,
                " |\n",
            ]
            .concat();
        }
        for line in printed.lines() {
            let key = line.trim_start_matches("# ").split(' ').next().unwrap();
            let is_expected = heading != "All components";
            assert!(
                !is_expected || page.contains(&format!("| `{key}` |")),
                "{binary} has the undocumented key {key}"
            );
        }
    }
    compare("k8s/docs/6-reference/configuration.md", &page);
}

/// The keys of a section and its subsections, with their documentation.
fn keys(sections: &BTreeMap<String, Vec<Field>>, section: &str, prefix: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for field in sections.get(section).unwrap() {
        let name = field.ident.as_ref().unwrap().to_string().replace('_', "-");
        let type_name = if let Type::Path(path) = &field.ty {
            path.path.get_ident()
        } else {
            None
        };
        match type_name
            .map(ToString::to_string)
            .filter(|name| sections.contains_key(name))
        {
            // The common keys have a table of their own.
            Some(inner) if inner == "CommonConfig" => {}
            Some(inner) => found.extend(keys(sections, &inner, &format!("{prefix}{name}."))),
            None => found.push((format!("{prefix}{name}"), documentation(field))),
        }
    }
    found
}

fn documentation(field: &Field) -> String {
    let lines = field.attrs.iter().filter_map(|attribute| {
        let Expr::Lit(ExprLit {
            lit: Lit::Str(line), ..
        }) = &attribute.meta.require_name_value().ok()?.value
        else {
            return None;
        };
        Some(line.value().trim().replace('|', "\\|"))
    });
    lines.collect::<Vec<_>>().join(" ")
}
