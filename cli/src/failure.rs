//! The error of a command and the exit status of the process.

use std::path::Path;
use std::{fmt, io};

use quorate::{ErrorCode, Outcome};
use quorate_json::outcome_name;
use serde::Serialize;

/// The exit status of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Done,
    /// The command failed.
    Failed,
    /// Wrong arguments or settings.
    Usage,
    /// The command succeeded in part.
    Partly,
    /// A command for which `Failed` means "no" has got no answer.
    NoAnswer,
    /// The broker was removed from its cluster.
    Removed,
    /// The network endpoint or the metadata group of the broker failed.
    EndpointDied,
    /// The storage of the broker failed.
    StoragePoisoned,
    /// The broker was asked to restart.
    RestartRequested,
    /// The command timed out.
    TimedOut,
    /// A signal stopped the command.
    Interrupted,
    /// The exit status of a child command.
    Other(u8),
}

impl Exit {
    /// The exit status as a number.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::Partly => 3,
            Self::NoAnswer => 4,
            Self::Removed => 69,
            Self::EndpointDied => 70,
            Self::StoragePoisoned => 74,
            Self::RestartRequested => 75,
            Self::TimedOut => 124,
            Self::Interrupted => 130,
            Self::Other(code) => code,
        }
    }
}

/// An error with everything that is printed, as text or as JSON.
#[derive(Debug)]
pub(crate) struct Failure {
    code: ErrorCode,
    message: String,
    cause: Option<String>,
    help: Option<String>,
    retryable: bool,
    outcome: Outcome,
    exit: Exit,
    index: Option<u64>,
    /// Whether the message names a line of the input, which replaces the index in the text.
    has_line: bool,
    silent: bool,
    /// Whether the generic cause of the error code applies to this error.
    has_general_cause: bool,
}

impl Failure {
    /// An error with the defaults of its code.
    pub(crate) fn new(code: ErrorCode, exit: Exit, message: impl Into<String>) -> Self {
        Self {
            code,
            message: without_keys(message.into()),
            cause: None,
            help: None,
            retryable: code.is_retryable(),
            outcome: Outcome::NotApplied,
            exit,
            index: None,
            has_line: false,
            silent: false,
            has_general_cause: true,
        }
    }

