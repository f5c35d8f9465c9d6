//! The credentials of callers (bearer tokens, JWTs, login links and cookies), and the checks of
//! origins and request rates. The host decides what each caller may do.

mod files;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod issue;
mod jwt;
mod jwt_keys;
mod login_cookie;
mod login_links;
mod logouts;
mod origins;
mod rate_limiter;
mod tokens;

pub(crate) use crate::access::jwt::{JwtRefusal, JwtVerifier, TOLERANCE as JWT_TOLERANCE, is_jwt};
pub(crate) use crate::access::login_cookie::LoginCookies;
pub(crate) use crate::access::login_links::LoginLinks;
pub(crate) use crate::access::logouts::Logouts;
pub(crate) use crate::access::origins::{AllowedOrigins, check_origin};
pub(crate) use crate::access::rate_limiter::RateLimiter;
pub(crate) use crate::access::tokens::{Tokens, hash, issue_time};

pub use crate::access::issue::{add_token, make_link, new_token};
pub use crate::access::jwt_keys::{JwtKeysError, check_jwt_keys};
pub use crate::access::tokens::{CHECK_INTERVAL as FILE_CHECK_INTERVAL, TokensError, check_tokens};

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
    use jsonwebtoken::jwk::Jwk;
    use jsonwebtoken::{Algorithm, EncodingKey};
    use serde_json::{Value, json};

    /// A private key for ES256, and its entry in a key set.
    pub(super) fn new_key(id: &str) -> (EncodingKey, Value) {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let key = EncodingKey::from_ec_der(pair.to_pkcs8v1().unwrap().as_ref());
        let mut entry = json!(Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap());
        entry["kid"] = json!(id);
        (key, entry)
    }
}
