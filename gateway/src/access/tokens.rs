//! Bearer tokens. A file holds their SHA-256, one per line, each with its principal and optionally
//! its expiry as Unix time in seconds.
//!
//! The file is read again when it changes, so tokens can be added and removed without a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest;
use parking_lot::Mutex;
use quorate_net::platform::is_lack_of_descriptors;
use thiserror::Error;
use tokio::sync::watch;

use crate::access::files::{FileVersion, read_secret, read_shared};
use crate::host::{Caller, Host};

/// How often the file is checked for changes.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a token file cannot be used.
#[derive(Debug, Error)]
pub enum TokensError {
    /// The file cannot be read, or other users can access it.
    #[error("cannot use `gateway.tokens_file` {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A line is not `SHA256HEX ROLE/NAME [SECONDS]`.
    #[error("`gateway.tokens_file` {}, line {line}: {reason}", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The line's number, from 1.
        line: usize,
        /// What is wrong.
        reason: String,
    },
}

pub(crate) type Hash = [u8; 32];
type Callers = BTreeMap<Hash, Caller>;

/// The tokens of one file.
#[derive(Debug)]
pub(crate) struct Tokens {
    path: Option<PathBuf>,
    loaded: Mutex<LoadedTokens>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct LoadedTokens {
    callers: Callers,
    version: Option<FileVersion>,
    /// The version at the last search for an unknown token, even if it was unusable.
    searched: Option<FileVersion>,
    /// Why the changed file cannot be used.
    refusal: Option<TokensError>,
}

impl Tokens {
    /// Reads the file. Without a path there are no tokens.
    pub(crate) fn open(path: Option<PathBuf>, host: &dyn Host) -> Result<Self, TokensError> {
        let mut loaded = LoadedTokens::default();
        if let Some(path) = &path {
            (loaded.callers, loaded.version) = load(path, &|name| host.named(name))?;
        }
        Ok(Self {
            path,
            loaded: Mutex::new(loaded),
            changed: watch::Sender::new(()),
        })
    }

    /// The caller that a token belongs to.
    pub(crate) fn caller(&self, token: &str) -> Option<Caller> {
        let caller = self.loaded.lock().callers.get(&hash(token)).cloned();
        caller.map(|caller| caller.issued_at(issue_time(token)))
    }

    /// Whether the file still has the token with this SHA-256, for this caller and for as long.
    pub(crate) fn lists(&self, hash: &str, caller: &Caller) -> bool {
        let loaded = self.loaded.lock();
        let listed = unhex(hash).and_then(|hash| loaded.callers.get(&hash));
        listed.is_some_and(|now| now.principal() == caller.principal() && !caller.outlasts(now))
    }

    /// Changes whenever the tokens do.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Reads the file now if it has changed. Unknown tokens cause this, so it reads each version at
    /// most once.
    pub(crate) fn catch_up(&self, host: &dyn Host) {
        let Some(path) = &self.path else { return };
        let version = FileVersion::at(path).ok();
        let mut loaded = self.loaded.lock();
        if loaded.searched != version {
            loaded.searched = version;
            self.refresh(&mut loaded, path, host);
        }
    }

    fn refresh(&self, loaded: &mut LoadedTokens, path: &Path, host: &dyn Host) {
        let before = (loaded.version, loaded.callers.len());
        loaded.refresh(path, host);
        if before != (loaded.version, loaded.callers.len()) {
            self.changed.send_replace(());
        }
    }

    /// Reads the file whenever it has changed, and reports whether it was refused. Returns only if
    /// no file is configured.
    pub(crate) async fn keep_loaded(&self, host: &dyn Host, refused: watch::Sender<bool>) {
        let Some(path) = &self.path else { return };
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut loaded = self.loaded.lock();
            self.refresh(&mut loaded, path, host);
            let refusal = loaded.refusal.as_ref();
            if !refusal.is_some_and(|error| is_lack_of_descriptors(error)) {
                refused.send_replace(loaded.refusal.is_some());
            }
        }
    }
}

