//! Login cookies of browsers: a principal and an expiry time, signed by this gateway.
//!
//! Browsers do not separate cookies by port, so the name of the cookie depends on the signing key:
//! a login at one gateway does not replace that at another one on the same host.
//!
//! The signing key is derived from the gateway's private key, so a login survives a restart and
//! ends when that key is replaced.

use std::time::Duration;

use aws_lc_rs::hmac;
use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_protocol::internal::{LOGIN_LIFETIME, hex};

use crate::access::tokens::{NamedCaller, hash};
use crate::host::Caller;

/// The cookie's name without the part that depends on the key. With the prefix
/// `__Host-` browsers send the cookie over HTTPS only, and only to this host.
const COOKIE: &str = "__Host-quorate";
/// Follows the link of a login that is valid only while the host stores it.
const STORED: &str = "-stored";
const PURPOSE: &[u8] = b"quorate gateway session 1";
const NAME_PURPOSE: &[u8] = b"cookie name";
/// How many bytes of a hash distinguish the cookies of different gateways.
const NAME_BYTES: usize = 4;

/// Signs and verifies login cookies.
#[derive(Debug)]
pub(crate) struct LoginCookies {
    key: hmac::Key,
    name: String,
}

impl LoginCookies {
    /// `secret` is the gateway's private key.
    pub(crate) fn new(secret: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), PURPOSE);
        let key = hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref());
        let tag = hmac::sign(&key, NAME_PURPOSE);
        let tag = hex(tag.as_ref().iter().take(NAME_BYTES));
        Self {
            key,
            name: format!("{COOKIE}-{tag}"),
        }
    }

    /// The value of `Set-Cookie` that logs a browser in. `now` is the Unix time. `link` is the
    /// token of the link that was redeemed: it distinguishes logins within the same second.
    /// `is_stored`: the host has redeemed it.
    pub(crate) fn cookie(
        &self,
        principal: &str,
        link: &str,
        is_stored: bool,
        now: Duration,
    ) -> String {
        let until = (now + LOGIN_LIFETIME).as_secs();
        let link = hex(&hash(link));
        let stored = if is_stored { STORED } else { "" };
        let cookie = self.signed(format!("{until}-{link}{stored}.{principal}").as_bytes());
        let age = LOGIN_LIFETIME.as_secs();
        format!("{cookie}; Path=/; Max-Age={age}; Secure; HttpOnly; SameSite=Strict")
    }

    /// The name and the value of the cookie with this claim.
    pub(super) fn signed(&self, claim: &[u8]) -> String {
        let signature = URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, claim));
        let claim = URL_SAFE_NO_PAD.encode(claim);
        format!("{}={claim}.{signature}", self.name)
    }

    /// The value of `Set-Cookie` that makes a browser forget its login.
    pub(crate) fn removal(&self) -> String {
        format!(
            "{}=; Path=/; Max-Age=0; Secure; HttpOnly; SameSite=Strict",
            self.name
        )
    }

    /// The caller that the cookie names; `None` if there is no cookie or this gateway did not sign
    /// it.
    pub(crate) fn caller(&self, headers: &HeaderMap, named: &NamedCaller<'_>) -> Option<Caller> {
        self.verify(cookie(headers, &self.name)?, named)
    }

    fn verify(&self, value: &str, named: &NamedCaller<'_>) -> Option<Caller> {
        let (claim, signature) = value.split_once('.')?;
        let claim = URL_SAFE_NO_PAD.decode(claim).ok()?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        hmac::verify(&self.key, &claim, &signature).ok()?;
        let claim = String::from_utf8(claim).ok()?;
        let (until, principal) = claim.split_once('.')?;
        let (until, link) = until.split_once('-')?;
        let login = format!("{until}-{}", hex(&hash(&claim)));
        let until = Duration::from_secs(until.parse().ok()?);
        let caller = named(principal).ok()?;
        let issued = until.checked_sub(LOGIN_LIFETIME);
        Some(
            Caller::new(caller.principal(), Some(until))
                .issued_at(issued)
                .with_login(&login, link.strip_suffix(STORED)),
        )
    }
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers.get_all(header::COOKIE).iter();
    let mut cookies = cookies
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split(';'))
        .filter_map(|cookie| cookie.trim().split_once('='));
    cookies.find_map(|(found, value)| (found == name).then_some(value))
}
