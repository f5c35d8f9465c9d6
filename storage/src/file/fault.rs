//! Errors of writes to a volume: either temporary (a resource is exhausted and nothing is lost) or
//! fatal (the volume must no longer be used).

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// Why bytes or names could not be made durable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The system is out of disk space, quota or file descriptors. Everything that was durable
    /// before is intact, and a later attempt may succeed.
    #[error("temporarily unable to write {}: {source}", path.display())]
    Temporary { path: PathBuf, source: io::Error },
    /// Any other error; the operation is never retried.
    #[error("cannot write {}: {source}", path.display())]
    Fatal { path: PathBuf, source: io::Error },
}

impl Fault {
    /// Classifies the error of opening a file or of a plain write.
    pub(crate) fn of(path: &Path, source: io::Error) -> Self {
        let path = path.into();
        if is_temporary(&source) {
            Self::Temporary { path, source }
        } else {
            Self::Fatal { path, source }
        }
    }

    /// Ignores the temporary error of a write that is not required.
    pub(crate) fn pass_temporary(self) -> Result<(), Self> {
        match self {
            Self::Temporary { .. } => Ok(()),
            fatal @ Self::Fatal { .. } => Err(fatal),
        }
    }

    /// An error of a sync, a rename or a read: always fatal.
    pub(crate) fn fatal(path: &Path, source: io::Error) -> Self {
        Self::Fatal {
            path: path.into(),
            source,
        }
    }
}

/// Whether the volume is full, or the quota of its user.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether the process or the system has reached its open file limit.
pub(crate) fn lacks_files(error: &io::Error) -> bool {
    let known = Errno::from_io_error(error);
    matches!(known, Some(Errno::MFILE | Errno::NFILE))
}

/// Whether the error is a temporary lack of space, quota or file descriptors.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || lacks_files(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_up_space_quota_and_files_are_temporary() {
        let fault = |error: Errno| Fault::of(Path::new("a"), error.into());
        for error in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE] {
            assert!(matches!(fault(error), Fault::Temporary { .. }), "{error}");
        }
        for error in [Errno::IO, Errno::ROFS, Errno::NOENT] {
            assert!(matches!(fault(error), Fault::Fatal { .. }), "{error}");
        }
    }
}