impl LoadedTokens {
    /// Reads the file if it has changed. If it is unusable, perhaps because it is being written,
    /// the loaded tokens stay valid.
    fn refresh(&mut self, path: &Path, host: &dyn Host) {
        if self.refusal.is_none() && FileVersion::at(path).ok() == self.version {
            return;
        }
        match load(path, &|name| host.named(name)) {
            Ok((callers, version)) => {
                tracing::info!(tokens = callers.len(), "reloaded the token file");
                self.callers = callers;
                self.version = version;
                self.refusal = None;
            }
            Err(error) => {
                // A file that other users can access grants nothing, but a token that was removed
                // from it is revoked.
                if let Some(text) = read_shared(path) {
                    let listed: BTreeSet<_> = text.lines().filter_map(hash_in_line).collect();
                    self.callers.retain(|hash, _| listed.contains(hash));
                }
                if self.refusal.as_ref().map(ToString::to_string) != Some(error.to_string()) {
                    tracing::warn!(%error, "cannot reload the token file; added tokens are not accepted");
                }
                self.refusal = Some(error);
            }
        }
    }
}

pub(super) fn hash_in_line(line: &str) -> Option<Hash> {
    unhex(line.split_whitespace().next()?)
}

/// Checks a token file. `named` returns the caller with a name such as `client/alice`.
///
/// # Errors
/// The file cannot be read, or a line is wrong.
pub fn check_tokens(path: &Path, named: &NamedCaller<'_>) -> Result<(), TokensError> {
    load(path, named).map(drop)
}

/// The caller with a name such as `client/alice`, or why there is none.
pub(super) type NamedCaller<'a> = dyn Fn(&str) -> Result<Caller, String> + 'a;

fn load(
    path: &Path,
    named: &NamedCaller<'_>,
) -> Result<(Callers, Option<FileVersion>), TokensError> {
    let (text, version) = read_secret(path).map_err(|source| TokensError::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    Ok((parse(&text, path, named)?, Some(version)))
}

/// The tokens in the text of a file. `path` is for errors.
pub(super) fn parse(
    text: &str,
    path: &Path,
    named: &NamedCaller<'_>,
) -> Result<Callers, TokensError> {
    let mut callers = Callers::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (hash, caller) = entry(line, named).map_err(|reason| TokensError::Line {
            path: path.to_owned(),
            line: at + 1,
            reason,
        })?;
        callers.insert(hash, caller);
    }
    Ok(callers)
}

fn entry(line: &str, named: &NamedCaller<'_>) -> Result<(Hash, Caller), String> {
    let mut words = line.split_whitespace();
    let (Some(hash), Some(principal)) = (words.next(), words.next()) else {
        return Err("a line must hold the SHA-256 of a token and a principal".to_owned());
    };
    let hash = unhex(hash).ok_or("the SHA-256 of a token must have 64 hexadecimal digits")?;
    let until = match (words.next(), words.next()) {
        (until, None) => until.map(str::parse).transpose(),
        _ => return Err("a line must not have more than three words".to_owned()),
    };
    let until = until.map_err(
        |_| "the third word must be the expiry time of the token in seconds since the Unix epoch",
    )?;
    // The error does not show the second word, which may be the token itself by mistake.
    let caller = named(principal)
        .map_err(|_| "the second word must be the token's principal: client/NAME or admin/NAME")?;
    let until = until.map(Duration::from_secs);
    Ok((hash, Caller::new(caller.principal(), until)))
}

fn unhex(text: &str) -> Option<Hash> {
    let mut hash = Hash::default();
    if text.len() != hash.len() * 2 {
        return None;
    }
    for (at, byte) in hash.iter_mut().enumerate() {
        let digits = text.get(at * 2..at * 2 + 2)?;
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        *byte = u8::from_str_radix(digits, 16).ok()?;
    }
    Some(hash)
}

/// When a token or link of a file was issued, since the Unix epoch. It begins with the seconds, in
/// hexadecimal, and a dot; tokens of version 0.1 and links before 0.5 do not.
pub(crate) fn issue_time(token: &str) -> Option<Duration> {
    let (seconds, _) = token.split_once('.')?;
    u64::from_str_radix(seconds, 16)
        .ok()
        .map(Duration::from_secs)
}

/// The SHA-256 of a token.
pub(crate) fn hash(token: &str) -> Hash {
    let mut hash = Hash::default();
    let digest = digest::digest(&digest::SHA256, token.as_bytes());
    for (to, from) in hash.iter_mut().zip(digest.as_ref()) {
        *to = *from;
    }
    hash
}
