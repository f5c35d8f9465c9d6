//! One-time links that log a browser in.
//!
//! Each link is a file. Its name is the SHA-256 of the link's token; its text is `PRINCIPAL UNTIL`,
//! with UNTIL in seconds since the Unix epoch. Using a link removes its file. Only one removal
//! succeeds, so a link works once, whichever broker handles it.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_protocol::internal::hex;

use crate::access::files;
use crate::access::tokens::hash;

/// The directory that holds the links.
#[derive(Debug)]
pub(crate) struct LoginLinks {
    dir: Option<PathBuf>,
}

impl LoginLinks {
    pub(crate) const fn new(dir: Option<PathBuf>) -> Self {
        Self { dir }
    }

    /// Redeems the link and returns its principal; `None` if the link is unknown, used or expired.
    /// `now` is the time since the Unix epoch.
    pub(crate) fn redeem(&self, token: &str, now: Duration) -> io::Result<Option<String>> {
        let Some(dir) = &self.dir else {
            return Ok(None);
        };
        let path = dir.join(hex(&hash(token)));
        let text = match files::read_secret(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?.0,
        };
        if !files::remove(&path)? {
            return Ok(None);
        }
        let words = text.trim().split_once(' ');
        let valid = words.and_then(|(principal, until)| {
            let until = Duration::from_secs(until.parse().ok()?);
            (now <= until).then(|| principal.to_owned())
        });
        Ok(valid)
    }
}