    /// Wrong arguments or settings.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_ARGUMENT, Exit::Usage, message)
    }

    /// Unusable certificates or keys.
    pub(crate) fn identity(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::IDENTITY_FILES, Exit::Usage, message)
    }

    /// A problem of the local machine. It uses the code `INTERNAL`, but neither that code's generic
    /// cause, a bug in this program, nor its retry advice applies.
    pub(crate) fn local(message: impl Into<String>) -> Self {
        Self {
            retryable: false,
            has_general_cause: false,
            ..Self::new(ErrorCode::INTERNAL, Exit::Failed, message)
        }
    }

    /// The same failure with another code.
    pub(crate) const fn with_code(mut self, code: ErrorCode) -> Self {
        self.code = code;
        self
    }

    /// A system call failed.
    pub(crate) fn system(what: impl fmt::Display, error: &io::Error) -> Self {
        Self::local(format!("{what}: {error}"))
            .with_cause("the operating system refused the operation")
            .with_help("fix the reported problem, then run the command again")
    }

    /// A file cannot be read or written. In most cases the path is wrong, which is a usage error.
    pub(crate) fn file(verb: &str, path: &Path, error: &io::Error) -> Self {
        let what = format!("cannot {verb} {}", path.display());
        match error.kind() {
            io::ErrorKind::IsADirectory => Self::usage(format!("{what}: it is a directory"))
                .with_help("give the path of a file"),
            // A directory cannot be created there.
            io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory if path.is_file() => {
                Self::usage(format!("{what}: it is a file"))
                    .with_help("give the path of a directory")
            }
            io::ErrorKind::FileTooLarge if error.raw_os_error().is_none() => {
                Self::usage(format!("{what}: {error}")).with_help("check that it is the right file")
            }
            io::ErrorKind::NotFound
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::InvalidData
            | io::ErrorKind::ReadOnlyFilesystem => Self::usage(format!("{what}: {error}"))
                .with_help("check the path and its permissions"),
            _ => Self::system(what, error),
        }
    }

    /// The command timed out.
    pub(crate) fn timeout(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::WAIT_TIMEOUT, Exit::TimedOut, message)
    }

    /// Standard output cannot be written. A closed pipe (`| head`) is no error.
    pub(crate) fn output(error: &io::Error) -> Self {
        let gone = error.kind() == io::ErrorKind::BrokenPipe;
        let failure = Self::system("cannot write to standard output", error);
        Self {
            silent: gone,
            exit: if gone { Exit::Done } else { Exit::Failed },
            ..failure
        }
    }

    /// Exits with this status and no message, because the error was already printed.
    pub(crate) fn silent(exit: Exit) -> Self {
        Self {
            silent: true,
            ..Self::new(ErrorCode::CANCELLED, exit, "")
        }
    }

    #[must_use]
    pub(crate) fn with_cause(mut self, cause: impl Into<String>) -> Self {
        self.cause = Some(without_keys(cause.into()));
        self
    }

    #[must_use]
    pub(crate) fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Names what has failed, for a command that works on many things.
    #[must_use]
    pub(crate) fn about(mut self, subject: impl fmt::Display) -> Self {
        self.message = format!("{subject}: {}", self.message);
        self
    }

    /// Marks the outcome as unknown: the request may have been applied despite the error.
    #[must_use]
    pub(crate) fn with_unknown_outcome(mut self) -> Self {
        self.outcome = Outcome::Unknown;
        self
    }

    /// Sets the index of the failed message, counted from 0.
    #[must_use]
    pub(crate) fn with_index(mut self, index: u64) -> Self {
        self.index = Some(index);
        self
    }

    /// Names the line of the input, counted from 1, if there is one.
    #[must_use]
    pub(crate) fn with_line(mut self, line: Option<u64>) -> Self {
        if let Some(line) = line {
            self.message = format!("line {line}: {}", self.message);
            self.has_line = true;
        }
        self
    }

    /// Whether the error names a line of the input.
    pub(crate) const fn has_line(&self) -> bool {
        self.has_line
    }

    /// For a command that answers a question: a script must not take its failure for a "no".
    #[must_use]
    pub(crate) fn without_answer(mut self) -> Self {
        if self.exit == Exit::Failed {
            self.exit = Exit::NoAnswer;
        }
        self
    }

    /// The exit status for this error.
    pub(crate) const fn exit(&self) -> Exit {
        self.exit
    }

    /// The error code.
    pub(crate) const fn code(&self) -> ErrorCode {
        self.code
    }

    /// The text of the error.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// How to fix the problem.
    pub(crate) fn help(&self) -> Option<&str> {
        self.help.as_deref()
    }

    /// Whether a cluster or a store is unavailable, so that waiting may help.
    pub(crate) fn may_pass(&self) -> bool {
        self.retryable || [ErrorCode::CONNECT, ErrorCode::INTERNAL].contains(&self.code)
    }

    /// Whether nothing is printed.
    pub(crate) const fn is_silent(&self) -> bool {
        self.silent
    }

    /// The JSON form.
    pub(crate) fn to_json(&self) -> impl Serialize {
        let (cause, fix) = general(self.code).unzip();
        let cause = cause.filter(|_| self.has_general_cause);
        let cause = self.cause.clone().or_else(|| cause.map(str::to_owned));

        // As in the text, a usage error gets no general advice, which would only describe its code.
        let fix = fix.filter(|_| self.has_general_cause && self.exit != Exit::Usage);
        let help = self.help.as_deref().or(fix).unwrap_or_default().to_owned();

        ErrorLine {
            error: ErrorBody {
                code: self.code.to_string(),
                kind: self.code.name(),
                message: self.message.clone(),
                cause,
                help,
                retryable: self.retryable,
                outcome: outcome_name(self.outcome),
                index: self.index,
            },
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error[{}]: ", self.code)?;
        if let Some(index) = self.index.filter(|_| !self.has_line) {
            write!(f, "message {index}: ")?;
        }
        f.write_str(&self.message)?;

        if let Some(cause) = &self.cause {
            write!(f, "\n  {cause}")?;
        }
        if let Some(help) = &self.help {
            write!(f, "\n  help: {help}")?;
        }
        Ok(())
    }
}

impl From<quorate_copy::Error> for Failure {
    fn from(error: quorate_copy::Error) -> Self {
        let code = match error {
            quorate_copy::Error::Cluster(error) => return error.into(),
            quorate_copy::Error::Damaged { .. } => ErrorCode::CORRUPT_BATCH,
            quorate_copy::Error::Refused { .. } => ErrorCode::PRECONDITION_FAILED,
            _ => ErrorCode::INTERNAL,
        };
        Self {
            code,
            help: error.help().map(str::to_owned),
            ..Self::local(error.to_string())
        }
    }
}

impl From<quorate::Error> for Failure {
    fn from(error: quorate::Error) -> Self {
        let code = error.code();
        let exit = match code {
            ErrorCode::INVALID_ARGUMENT | ErrorCode::IDENTITY_FILES => Exit::Usage,
            ErrorCode::TIMEOUT | ErrorCode::WAIT_TIMEOUT => Exit::TimedOut,
            _ => Exit::Failed,
        };
        let mut failure = Self::new(code, exit, error.to_string());
        // The message of a usage error is more specific than the general advice of its code.
        let general = general(code).map(|(_, fix)| fix);
        let advice = error
            .help()
            .filter(|help| exit != Exit::Usage || Some(*help) != general);
        failure.help = advice.map(str::to_owned);
        failure.retryable = error.is_retryable();
        failure.outcome = error.outcome();
        failure
    }
}

