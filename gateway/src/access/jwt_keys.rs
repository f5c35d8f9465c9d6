//! The public keys of an issuer of JWTs, from a JSON Web Key Set.

use std::path::{Path, PathBuf};

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;

use crate::access::files::read_public;
use crate::access::tokens::{Hash, hash};

/// A token without a key id is tried with each key, so this limits the work for one request.
pub(super) const KEYS_MAX: usize = 64;
/// The sizes of RSA keys that the TLS library verifies with.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// The length of a coordinate on the curve P-256.
const COORDINATE_BYTES: usize = 32;

/// Why a key file cannot be used.
#[derive(Debug, Error)]
#[error("cannot use `gateway.jwt.keys_file` {}: {reason}", path.display())]
pub struct JwtKeysError {
    path: PathBuf,
    #[source]
    reason: Box<dyn std::error::Error + Send + Sync>,
}

/// A key that verifies signatures.
#[derive(Debug)]
pub(super) struct JwtKey {
    pub(super) id: Option<String>,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
    /// Identifies the public key, whatever else the file says about it.
    pub(super) fingerprint: Hash,
}

/// The content of a key file.
#[derive(Debug, Default)]
pub(super) struct KeySet {
    pub(super) keys: Vec<JwtKey>,
    /// What is wrong with each key that cannot be used. Such keys are ignored (RFC 7517, 5), or one
    /// of them would keep withdrawn keys valid.
    pub(super) skipped: Vec<String>,
}

/// Reads a key file.
pub(super) fn load(path: &Path) -> Result<KeySet, JwtKeysError> {
    let text = read_public(path).map_err(Box::from);
    text.and_then(|text| Ok(parse(&text)?)).map_err(|reason| {
        let path = path.to_owned();
        JwtKeysError { path, reason }
    })
}

/// Checks a key file as the start of a gateway does. Returns what is wrong with each ignored key.
///
/// # Errors
/// The file cannot be read, or it has no usable key for RS256 or ES256.
pub fn check_jwt_keys(path: &Path) -> Result<Vec<String>, JwtKeysError> {
    load(path).map(|set| set.skipped)
}

pub(super) fn parse(text: &str) -> Result<KeySet, String> {
    const EXPECTED: &str = "it must have the JSON Web Key Set at the issuer's `jwks_uri`";
    // An error of syntax does not quote the file, which may be a private key by mistake.
    let set: Value = serde_json::from_str(text)
        .map_err(|error| format!("it is not JSON ({error}); {EXPECTED}"))?;
    let listed = set.get("keys").and_then(Value::as_array);
    let listed = listed.ok_or_else(|| format!("it has no list `keys`; {EXPECTED}"))?;
    let mut set = KeySet::default();
    for (number, entry) in (1_usize..).zip(listed) {
        match signing_key(entry) {
            Ok(key) => set.keys.extend(key),
            Err(reason) => set.skipped.push(format!("key {number} {reason}")),
        }
    }
    match set.keys.len() {
        0 => {
            let first = set.skipped.first().map(|reason| format!(": {reason}"));
            Err(format!(
                "it has no key for RS256 or ES256 signatures{}",
                first.unwrap_or_default()
            ))
        }
        1..=KEYS_MAX => Ok(set),
        count => Err(format!(
            "it has {count} keys, and at most {KEYS_MAX} are allowed: remove the old ones"
        )),
    }
}

/// `None` for a key with another purpose or algorithm, which issuers list too.
fn signing_key(entry: &Value) -> Result<Option<JwtKey>, String> {
    if entry.get("d").or_else(|| entry.get("k")).is_some() {
        return Err("is a secret key: the file must have public keys only".to_owned());
    }
    let text = |name| entry.get(name).and_then(Value::as_str);
    let (algorithm, numbers) = match (text("kty"), text("crv"), text("alg")) {
        (Some("RSA"), _, None | Some("RS256")) => (Algorithm::RS256, ["n", "e"]),
        (Some("EC"), Some("P-256"), None | Some("ES256")) => (Algorithm::ES256, ["x", "y"]),
        (Some(_), ..) => return Ok(None),
        (None, ..) => return Err("has no type `kty`".to_owned()),
    };
    let width = if algorithm == Algorithm::ES256 {
        COORDINATE_BYTES
    } else {
        0
    };
    let [Some(first), Some(second)] = numbers.map(|name| canonical(text(name)?, width)) else {
        let [first, second] = numbers;
        return Err(format!("must have `{first}` and `{second}` in base64url"));
    };
    let fingerprint = hash(&format!("{first}.{second}"));
    let mut entry = entry.as_object().cloned().unwrap_or_default();
    entry.extend(
        numbers
            .map(str::to_owned)
            .into_iter()
            .zip([first, second].map(Value::String)),
    );
    let jwk =
        Jwk::deserialize(Value::Object(entry)).map_err(|error| format!("is malformed: {error}"))?;
    let (usage, operations) = (&jwk.common.public_key_use, &jwk.common.key_operations);
    if usage.iter().any(|usage| *usage != PublicKeyUse::Signature)
        || operations
            .iter()
            .any(|all| !all.contains(&KeyOperations::Verify))
    {
        return Ok(None);
    }
    let key = DecodingKey::from_jwk(&jwk).map_err(|error| format!("is malformed: {error}"))?;
    check_numbers(&key)?;
    Ok(Some(JwtKey {
        id: jwk.common.key_id,
        algorithm,
        key,
        fingerprint,
    }))
}

