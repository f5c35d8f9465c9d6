//! The fuzz targets `tokens` and `cookies`: the parsers of credentials, and of the files that list
//! them.
//!
//! A fuzzer cannot guess a signature, so each target also signs its input.
#![expect(
    clippy::expect_used,
    reason = "a target reports a failure with a panic"
)]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_protocol::internal::{LOGIN_LIFETIME, hex};
use serde_json::json;

use crate::access::jwt::{JwtVerifier, is_jwt};
use crate::access::login_cookie::LoginCookies;
use crate::access::{jwt_keys, tokens};
use crate::clock::unix_time;
use crate::host::{Caller, JwtSettings};

const ISSUER: &str = "https://login";
const AUDIENCE: &str = "prod";
/// Stands for a secret that was written into a token file by mistake.
const SECRET: &str = "s3cr3t";
/// In the input of `cookies`, these stand for the name and the value of a real cookie.
const PLACEHOLDERS: [&str; 2] = ["$NAME", "$VALUE"];

/// The key of an issuer, and a verifier that has its public half.
static ISSUER_KEY: LazyLock<(EcdsaKeyPair, JwtVerifier)> = LazyLock::new(|| {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a new key");
    let (_, point) = pair.public_key().as_ref().split_at(1);
    let (x, y) = point.split_at(point.len() / 2);
    let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
    let set = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "a", "x": x, "y": y}]});
    let keys = jwt_keys::parse(&set.to_string()).expect("a key set").keys;
    let settings = JwtSettings::new(ISSUER, AUDIENCE, Path::new("keys.json"));
    (pair, JwtVerifier::with_keys(settings, keys))
});

fn named(principal: &str) -> Result<Caller, String> {
    let is_known = principal.starts_with("client/");
    let caller = is_known.then(|| Caller::new(principal, None));
    caller.ok_or_else(|| format!("{principal} is no principal"))
}

/// Parses the input as a bearer token, a token file and a key set. Its first line and the rest are
/// also the header and the claims of a JWT that the issuer has signed.
///
/// # Panics
/// The input has found a bug.
pub fn tokens(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    check_token_file(&text);
    if let Ok(set) = jwt_keys::parse(&text) {
        assert!((1..=jwt_keys::KEYS_MAX).contains(&set.keys.len()));
    }
    assert!(tokens::issue_time(&text).is_none() || text.contains('.'));
    let (_, verifier) = &*ISSUER_KEY;
    assert!(verifier.verify(&text, unix_time()).is_err(), "not signed");
    let mut halves = input.splitn(2, |byte| *byte == b'\n');
    if let (Some(header), Some(claims)) = (halves.next(), halves.next()) {
        check_signed_jwt(header, claims);
    }
}

fn check_token_file(text: &str) {
    match tokens::parse(text, Path::new("tokens"), &named) {
        // In a file that is refused later, `hash_in_line` finds the tokens that stay valid.
        Ok(callers) => {
            let listed: BTreeSet<_> = text.lines().filter_map(tokens::hash_in_line).collect();
            assert!(callers.keys().eq(&listed));
        }
        Err(error) => assert!(!error.to_string().contains(SECRET), "{error}"),
    }
}

fn check_signed_jwt(header: &[u8], claims: &[u8]) {
    let (pair, verifier) = &*ISSUER_KEY;
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
    let signed = signed.join(".");
    let signature = pair.sign(&SystemRandom::new(), signed.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(signature.expect("a signature"));
    let token = format!("{signed}.{signature}");
    assert!(is_jwt(&token));
    let now = unix_time();
    if let Ok(claims) = verifier.verify(&token, now) {
        assert!(claims.values("iss").iter().any(|name| name == ISSUER));
        assert!(claims.values("aud").iter().any(|name| name == AUDIENCE));
        // The library compares whole seconds.
        assert!(claims.until.as_secs().saturating_add(1) >= now.as_secs());
        assert!(verifier.has_key_of(&claims));
    }
}

/// Parses the input as `Cookie` headers, one in each line; as the claim of a cookie that this
/// gateway has signed; and as the name in a login.
///
/// # Panics
/// The input has found a bug.
pub fn cookies(input: &[u8]) {
    let gateway = LoginCookies::new(b"private key");
    let text = String::from_utf8_lossy(input);
    check_cookie_headers(&gateway, &text);
    if let Some(caller) = caller_of(&gateway, &gateway.signed(input)) {
        assert!(input.ends_with(caller.principal().as_bytes()));
        assert!(caller.until().is_some() && caller.login().is_some());
    }
    let (principal, now) = (format!("client/{text}"), Duration::from_secs(1_000));
    let is_stored = input.len().is_multiple_of(2);
    let cookie = gateway.cookie(&principal, &text, is_stored, now);
    let caller = caller_of(&gateway, &cookie).expect("a gateway accepts its own cookie");
    assert_eq!(caller.principal(), principal);
    assert_eq!(caller.issued(), Some(now));
    assert_eq!(caller.until(), Some(now + LOGIN_LIFETIME));
    let link = is_stored.then(|| hex(&tokens::hash(&text)));
    assert_eq!(caller.link(), link.as_deref());
}

/// Whatever surrounds a real cookie, the caller is that of the cookie, or there is none.
fn check_cookie_headers(gateway: &LoginCookies, text: &str) {
    let real = gateway.signed(b"5000000000-ab.client/alice");
    let (name, value) = real.split_once('=').expect("a name and a value");
    let [for_name, for_value] = PLACEHOLDERS;
    let sent = text.replace(for_name, name).replace(for_value, value);
    if let Some(caller) = caller_of(gateway, &sent) {
        assert_eq!(Some(caller), caller_of(gateway, &real));
    }
    let other = LoginCookies::new(b"key of another gateway");
    assert_eq!(caller_of(&other, &sent), None);
}

fn caller_of(gateway: &LoginCookies, lines: &str) -> Option<Caller> {
    let mut headers = HeaderMap::new();
    for value in lines.lines().flat_map(HeaderValue::from_str) {
        headers.append(header::COOKIE, value);
    }
    gateway.caller(&headers, &named)
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_corpus_of_tokens_passes() {
        quorate_tests::replay_corpus("tokens", super::tokens);
    }

    #[test]
    fn fuzz_corpus_of_cookies_passes() {
        quorate_tests::replay_corpus("cookies", super::cookies);
    }
}
