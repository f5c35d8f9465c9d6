//! Creates credentials for callers: bearer tokens, and links that log a browser in.
//!
//! Files hold only the SHA-256 of a secret; the secret itself is returned to the caller once.

use std::io;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::rand;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_protocol::internal::hex;

use crate::access::files;
use crate::access::tokens::hash;
use crate::clock::unix_time;

/// Creates a token for a principal such as `client/alice` and appends it to a token file. Every
/// gateway that uses the file accepts the token within a second. `until` is the time since the Unix
/// epoch at which the token expires; `None`: it is valid until its line is removed.
///
/// # Errors
/// The file cannot be written, or other users can access it.
pub fn add_token(file: &Path, principal: &str, until: Option<Duration>) -> io::Result<String> {
    let token = dated_secret()?;
    let until = until.map_or_else(String::new, |until| format!(" {}", until.as_secs()));
    let line = format!("{} {principal}{until}\n", hex(&hash(&token)));
    files::append_secret(file, &line)?;
    Ok(token)
}

/// Creates the token of a one-time link that logs a browser in as a principal such as `admin/root`.
/// `until` is the time since the Unix epoch at which the link expires. The link is
/// `https://GATEWAY/login?token=TOKEN`.
///
/// # Errors
/// The directory of links cannot be created or written.
pub fn make_link(dir: &Path, principal: &str, until: Duration) -> io::Result<String> {
    let token = dated_secret()?;
    files::make_private_dir(dir)?;
    let text = format!("{principal} {}\n", until.as_secs());
    files::append_secret(&dir.join(hex(&hash(&token))), &text)?;
    Ok(token)
}

/// Creates the secret of a token or a login link that the [host](crate::Host::stored_token) stores.
/// Returns the secret, and its SHA-256 in hexadecimal digits.
///
/// # Errors
/// The operating system returns no random bytes.
pub fn new_token() -> io::Result<(String, String)> {
    // The prefix keeps a secret from looking like an option of a command.
    let token = format!("qrt_{}", secret()?);
    let hash = hex(&hash(&token));
    Ok((token, hash))
}

/// A secret with its time of issue, so that a revocation refuses only the earlier ones.
fn dated_secret() -> io::Result<String> {
    Ok(format!("{:x}.{}", unix_time().as_secs(), secret()?))
}

/// 256 random bits in base64.
fn secret() -> io::Result<String> {
    let mut bytes = [0; 32];
    rand::fill(&mut bytes)
        .map_err(|_| io::Error::other("the operating system returned no random bytes"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}