/// A number as RFC 7518 writes it: in base64url without padding, and with leading zeros only up to
/// `width` bytes. Issuers also publish it with a sign byte, with padding, or in ordinary base64.
fn canonical(number: &str, width: usize) -> Option<String> {
    let number = number
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    let bytes = URL_SAFE_NO_PAD.decode(number).ok()?;
    let digits: Vec<_> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
    let zeros = vec![0; width.saturating_sub(digits.len())];
    Some(URL_SAFE_NO_PAD.encode([zeros, digits].concat()))
}

/// A key that fails here would make every signature look wrong.
fn check_numbers(key: &DecodingKey) -> Result<(), String> {
    let parsed = match key.kind() {
        DecodingKeyKind::SecretOrDer(point) => {
            ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)
        }
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            let bits = n.len() * 8;
            if !RSA_BITS.contains(&bits) {
                return Err(format!("has {bits} bits, and RSA keys need 2048 to 8192"));
            }
            RsaPublicKeyComponents { n, e }.to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
        }
    };
    let damaged = |_| "is no valid public key".to_owned();
    parsed.map(drop).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::access::tests::new_key;

    fn count(keys: &[Value]) -> Result<usize, String> {
        parse(&json!({"keys": keys}).to_string()).map(|set| set.keys.len())
    }

    #[test]
    fn keys_for_other_purposes_are_left_out() {
        let (_, good) = new_key("a");
        let mut encrypting = good.clone();
        encrypting["use"] = json!("enc");
        let edwards = json!({"kty": "OKP", "crv": "Ed25519", "x": "AA"});
        let wrapping = json!({"kty": "RSA", "alg": "RSA-OAEP", "n": "AA", "e": "AQAB"});
        let all = [good, encrypting, edwards, wrapping];
        assert_eq!(count(&all), Ok(1));
        assert!(count(&all[1..]).unwrap_err().contains("no key for RS256"));
    }

    #[test]
    fn number_may_have_a_sign_byte_or_padding() {
        let fingerprint = |modulus: String| {
            let set = json!({"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]});
            parse(&set.to_string()).unwrap().keys[0].fingerprint
        };
        let (modulus, standard) = ([0xff; 256], base64::engine::general_purpose::STANDARD);
        let expected = fingerprint(URL_SAFE_NO_PAD.encode(modulus));
        assert_eq!(fingerprint(standard.encode(modulus)), expected);
        assert_eq!(
            fingerprint(standard.encode([&[0], &modulus[..]].concat())),
            expected
        );
        assert_eq!(canonical("AQ", 3).unwrap(), "AAAB");
    }

    #[test]
    fn damaged_key_or_file_is_left_out_with_the_cause() {
        let (_, good) = new_key("a");
        let with = |name: &str, value: Value| {
            let mut entry = good.clone();
            entry[name] = value;
            let set = parse(&json!({"keys": [good, entry]}).to_string()).unwrap();
            assert_eq!(set.keys.len(), 1);
            set.skipped.concat()
        };
        let small = json!({"kty": "RSA", "n": "_".repeat(172), "e": "AQAB"});
        for (error, cause) in [
            (parse("-----BEGIN secret").unwrap_err(), "not JSON"),
            (parse(r#"{"jwks_uri":""}"#).unwrap_err(), "no list `keys`"),
            (with("d", json!("secret")), "key 2 is a secret key"),
            (with("kty", Value::Null), "key 2 has no type"),
            (with("kid", json!(7)), "key 2 is malformed"),
            (with("x", Value::Null), "key 2 must have `x` and `y`"),
            (with("x", json!("a b")), "key 2 must have `x` and `y`"),
            (with("x", good["y"].clone()), "key 2 is no valid public key"),
            (count(&[small]).unwrap_err(), "key 1 has 1032 bits"),
        ] {
            assert!(error.contains(cause), "{error}");
        }
        let many = vec![good; KEYS_MAX + 1];
        assert_eq!(count(&many[1..]), Ok(KEYS_MAX));
        assert!(count(&many).unwrap_err().contains("at most 64"));
    }
}
