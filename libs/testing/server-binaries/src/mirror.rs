//! Finds a mirror of Debian's main archive. Ubuntu's apt has none, so the default of its `debootstrap` is used there.

use std::process::Command;

use crate::command::run;
use crate::error::InstallError;
use crate::part::Part;

/// The environment variable that names a Debian mirror, as in `sources.list`.
pub(crate) const MIRROR_VARIABLE: &str = "BLOODRAVEN_DEBIAN_MIRROR";
/// The shell script that defines the distribution's default Debian mirror.
const DEBOOTSTRAP: &str = "/usr/sbin/debootstrap";

/// Returns the mirror in [`MIRROR_VARIABLE`], else that of the system's apt, else the default of `debootstrap`.
pub(crate) fn find_mirror(part: Part) -> Result<String, InstallError> {
    if let Some(named) = std::env::var_os(MIRROR_VARIABLE).filter(|value| !value.is_empty()) {
        let named = named.into_string().ok().filter(|named| is_uri(named));
        // The value is not quoted in the error, because it may contain a password.
        return named.ok_or_else(|| InstallError::Stopped {
            part,
            reason: format!("{MIRROR_VARIABLE} must be one URI, such as http://mirror.example.com/debian"),
        });
    }
    let mut list = Command::new("apt-get");
    // The Release file tells Debian's main archive from its security archive and from vendors' archives for Debian.
    list.args(["indextargets", "--format", "$(REPO_URI)"])
        .args(["Created-By: Packages", "Origin: Debian", "Label: Debian"])
        .env("LC_ALL", "C");
    if let Some(mirror) = run(&part.to_string(), &mut list)?.lines().find(|line| is_uri(line)) {
        return Ok(mirror.to_owned());
    }
    let script = std::fs::read_to_string(DEBOOTSTRAP).unwrap_or_default();
    let mirror = parse_default_mirror(&script).map(str::to_owned);
    mirror.ok_or_else(|| InstallError::Stopped {
        part,
        reason: format!(
            "no Debian mirror is configured; run `sudo apt-get install debootstrap` to use that package's default \
             mirror, or set {MIRROR_VARIABLE} to the URI of a mirror"
        ),
    })
}

fn parse_default_mirror(script: &str) -> Option<&str> {
    let value = script.lines().find_map(|line| line.strip_prefix("DEF_MIRROR="))?;
    Some(value.trim().trim_matches('"')).filter(|value| is_uri(value))
}

/// Whether `text` can be the URI of a `sources.list` line.
fn is_uri(text: &str) -> bool {
    text.contains(":/") && !text.contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use super::{is_uri, parse_default_mirror};

    /// The default mirror is read from its assignment, and a script without a literal one has none.
    #[test]
    fn the_default_mirror_is_parsed() {
        let script = "DEF_HTTPS_MIRROR=\"https://other.example/debian\"\nDEF_MIRROR=\"http://mirror.example/debian\"\n";
        assert_eq!(parse_default_mirror(script), Some("http://mirror.example/debian"));
        assert_eq!(parse_default_mirror("DEF_MIRROR=\"$OTHER\"\n"), None);
        assert_eq!(parse_default_mirror(""), None);
    }

    /// Every apt transport is accepted, but not a bare host name or a whole `sources.list` line.
    #[test]
    fn only_one_uri_is_accepted() {
        assert!(is_uri("mirror+file:/etc/apt/mirrors/debian.list"));
        assert!(!is_uri("mirror.example"));
        assert!(!is_uri("deb http://mirror.example/debian sid main"));
    }
}
