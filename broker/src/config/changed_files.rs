//! Detects changes to certificate files by polling them, and decides when to reload them.

use std::time::Duration;

use quorate_net::platform::is_lack_of_descriptors;

use crate::config::files::{FileError, TlsMaterial};

/// Polling interval. Contents are compared, because file system events are unreliable in mounted
/// directories.
const INTERVAL: Duration = Duration::from_secs(10);
/// Delay before files that may be incomplete are read again.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The certificates in use, compared with the contents of their files.
#[derive(Debug)]
pub struct ChangedFiles<T = TlsMaterial> {
    in_use: T,
    refused: Option<RefusedFiles<T>>,
    /// Whether an error was reported since the files were last valid.
    reported: bool,
}

/// Files that could not be used at the last poll.
#[derive(Debug)]
struct RefusedFiles<T> {
    /// `None` if they could not be read.
    content: Option<T>,
    reported: bool,
}

/// The result of polling the files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileChange {
    /// The files hold what is in use.
    None,
    /// The new certificates are in use.
    Used,
    /// The files could not be used. They may be incomplete, because they are replaced one at a
    /// time: poll again soon.
    Incomplete,
    /// The files are unchanged since the previous poll, and cannot be used for this reason.
    Refused(String),
    /// The files still cannot be used. That was reported before.
    StillRefused,
    /// The files hold what is in use again.
    Restored,
}

impl FileChange {
    /// The delay until the next poll.
    #[must_use]
    pub const fn next_look(&self) -> Duration {
        match self {
            Self::Incomplete => READ_AGAIN_AFTER,
            _ => INTERVAL,
        }
    }
}

impl ChangedFiles {
    /// `in_use`: the content of the files that the program has started with.
    #[must_use]
    pub const fn new(in_use: TlsMaterial) -> Self {
        Self::of(in_use)
    }

    /// Compares the files with what is in use. `replace` switches to the new content, or returns
    /// why it cannot.
    pub fn check<E: ToString>(
        &mut self,
        files: Result<TlsMaterial, FileError>,
        replace: impl FnOnce(&TlsMaterial) -> Result<(), E>,
    ) -> FileChange {
        self.check_content(files, replace)
    }
}

impl<T: PartialEq> ChangedFiles<T> {
    /// Like [`ChangedFiles::new`], for files of any kind.
    #[must_use]
    pub const fn of(in_use: T) -> Self {
        Self {
            in_use,
            refused: None,
            reported: false,
        }
    }

    /// Like [`ChangedFiles::check`], for files of any kind.
    pub fn check_content<E: ToString>(
        &mut self,
        files: Result<T, FileError>,
        replace: impl FnOnce(&T) -> Result<(), E>,
    ) -> FileChange {
        let (content, reason) = match files {
            Ok(content) if content == self.in_use => {
                self.refused = None;
                return if std::mem::take(&mut self.reported) {
                    FileChange::Restored
                } else {
                    FileChange::None
                };
            }
            Ok(content) => match replace(&content) {
                Ok(()) => {
                    *self = Self::of(content);
                    return FileChange::Used;
                }
                Err(error) => (Some(content), error.to_string()),
            },
            // The alarm `open_files` reports this.
            Err(error) if is_lack_of_descriptors(&error) => return FileChange::Incomplete,
            Err(error) => (None, error.to_string()),
        };
        match &mut self.refused {
            Some(known) if known.content == content => {
                self.reported = true;
                if std::mem::replace(&mut known.reported, true) {
                    FileChange::StillRefused
                } else {
                    FileChange::Refused(reason)
                }
            }
            refused => {
                let reported = false;
                *refused = Some(RefusedFiles { content, reported });
                FileChange::Incomplete
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn material(certificate: &str) -> Result<TlsMaterial, FileError> {
        Ok(TlsMaterial {
            peer_ca: Vec::new(),
            client_ca: Vec::new(),
            certificate: certificate.into(),
            key: Vec::new(),
        })
    }

    #[test]
    fn lack_of_descriptors_refuses_no_files() {
        let mut files = ChangedFiles::new(material("ok").unwrap());
        for _ in 0..3 {
            let unread = FileError::Unreadable {
                key: "tls.cert_file",
                path: "cert.pem".into(),
                source: rustix::io::Errno::MFILE.into(),
            };
            let change = files.check(Err(unread), |_| Ok::<(), String>(()));
            assert_eq!(change, FileChange::Incomplete);
        }
    }

    #[test]
    fn incomplete_files_are_read_again_before_they_are_refused() {
        let mut files = ChangedFiles::new(material("ok 1").unwrap());
        let mut looks = 0;
        let mut check = |content| {
            looks += 1;
            files.check(material(content), |new| {
                // The time in an error differs at each poll.
                let usable = new.certificate.starts_with(b"ok");
                usable
                    .then_some(())
                    .ok_or_else(|| format!("expired {looks} s ago"))
            })
        };
        let refused = |looks| FileChange::Refused(format!("expired {looks} s ago"));
        assert_eq!(check("ok 1"), FileChange::None);
        assert_eq!(check("o"), FileChange::Incomplete);
        assert_eq!(check("ok 2"), FileChange::Used);
        assert_eq!(check("ok 2"), FileChange::None);
        assert_eq!(check("o"), FileChange::Incomplete);
        assert_eq!(check("o"), refused(6));
        assert_eq!(check("o"), FileChange::StillRefused);
        assert_eq!(check("other"), FileChange::Incomplete);
        assert_eq!(check("other"), refused(9));
        assert_eq!(check("more"), FileChange::Incomplete);
        assert_eq!(check("ok 2"), FileChange::Restored);
        assert_eq!(check("ok 2"), FileChange::None);
    }
}
