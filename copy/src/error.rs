//! Why a backup, a restore or a mirror has failed.

use std::fmt::Display;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure, with its cause.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to a cluster has failed.
    #[error(transparent)]
    Cluster(#[from] quorate::Error),
    /// The directory or the bucket cannot be read or written.
    #[error("cannot {action}: {cause}")]
    Store {
        /// What was tried, with the name of the file.
        action: String,
        /// The answer of the system or of the server.
        cause: String,
    },
    /// A file of a backup is missing or has changed.
    #[error("{file} {problem}")]
    Damaged {
        /// The name of the file within the backup.
        file: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The work cannot be done as it was asked for. Another attempt would not help.
    #[error("{message}")]
    Refused {
        /// The reason.
        message: String,
        /// The next step.
        help: String,
    },
    /// A copy has lost records while it was written. The next round copies them again.
    #[error("the copy has lost records during the round")]
    CopyShortened,
}

/// `text` with `options` in each command that it suggests for a cluster. Without them, the command
/// would change the cluster of the selected context.
#[must_use]
pub fn with_cluster_options(text: &str, options: &str) -> String {
    let is_for_cluster = |part: &str| {
        let mut subjects = ["topic", "acl", "cert", "cluster"].iter();
        subjects.any(|subject| part.starts_with(&format!("quorate {subject} ")))
    };
    let parts = text.split('`').map(|part| {
        let options = if is_for_cluster(part) { options } else { "" };
        format!("{part}{options}")
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Only then is it worth deleting points. A full bucket may answer like one that denies the access.
fn may_lack_space(action: &str, cause: &str) -> bool {
    (action.starts_with("write ") || action.starts_with("create "))
        && !cause.starts_with("Permission denied")
        && !is_wrong_path(cause)
}

fn is_wrong_path(cause: &str) -> bool {
    let causes = [
        "Not a directory",
        "No such file or directory",
        "File exists",
        "Read-only file system",
    ];
    causes.iter().any(|known| cause.starts_with(known))
}

impl Error {
    /// A refusal, with the next step.
    pub fn refused(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self::Refused {
            message: message.into(),
            help: help.into(),
        }
    }

    /// What to do next.
    #[must_use]
    pub fn help(&self) -> Option<&str> {
        match self {
            Self::Cluster(error) => error.help(),
            Self::Store { action, cause } if may_lack_space(action, cause) => Some(
                "check that the store is reachable, permits the access and has space, which `quorate backup prune --keep TIME` frees; the same command continues",
            ),
            Self::Store { cause, .. } if is_wrong_path(cause) => {
                Some("check the path, and that its disk is mounted; the same command continues")
            }
            Self::Store { .. } => Some(
                "check that the store is reachable and permits the access; the same command continues",
            ),
            Self::Damaged { .. } => Some(
                "`quorate backup verify` names the last good point, and `quorate backup restore --point` restores it; of several sources, leave the damaged one out",
            ),
            Self::Refused { help, .. } => Some(help),
            Self::CopyShortened => Some("the next round copies them again"),
        }
    }

    pub(crate) fn store(action: impl Into<String>, cause: impl Display) -> Self {
        Self::Store {
            action: action.into(),
            cause: cause.to_string(),
        }
    }

    pub(crate) fn damaged(file: &str, problem: impl Into<String>) -> Self {
        Self::Damaged {
            file: file.to_owned(),
            problem: problem.into(),
        }
    }

    pub(crate) fn second_writer(location: &str) -> Self {
        Self::refused(
            format!("another process writes to the backup {location}"),
            "stop that process, or choose another destination",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_is_suggested_only_if_space_may_help() {
        let (denied, no_directory, full) = (13, 20, 28);
        for (action, code, is_suggested) in [
            ("read a", denied, false),
            ("list a", denied, false),
            ("write a", denied, false),
            ("create a", no_directory, false),
            ("write a", full, true),
            ("create a", full, true),
        ] {
            let error = Error::store(action, std::io::Error::from_raw_os_error(code));
            assert_eq!(
                error.help().unwrap().contains("prune"),
                is_suggested,
                "{error}"
            );
        }
    }
}
