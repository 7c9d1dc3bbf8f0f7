//! The `kubectl` commands that messages suggest.
//!
//! Administrators paste them into a shell whose current namespace may have another group of the same name. So each command names
//! its namespace, and quotes every word that the shell would otherwise split or expand.

use std::borrow::Cow;

/// The flag that follows the words of every command.
pub const NAMESPACE_FLAG: &str = "--namespace";

/// A `kubectl` command: the namespace, and then each word.
#[macro_export]
macro_rules! kubectl {
    ($namespace:expr, $($word:expr),+ $(,)?) => {
        $crate::command_line::build(&$namespace, [$($word.to_string()),+])
    };
}

/// A command of the plugin: the group's key, the subcommand, and each word after the group's name.
#[macro_export]
macro_rules! plugin {
    ($key:expr, $verb:expr $(, $word:expr)* $(,)?) => {
        $crate::kubectl!($key.namespace, "bloodraven", $verb, $key.name $(, $word)*)
    };
}

/// Builds every command, also those of [`kubectl!`] and [`plugin!`].
pub fn build(namespace: &str, words: impl IntoIterator<Item = String>) -> String {
    let words: Vec<String> = words.into_iter().map(|word| quote(&word).into_owned()).collect();
    format!("kubectl {} {NAMESPACE_FLAG} {}", words.join(" "), quote(namespace))
}

/// The text as one word of a POSIX shell.
pub fn quote(text: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:@,=".contains(letter);
    // Zsh expands a leading equals sign.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''")).into()
    }
}

#[cfg(test)]
mod tests {
    use crate::GroupKey;

    /// A command names its namespace, and a user's text stays one word that runs nothing.
    #[test]
    fn a_command_is_safe_to_paste() {
        let key = GroupKey::new("staging", "orders");
        assert_eq!(
            plugin!(key, "reclone", "pdx", "--cold"),
            "kubectl bloodraven reclone orders pdx --cold --namespace staging"
        );
        for (owner, word) in [
            ("ci $(id)", "'ci $(id)'"),
            ("o'b", r"'o'\''b'"),
            ("", "''"),
            ("=ls", "'=ls'"),
        ] {
            let expected = format!("kubectl bloodraven release orders --owner {word} --namespace staging");
            assert_eq!(plugin!(key, "release", "--owner", owner), expected);
        }
    }
}
