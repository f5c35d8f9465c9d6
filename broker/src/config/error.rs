//! Configuration errors: what is wrong, where, and how to fix it.

use thiserror::Error;

use crate::config::source::SettingSource;

/// A configuration error. Loading reports all of them at once.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}: {reason}")]
    Unreadable {
        /// The file.
        path: String,
        /// The operating system's error.
        reason: String,
    },
    /// The file is not TOML, or not a table of sections.
    #[error("{path}:{line}: {reason}")]
    Syntax {
        /// The file.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The parser's message.
        reason: String,
    },
    /// The key does not exist.
    #[error("unknown key `{key}` ({source_of})")]
    UnknownKey {
        /// The key as written.
        key: String,
        /// Where it is set.
        source_of: SettingSource,
        /// The existing key with the most similar name.
        nearest: Option<String>,
    },
    /// An environment variable that sets a key is empty.
    #[error("the environment variable {name} is empty")]
    EmptyVariable {
        /// The variable.
        name: String,
    },
    /// The value has the wrong form.
    #[error("`{key}` cannot be {value} ({source_of}): it takes {expected}")]
    WrongForm {
        /// The key.
        key: String,
        /// The value as written.
        value: String,
        /// Where it is set.
        source_of: SettingSource,
        /// The accepted values.
        expected: String,
    },
    /// The value is outside of its range.
    #[error("`{key}` cannot be {value} ({source_of}): it ranges from {range}")]
    OutOfRange {
        /// The key.
        key: String,
        /// The value as written.
        value: String,
        /// Where it is set.
        source_of: SettingSource,
        /// The smallest and the largest value.
        range: String,
    },
    /// A key that has no default is not set.
    #[error("`{key}` is not set: {meaning}")]
    Missing {
        /// The key.
        key: String,
        /// The purpose of the key.
        meaning: String,
        /// An example value.
        example: String,
    },
    /// One of the `[[peers]]` is invalid.
    #[error("[[peers]] ({source_of}): {reason}")]
    Peer {
        /// Where it is set.
        source_of: SettingSource,
        /// What is wrong with it.
        reason: String,
    },
    /// One of the `[[identity]]` rules is invalid.
    #[error("[[identity]] ({source_of}): {reason}")]
    Identity {
        /// Where it is set.
        source_of: SettingSource,
        /// What is wrong with it.
        reason: String,
    },
    /// Two settings contradict each other.
    #[error("`{key}` is {value} ({source_of}): {reason}")]
    Conflict {
        /// The key to change.
        key: String,
        /// Its value.
        value: String,
        /// Where it is set.
        source_of: SettingSource,
        /// The violated rule.
        reason: String,
    },
}

impl ConfigError {
    /// What to do, where the message does not say it.
    #[must_use]
    pub fn help(&self) -> Option<String> {
        match self {
            Self::UnknownKey {
                nearest: Some(nearest),
                ..
            } => Some(format!("did you mean `{nearest}`?")),
            Self::UnknownKey { nearest: None, .. } => {
                Some("`quorate serve --print-config` lists every key".to_owned())
            }
            Self::EmptyVariable { name } => Some(format!("unset {name}, or set it to a value")),
            Self::Missing { key, example, .. } => {
                let (section, name) = key.split_once('.').unwrap_or(("", key));
                Some(format!(
                    "add `{name} = {example}` to [{section}], or set {}",
                    env_name(key)
                ))
            }
            _ => None,
        }
    }
}

/// The environment variable of a key.
pub(crate) fn env_name(path: &str) -> String {
    format!("QUORATE_{}", path.to_uppercase().replacen('.', "__", 1))
}
