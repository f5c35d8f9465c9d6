//! Verifies JSON Web Tokens with the keys of their issuer. The key file is read again when it
//! changes.

use std::collections::BTreeMap;
use std::time::Duration;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, Validation};
use parking_lot::RwLock;
use quorate_net::platform::is_lack_of_descriptors;
use serde_json::{Map, Value};
use tokio::sync::watch;

use crate::access::files::FileVersion;
use crate::access::jwt_keys::{self, JwtKey, JwtKeysError, KeySet};
use crate::access::tokens::CHECK_INTERVAL;
use crate::host::{JwtClaims, JwtSettings};

/// How far the clocks of the issuer and of this machine may differ.
pub(crate) const TOLERANCE: Duration = Duration::from_secs(60);

/// Whether a bearer token has the form of a JWT. Quorate's own tokens have at most one dot.
pub(crate) fn is_jwt(token: &str) -> bool {
    token.matches('.').count() >= 2
}

/// Why a token is refused.
#[derive(Debug)]
pub(crate) struct JwtRefusal {
    pub(crate) reason: String,
    /// Whether the same token may be accepted later, once its key or its time has come.
    pub(crate) may_pass: bool,
}

impl JwtRefusal {
    pub(crate) fn lasting(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            may_pass: false,
        }
    }

    fn passing(reason: &str) -> Self {
        Self {
            reason: reason.to_owned(),
            may_pass: true,
        }
    }
}

/// Verifies the tokens of one issuer.
#[derive(Debug)]
pub(crate) struct JwtVerifier {
    settings: JwtSettings,
    keys: RwLock<Vec<JwtKey>>,
    reloaded: watch::Sender<()>,
}

impl JwtVerifier {
    /// Reads the key file.
    pub(crate) fn open(settings: JwtSettings) -> Result<Self, JwtKeysError> {
        let keys = jwt_keys::load(&settings.keys_file)?.keys;
        Ok(Self::with_keys(settings, keys))
    }

    pub(super) fn with_keys(settings: JwtSettings, keys: Vec<JwtKey>) -> Self {
        Self {
            settings,
            keys: RwLock::new(keys),
            reloaded: watch::Sender::new(()),
        }
    }

