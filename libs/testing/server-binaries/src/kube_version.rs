//! The Kubernetes version of the API server, kubectl and the node.

/// The environment variable for testing another Kubernetes version, such as `1.29` or `1.29.4`.
pub const KUBERNETES_VARIABLE: &str = "BLOODRAVEN_KUBERNETES";
const DEFAULT: &str = "1.34.3";
/// The first release whose kube-proxy has the nftables mode, and that enables sidecar containers by default.
const OLDEST_MINOR: u32 = 29;

/// A Kubernetes release, or a series that stands for its latest release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesVersion {
    text: String,
    minor: u32,
}

/// [`KUBERNETES_VARIABLE`] is not a supported version.
#[derive(Debug, thiserror::Error)]
#[error(
    "{KUBERNETES_VARIABLE} is {0:?}; set it to 1.{OLDEST_MINOR} or a later version, with or without the patch number"
)]
pub struct InvalidKubernetesVersion(String);

impl KubernetesVersion {
    /// The version in [`KUBERNETES_VARIABLE`], else the default.
    ///
    /// # Errors
    /// If the version is malformed or too old.
    pub fn selected() -> Result<Self, InvalidKubernetesVersion> {
        let named = std::env::var_os(KUBERNETES_VARIABLE).filter(|value| !value.is_empty());
        let text = named.map_or_else(|| DEFAULT.to_owned(), |value| value.to_string_lossy().into_owned());
        Self::parse(&text).ok_or(InvalidKubernetesVersion(text))
    }

    /// The minor version: 29 for 1.29.4.
    #[must_use]
    pub const fn minor(&self) -> u32 {
        self.minor
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn is_default(&self) -> bool {
        self.text == DEFAULT
    }

    fn parse(text: &str) -> Option<Self> {
        let is_number = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        let rest = text.strip_prefix("1.")?;
        let (minor, patch) = rest.split_once('.').unwrap_or((rest, "0"));
        let version = Self {
            text: text.to_owned(),
            minor: minor.parse().ok()?,
        };
        (is_number(minor) && is_number(patch) && version.minor >= OLDEST_MINOR).then_some(version)
    }
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT, KubernetesVersion};

    /// A series and a release are both versions, and only the default release counts as the default.
    #[test]
    fn series_and_releases_are_parsed() {
        for text in ["1.29", "1.29.4"] {
            let version = KubernetesVersion::parse(text).unwrap();
            assert_eq!((version.minor(), version.is_default()), (29, false), "{text}");
        }
        assert!(KubernetesVersion::parse(DEFAULT).unwrap().is_default());
    }

    /// Versions that are too old or malformed are rejected before they become a directory name or a package spec.
    #[test]
    fn other_values_are_rejected() {
        for text in ["1.28", "v1.29", "1", "1.29.", "1.+29", "1.29.4/..", "1.29.*", "2.30"] {
            assert_eq!(KubernetesVersion::parse(text), None, "{text}");
        }
    }
}
