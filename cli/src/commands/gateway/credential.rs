//! The principal and the expiry time of a credential.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_broker::auth::{Principal, Role, TrustDomain};

use crate::process::clock;

/// Reads `ROLE/NAME`, or `NAME` for a client.
pub(super) fn principal(text: &str) -> Result<String, String> {
    let full = match text.contains('/') {
        true => text.to_owned(),
        false => format!("client/{text}"),
    };
    // The syntax is the same in every cluster.
    let cluster = TrustDomain::parse("cluster").map_err(|error| error.to_string())?;
    let parsed = Principal::parse(&format!("spiffe://{cluster}/{full}"), &cluster);
    match parsed.map(|principal| principal.role()) {
        Ok(Role::Client | Role::Admin) => Ok(full),
        _ => Err(
            "expected client/NAME or admin/NAME, with a name of a-z, 0-9, `.`, `_` and `-`"
                .to_owned(),
        ),
    }
}

/// The time at which `ttl` ends, also as time since the Unix epoch.
pub(super) fn expiry(ttl: Duration) -> (SystemTime, Duration) {
    let until = clock::wall() + ttl;
    (until, until.duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_without_role_is_a_client() {
        assert_eq!(principal("till-7"), Ok("client/till-7".to_owned()));
        assert_eq!(principal("admin/root"), Ok("admin/root".to_owned()));
        for text in [
            "",
            "broker/one",
            "gateway/web",
            "client/",
            "Till",
            "a b",
            "client/../x",
        ] {
            assert!(principal(text).is_err(), "{text}");
        }
    }
}