    /// The claims of a token, or why it is refused. `now` is the Unix time.
    pub(crate) fn verify(&self, token: &str, now: Duration) -> Result<JwtClaims, JwtRefusal> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| {
            JwtRefusal::lasting(
                "it is malformed, encrypted or unsigned; it must be signed with RS256 or ES256",
            )
        })?;
        let algorithm = header.alg;
        if !matches!(algorithm, Algorithm::RS256 | Algorithm::ES256) {
            return Err(JwtRefusal::lasting(format!(
                "its algorithm is {algorithm:?}; it must be signed with RS256 or ES256"
            )));
        }
        if header.typ.as_deref().is_some_and(has_other_purpose) {
            return Err(JwtRefusal::lasting(
                "its `typ` is for another purpose; send an access token or an ID token",
            ));
        }

        let mut validation = Validation::new(algorithm);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.audience]);
        validation.validate_exp = true;
        validation.validate_aud = true;
        validation.validate_nbf = true;
        validation.leeway = TOLERANCE.as_secs();

        let keys = self.keys.read();
        let candidates = keys.iter().filter(|key| {
            let ids = key.id.as_ref().zip(header.kid.as_ref());
            key.algorithm == algorithm && ids.is_none_or(|(own, wanted)| own == wanted)
        });
        let mut reason = "gateway.jwt.keys_file has no key with its `kid` and algorithm; download the issuer's keys again";
        let mut is_key_listed = false;
        for key in candidates {
            match jsonwebtoken::decode(token, &key.key, &validation) {
                Ok(verified) => return claims(&verified.claims, key, now),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {
                    reason = "its signature is not that of a key in gateway.jwt.keys_file";
                    is_key_listed |= key.id.is_some() && header.kid.is_some();
                }
                Err(error) => return Err(self.refusal(&error)),
            }
        }

        // An issuer may sign with a new key before the file has it.
        if is_key_listed || !claims_to_be_current(token, now) {
            return Err(JwtRefusal::lasting(reason));
        }
        Err(JwtRefusal::passing(reason))
    }

    /// The library checks claims only after the signature, so strangers do not learn the settings.
    fn refusal(&self, error: &Error) -> JwtRefusal {
        let JwtSettings {
            issuer, audience, ..
        } = &self.settings;
        JwtRefusal::lasting(match error.kind() {
            ErrorKind::ExpiredSignature => "it has expired; get a new one".to_owned(),
            ErrorKind::ImmatureSignature => {
                let reason = "its `nbf` is in the future; check the clocks of issuer and broker";
                return JwtRefusal::passing(reason);
            }
            ErrorKind::InvalidIssuer => {
                format!("its issuer is not `{issuer}` (gateway.jwt.issuer)")
            }
            ErrorKind::InvalidAudience => {
                format!("its audience is not `{audience}` (gateway.jwt.audience)")
            }
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                format!("it has no valid claim `{claim}`")
            }
            _ => "its header, its claims or its signature are malformed".to_owned(),
        })
    }

    /// Whether the key that has verified these claims is still in the file.
    pub(crate) fn has_key_of(&self, claims: &JwtClaims) -> bool {
        let keys = self.keys.read();
        keys.iter().any(|key| key.fingerprint == claims.key)
    }

    /// Changes whenever the keys are replaced.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.reloaded.subscribe()
    }

    /// Reads the file whenever it has changed, and reports whether it was refused. The loaded keys
    /// then stay in use. Never returns.
    pub(crate) async fn keep_loaded(&self, refused: impl Fn(bool)) {
        let path = &self.settings.keys_file;
        let (mut loaded, mut refusal) = (None, None);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            // Taken before the content, so that a change in between is read again.
            let version = FileVersion::at(path).ok();
            if refusal.is_none() && version.is_some() && version == loaded {
                continue;
            }
            match jwt_keys::load(path) {
                Ok(KeySet { keys, skipped }) => {
                    for reason in skipped {
                        tracing::warn!(reason, "ignoring a key for JWTs");
                    }
                    tracing::info!(keys = keys.len(), "loaded the keys for JWTs");
                    *self.keys.write() = keys;
                    self.reloaded.send_replace(());
                    loaded = version;
                    refusal = None;
                }
                Err(error) => {
                    let reason = Some(error.to_string());
                    if refusal != reason {
                        tracing::warn!(%error, "cannot reload the keys for JWTs; keeping the loaded keys");
                    }
                    refusal = reason;
                    if is_lack_of_descriptors(&error) {
                        continue;
                    }
                }
            }
            refused(refusal.is_some());
        }
    }
}

/// Whether a token's type names a kind of JWT other than access and ID tokens (RFC 8725, 3.11).
fn has_other_purpose(media_type: &str) -> bool {
    let media_type = media_type.to_ascii_lowercase();
    let kind = media_type
        .trim_start_matches("application/")
        .strip_suffix("+jwt");
    kind.is_some_and(|kind| !["at", "id_token"].contains(&kind))
}

/// Whether the `exp` of a token has not passed. Nothing is verified, so this admits no caller.
fn claims_to_be_current(token: &str, now: Duration) -> bool {
    let all = jsonwebtoken::dangerous::insecure_decode::<Value>(token);
    let expires = all.ok().and_then(|all| all.claims.get("exp")?.as_f64());
    expires.is_some_and(|expires| expires >= now.saturating_sub(TOLERANCE).as_secs_f64())
}

fn claims(all: &Map<String, Value>, key: &JwtKey, now: Duration) -> Result<JwtClaims, JwtRefusal> {
    let time = |name: &str| {
        let seconds = all.get(name).and_then(Value::as_f64);
        let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        time.ok_or_else(|| JwtRefusal::lasting(format!("it has no valid claim `{name}`")))
    };
    let expires = time("exp")?;
    let issued = all.contains_key("iat").then(|| time("iat")).transpose()?;

    // Such a token would outlast a revocation.
    if issued.is_some_and(|issued| issued > now + TOLERANCE) {
        return Err(JwtRefusal::passing(
            "its `iat` is in the future; check the clocks of issuer and broker",
        ));
    }
    if all.get("cnf").is_some_and(|key| !key.is_null()) {
        return Err(JwtRefusal::lasting(
            "its `cnf` binds it to a key, which the gateway cannot check; ask the issuer for a bearer token",
        ));
    }
    // Such tokens need not have a `typ`.
    if all.get("events").is_some_and(Value::is_object) {
        return Err(JwtRefusal::lasting(
            "its `events` report a logout or another event; send an access token or an ID token",
        ));
    }

    let mut values = BTreeMap::new();
    add_claims("", all, &mut values);
    Ok(JwtClaims {
        values,
        issued,
        // A stream ends at `exp`. One that only the tolerance has admitted ends with the tolerance.
        until: if now < expires {
            expires
        } else {
            expires + TOLERANCE
        },
        key: key.fingerprint,
    })
}

