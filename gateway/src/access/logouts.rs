//! Logins that a logout has ended before their expiry. Their cookies are refused, including copies.
//!
//! Each is an empty file `logout-UNTIL-HASH` in the directory of login links, with UNTIL as Unix
//! time in seconds. A logout therefore survives a restart, and applies at every gateway that shares
//! the directory.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tokio::sync::watch;

use crate::access::files;

const PREFIX: &str = "logout-";

/// The ended logins.
#[derive(Debug)]
pub(crate) struct Logouts {
    dir: Option<PathBuf>,
    added: watch::Sender<()>,
}

impl Logouts {
    pub(crate) fn new(dir: Option<PathBuf>) -> Self {
        let added = watch::Sender::new(());
        Self { dir, added }
    }

    /// Ends a login durably, and forgets those that have expired. `now` is the Unix time. Blocks on
    /// the disk.
    pub(crate) fn add(&self, login: &str, now: Duration) -> io::Result<()> {
        let unset = || io::Error::other("gateway.login_dir is not set");
        let dir = self.dir.as_deref().ok_or_else(unset)?;
        files::make_private_dir(dir)?;
        files::append_secret(&dir.join(format!("{PREFIX}{login}")), "")?;
        self.added.send_replace(());
        if let Err(error) = remove_expired(dir, now) {
            tracing::warn!(%error, "cannot remove expired logouts from gateway.login_dir");
        }
        File::open(dir)?.sync_all()
    }

    pub(crate) fn contains(&self, login: &str) -> io::Result<bool> {
        let file = self
            .dir
            .as_ref()
            .map(|dir| dir.join(format!("{PREFIX}{login}")));
        file.map_or(Ok(false), |file| file.try_exists())
    }

    /// Changes with each logout at this gateway.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.added.subscribe()
    }
}

fn remove_expired(dir: &Path, now: Duration) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let login = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        let until = login.and_then(|login| login.split_once('-')?.0.parse::<u64>().ok());
        if until.is_some_and(|until| until < now.as_secs()) {
            files::remove(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logout_is_kept_until_its_login_has_expired() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Logouts::new(Some(dir.path().join("links")));
        let at = Duration::from_secs;
        assert!(!open().contains("100-a").unwrap());
        open().add("100-a", at(50)).unwrap();
        open().add("200-b", at(100)).unwrap();
        assert!(open().contains("100-a").unwrap());
        open().add("200-c", at(101)).unwrap();
        assert!(!open().contains("100-a").unwrap() && open().contains("200-b").unwrap());
        assert!(Logouts::new(None).add("200-d", at(101)).is_err());
    }
}