/// Redacts PEM blocks and private keys of age. Errors echo their arguments, and a user may have
/// passed the contents of a key instead of its path.
pub(crate) fn without_keys(text: String) -> String {
    let Some((before, key)) = text.split_once("-----BEGIN ") else {
        return without_age_keys(&text);
    };
    let end = key.split_once("-----END ");
    let after = end
        .and_then(|(_, label)| Some(label.split_once("-----")?.1))
        .unwrap_or_default();
    without_keys(format!("{before}(the text of a key or certificate){after}"))
}

/// Redacts the user and password of each URL. The parser of arguments echoes what it refuses.
pub(crate) fn without_passwords(text: &str) -> String {
    let words = text.split_inclusive(char::is_whitespace).map(|word| {
        let user = word.split_once("://").zip(word.rsplit_once('@'));
        match user {
            Some(((scheme, _), (before, host))) if before.len() > scheme.len() => {
                format!("{scheme}://{host}")
            }
            _ => word.to_owned(),
        }
    });
    words.collect()
}

fn without_age_keys(text: &str) -> String {
    let is_key = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let words = text.split_inclusive(|c| !is_key(c)).map(|word| {
        if word.to_ascii_uppercase().contains("AGE-SECRET-KEY-") {
            format!("(the text of a key){}", word.trim_start_matches(is_key))
        } else {
            word.to_owned()
        }
    });
    words.collect()
}

/// The general cause and fix of an error code.
fn general(code: ErrorCode) -> Option<(&'static str, &'static str)> {
    let info = ErrorCode::ALL.iter().find(|info| info.code == code)?;
    Some((info.cause, info.fix))
}

#[derive(Serialize)]
struct ErrorLine {
    error: ErrorBody,
}

#[derive(Serialize)]
struct ErrorBody {
    code: String,
    kind: &'static str,
    message: String,
    cause: Option<String>,
    /// Empty without advice, because released programs expect a string.
    help: String,
    retryable: bool,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn password_of_a_refused_url_is_left_out() {
        let shown = without_passwords("invalid 'http://me:se@cret@host:1' for a@b://c");
        assert_eq!(shown, "invalid 'http://host:1' for a@b://c");
    }

    #[test]
    fn text_has_message_cause_and_help() {
        let failure = Failure::identity("the certificate expired")
            .with_cause("client.pem: 2026-11-19")
            .with_help("quorate cert issue client alice --ca DIR");
        assert_eq!(
            failure.to_string(),
            "error[QRT-0803]: the certificate expired\n  client.pem: 2026-11-19\n  \
             help: quorate cert issue client alice --ca DIR"
        );
    }

    #[test]
    fn json_has_every_field() {
        let failure = Failure::usage("no such flag").with_index(3);
        let json = serde_json::to_value(failure.to_json()).unwrap();
        let error = json["error"].as_object().unwrap();
        for key in [
            "code",
            "kind",
            "message",
            "cause",
            "help",
            "retryable",
            "outcome",
            "index",
        ] {
            assert!(error.contains_key(key), "{key}");
        }
        assert_eq!(error["code"], "QRT-0408");
        assert_eq!(error["kind"], "InvalidArgument");
        assert_eq!(error["outcome"], "not_applied");
    }

    #[test]
    fn missing_file_is_a_usage_error() {
        let path = Path::new("/none");
        let missing = Failure::file("read", path, &io::ErrorKind::NotFound.into());
        assert_eq!(missing.exit(), Exit::Usage);
        let directory = tempfile::tempdir().unwrap();
        let error = fs::read(directory.path()).unwrap_err();
        let failure = Failure::file("read", directory.path(), &error);
        assert!(
            failure.message().ends_with("it is a directory"),
            "{failure}"
        );
        let full = Failure::file("write", path, &io::ErrorKind::StorageFull.into());
        assert_eq!(full.exit(), Exit::Failed);
        let json = serde_json::to_value(full.to_json()).unwrap();
        assert_eq!(json["error"]["retryable"], false);
        assert_eq!(
            json["error"]["cause"],
            "the operating system refused the operation"
        );
    }

    #[test]
    fn only_a_failed_system_call_blames_the_system() {
        let failure = Failure::local("broker 3 is not a member of the cluster");
        assert!(
            !failure.to_string().contains("operating system"),
            "{failure}"
        );
        let json = serde_json::to_value(failure.to_json()).unwrap();
        assert!(json["error"]["cause"].is_null(), "{json}");
    }

    #[test]
    fn text_of_a_key_is_removed() {
        let key = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----";
        let failure = Failure::usage(format!("cannot read {key}: name too long"))
            .with_cause(format!("{key}{}", key.split_at(31).0));
        let shown = failure.to_string();
        assert!(!shown.contains("MI"), "{shown}");
        assert!(shown.contains(": name too long"), "{shown}");
    }

    #[test]
    fn closed_pipe_is_no_failure() {
        let failure = Failure::output(&io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(failure.is_silent());
        assert_eq!(failure.exit(), Exit::Done);
    }
}