/// Names a nested claim by its path, such as `realm_access.roles`. A claim whose own name has the
/// dot takes precedence. The JSON parser limits the depth.
fn add_claims(
    prefix: &str,
    claims: &Map<String, Value>,
    values: &mut BTreeMap<String, Vec<String>>,
) {
    for (name, value) in claims {
        if let Value::Object(nested) = value {
            add_claims(&format!("{prefix}{name}."), nested, values);
        }
    }
    values.extend(
        claims
            .iter()
            .map(|(name, value)| (format!("{prefix}{name}"), texts(value))),
    );
}

/// The values of a claim that identity rules can compare.
fn texts(claim: &Value) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    match claim {
        Value::Array(values) => values.iter().filter_map(text).collect(),
        value => text(value).into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::AsDer;
    use aws_lc_rs::rsa::{KeyPair, KeySize};
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use jsonwebtoken::{EncodingKey, Header};
    use serde_json::json;

    use super::*;
    use crate::access::tests::new_key;
    use crate::clock::unix_time;

    fn verifier(keys: &[Value]) -> JwtVerifier {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, json!({"keys": keys}).to_string()).unwrap();
        JwtVerifier::open(JwtSettings::new("https://login", "prod", file.path())).unwrap()
    }

    /// Valid claims with some changes; `null` removes a claim.
    fn payload(changes: &Value) -> Value {
        let expires = unix_time().as_secs() + 3_600;
        let mut claims = json!({"iss": "https://login", "aud": "prod", "exp": expires});
        let all = claims.as_object_mut().unwrap();
        all.extend(changes.as_object().unwrap().clone());
        all.retain(|_, value| !value.is_null());
        claims
    }

    fn sign(key: &EncodingKey, id: Option<&str>, changes: &Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = id.map(str::to_owned);
        jsonwebtoken::encode(&header, &payload(changes), key).unwrap()
    }

    fn part(value: &Value) -> String {
        URL_SAFE_NO_PAD.encode(value.to_string())
    }

    #[test]
    fn wrong_claim_is_refused_with_its_name() {
        let (key, entry) = new_key("a");
        let (verifier, now) = (verifier(&[entry]), unix_time());
        let seconds = now.as_secs();
        for (changes, cause) in [
            (json!({"aud": "test"}), "audience is not `prod`"),
            (json!({"aud": []}), "audience is not `prod`"),
            (json!({"aud": null}), "no valid claim `aud`"),
            (json!({"iss": "https://login/"}), "issuer is not"),
            (json!({"iss": null}), "no valid claim `iss`"),
            (json!({"exp": seconds - 61}), "has expired"),
            (json!({"exp": null}), "no valid claim `exp`"),
            (json!({"exp": "never"}), "no valid claim `exp`"),
            (json!({"nbf": seconds + 3_600}), "`nbf` is in the future"),
            (json!({"nbf": "now"}), "no valid claim `nbf`"),
            (json!({"iat": seconds + 61}), "`iat` is in the future"),
            (json!({"cnf": {"jkt": "a"}}), "binds it to a key"),
            (json!({"events": {"logout": {}}}), "report a logout"),
            (json!({"iat": -1}), "no valid claim `iat`"),
        ] {
            let refused = verifier.verify(&sign(&key, Some("a"), &changes), now);
            let reason = refused.unwrap_err().reason;
            assert!(reason.contains(cause), "{changes}: {reason}");
        }
    }

    #[test]
    fn token_needs_the_signature_of_a_listed_key() {
        let ((_, first), (key, second), (foreign, _)) = (new_key("a"), new_key("b"), new_key("c"));
        let (verifier, none) = (verifier(&[first, second.clone()]), json!({}));
        for id in [Some("b"), None] {
            verifier
                .verify(&sign(&key, id, &none), unix_time())
                .unwrap();
        }
        let claims = payload(&none);
        let public_as_secret = EncodingKey::from_secret(second.to_string().as_bytes()).unwrap();
        let symmetric = jsonwebtoken::encode(&Header::default(), &claims, &public_as_secret);
        let unsigned = format!("{}.{}.", part(&json!({"alg": "none"})), part(&claims));
        for (token, cause) in [
            (sign(&foreign, Some("b"), &none), "its signature is not"),
            (sign(&foreign, None, &none), "its signature is not"),
            (sign(&foreign, Some("c"), &none), "no key with its `kid`"),
            (sign(&key, None, &none) + "!", "are malformed"),
            (symmetric.unwrap(), "its algorithm is HS256"),
            (unsigned, "unsigned"),
            ("a.b.c.d.e".to_owned(), "malformed"),
        ] {
            let reason = verifier.verify(&token, unix_time()).unwrap_err().reason;
            assert!(reason.contains(cause), "{token}: {reason}");
        }
    }

    #[test]
    fn refusal_may_pass_only_if_a_new_key_or_time_can_end_it() {
        let (key, entry) = new_key("old");
        let (next, _) = new_key("next");
        let verifier = verifier(&[entry]);
        let now = unix_time();
        let later = now.as_secs() + 600;

        for (signer, id, changes, may_pass) in [
            (&next, Some("next"), json!({}), true),
            (&next, None, json!({}), true),
            (&key, Some("old"), json!({"nbf": later}), true),
            (&key, Some("old"), json!({"iat": later}), true),
            (&next, Some("next"), json!({"exp": 1}), false),
            (&next, Some("old"), json!({}), false),
            (&key, Some("old"), json!({"aud": "test"}), false),
        ] {
            let refused = verifier.verify(&sign(signer, id, &changes), now);
            assert_eq!(refused.unwrap_err().may_pass, may_pass, "{id:?} {changes}");
        }
    }

    #[test]
    fn rsa_token_gives_its_claims_as_texts() {
        let pkcs8 = KeyPair::generate(KeySize::Rsa2048)
            .unwrap()
            .as_der()
            .unwrap();
        // The library reads PKCS#1, which follows the fixed header of PKCS#8.
        let key = EncodingKey::from_rsa_der(&pkcs8.as_ref()[26..]);
        let entry = jsonwebtoken::jwk::Jwk::from_encoding_key(&key, Algorithm::RS256).unwrap();
        let claims = json!({"aud": ["other", "prod"], "verified": true, "iat": 7, "map": {}});
        let token = jsonwebtoken::encode(&Header::new(Algorithm::RS256), &payload(&claims), &key);
        let verified = verifier(&[json!(entry)]).verify(&token.unwrap(), unix_time());
        let claims = verified.unwrap();
        assert_eq!(claims.values("aud"), ["other", "prod"]);
        assert_eq!(claims.values("verified"), ["true"]);
        assert!(claims.values("map").is_empty() && claims.values("absent").is_empty());
        assert_eq!(claims.issued, Some(Duration::from_secs(7)));
    }

    #[test]
    fn only_access_and_id_tokens_are_accepted() {
        let (key, entry) = new_key("a");
        let verifier = verifier(&[entry]);
        for (kind, is_accepted) in [
            (None, true),
            (Some("JWT"), true),
            (Some("application/at+JWT"), true),
            (Some("logout+jwt"), false),
            (Some("Application/DPoP+JWT"), false),
        ] {
            let mut header = Header::new(Algorithm::ES256);
            header.typ = kind.map(str::to_owned);
            let token = jsonwebtoken::encode(&header, &payload(&json!({})), &key).unwrap();
            assert_eq!(
                verifier.verify(&token, unix_time()).is_ok(),
                is_accepted,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn nested_claim_has_the_name_of_its_path() {
        let (key, entry) = new_key("a");
        let nested = json!({"a": {"b": {"c": ["d", "e"]}, "f": "inner"}, "a.f": "outer"});
        let claims = verifier(&[entry])
            .verify(&sign(&key, None, &nested), unix_time())
            .unwrap();
        assert_eq!(claims.values("a.b.c"), ["d", "e"]);
        assert_eq!(claims.values("a.f"), ["outer"]);
    }

    #[test]
    fn tolerance_extends_only_a_token_that_needs_it() {
        let (key, entry) = new_key("a");
        let (verifier, now) = (verifier(&[entry]), unix_time());
        let seconds = now.as_secs();
        for (expires, until) in [(seconds + 9, seconds + 9), (seconds, seconds + 60)] {
            let token = sign(&key, None, &json!({"exp": expires}));
            assert_eq!(verifier.verify(&token, now).unwrap().until.as_secs(), until);
        }
    }
}
