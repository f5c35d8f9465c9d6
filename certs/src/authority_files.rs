//! Copies both CAs to another broker, so that it can issue certificates too.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::authority::{Authority, IssueError, certificate_path, key_path};
use crate::files::{NewFiles, WriteError};
use crate::identity::Role;
use crate::template::AuthorityKind;

/// The files of both CAs, for another broker that issues certificates.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthorityFiles {
    /// Names and contents. Two of them are private keys.
    pub files: Vec<(String, String)>,
}

impl fmt::Debug for AuthorityFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthorityFiles").finish_non_exhaustive()
    }
}

impl AuthorityFiles {
    /// Writes the files into a directory. Existing files are never overwritten.
    ///
    /// # Errors
    /// A file exists, or an I/O error occurred.
    pub fn write(&self, dir: &Path) -> Result<(), WriteError> {
        let mut files = NewFiles::default();
        for (name, content) in &self.files {
            // The names come from another machine.
            let expected = KINDS.iter().any(|kind| {
                let paths = [certificate_path, key_path].map(|path| path(dir, *kind));
                paths.contains(&dir.join(name))
            });
            if !expected {
                // A later version may send more.
                continue;
            }
            if name.ends_with(".key") {
                files.private(&dir.join(name), content);
            } else {
                files.public(&dir.join(name), content);
            }
        }
        files.write()
    }
}

const KINDS: [AuthorityKind; 2] = [AuthorityKind::Peer, AuthorityKind::Client];

impl Authority {
    /// The files of both CAs.
    ///
    /// # Errors
    /// A private key cannot be used.
    pub fn files(&self) -> Result<AuthorityFiles, IssueError> {
        let mut files = Vec::new();
        for kind in KINDS {
            let name = |path: PathBuf| {
                let name = path.file_name().unwrap_or_default();
                name.to_string_lossy().into_owned()
            };
            let dir = Path::new("");
            let key = self.signing_key(kind, Role::Broker)?;
            let certificate = self.certificate(kind).pem.clone();
            files.push((name(certificate_path(dir, kind)), certificate));
            files.push((name(key_path(dir, kind)), key.serialize_pem()));
        }
        Ok(AuthorityFiles { files })
    }
}
