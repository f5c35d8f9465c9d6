//! Revocations: the principals whose certificates, HTTP tokens and logins are refused before they
//! expire.

use std::time::Duration;

use crate::auth::identity::Principal;

/// The refusal of a principal's credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revocation {
    /// Role and name, such as `client/billing`.
    pub principal: String,
    /// The serial number of the only refused certificate; empty: all credentials of the principal.
    pub serial: String,
    /// Credentials issued up to this time are refused, in microseconds since the Unix epoch.
    pub issued_until_us: u64,
    /// Whether credentials issued later are refused too.
    pub banned: bool,
}

/// All revocations of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    /// Increases with each change.
    pub version: u64,
    /// Ordered by principal and serial number; each pair once.
    pub list: Vec<Revocation>,
}

/// The credential that a principal has presented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credential<'a> {
    /// The principal that it identifies.
    pub principal: &'a Principal,
    /// When it was issued, in whole seconds since the Unix epoch; `None`: unknown, perhaps long
    /// ago.
    pub issued: Option<Duration>,
    /// The serial number of a certificate; empty for other credentials.
    pub serial: &'a str,
}

/// A credential was revoked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the {what} {reason}")]
pub struct Revoked {
    what: String,
    reason: &'static str,
}

impl Revoked {
    pub(super) fn join_token() -> Self {
        Self {
            what: "join token".to_owned(),
            reason: "was withdrawn: ask an administrator for a new one",
        }
    }
}

impl Revocations {
    /// Checks a credential.
    ///
    /// # Errors
    /// It was revoked.
    pub fn check(&self, credential: Credential<'_>) -> Result<(), Revoked> {
        if self.list.is_empty() {
            return Ok(());
        }
        let principal = credential.principal;
        let name = format!("{}/{}", principal.role(), principal.name());
        let first = self.list.partition_point(|entry| entry.principal < name);
        let mut own = self
            .list
            .iter()
            .skip(first)
            .take_while(|entry| entry.principal == name);
        let Some(found) = own.find(|entry| entry.refuses(credential)) else {
            return Ok(());
        };
        let is_by_time = found.serial.is_empty() && !credential.serial.is_empty();
        let reason = if found.banned && found.serial.is_empty() {
            "is refused, because an administrator has banned it"
        } else if is_by_time {
            // A certificate has no time of issue, so that of another CA is judged by the start of
            // its validity.
            "was revoked: its validity began before `cert revoke`. Get a new one with a join token or from your own CA; \
                 if that CA backdates certificates, wait that long first"
        } else {
            "was revoked: ask an administrator for a new one"
        };
        let what = match credential.serial {
            "" => "login or token",
            _ => "certificate",
        };
        let what = format!("{what} of {name}");
        Err(Revoked { what, reason })
    }
}

impl Revocation {
    /// Whether it is about this serial number, or about all credentials if that is empty. Leading
    /// zeros do not count: DER has `00` before a high first bit, and openssl prints the number
    /// without.
    #[must_use]
    pub fn has_serial(&self, serial: &str) -> bool {
        self.serial.is_empty() == serial.is_empty()
            && self.serial.trim_start_matches('0') == serial.trim_start_matches('0')
    }

    fn refuses(&self, credential: Credential<'_>) -> bool {
        if !self.serial.is_empty() {
            return self.has_serial(credential.serial);
        }
        // Times of issue are whole seconds, so this also refuses what was issued in the same
        // second.
        let until = Duration::from_micros(self.issued_until_us);
        self.banned || credential.issued.is_none_or(|issued| issued <= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::TrustDomain;

    fn revocation(principal: &str, serial: &str, banned: bool) -> Revocation {
        Revocation {
            principal: principal.to_owned(),
            serial: serial.to_owned(),
            issued_until_us: 1_000_500_000,
            banned,
        }
    }

    fn reason(revocations: &Revocations, name: &str, issued: Option<u64>, serial: &str) -> String {
        let domain = TrustDomain::parse("prod").unwrap();
        let principal = Principal::parse(&format!("spiffe://prod/{name}"), &domain).unwrap();
        let checked = revocations.check(Credential {
            principal: &principal,
            issued: issued.map(Duration::from_secs),
            serial,
        });
        checked.map_or_else(|revoked| revoked.to_string(), |()| String::new())
    }

    #[test]
    fn credentials_from_before_the_revocation_are_refused() {
        let revocations = Revocations {
            version: 1,
            list: vec![
                revocation("client/a", "0b", false),
                revocation("client/b", "", false),
                revocation("client/c", "", true),
            ],
        };
        let check = |name, issued, serial| reason(&revocations, name, issued, serial);
        assert!(
            check("client/b", Some(1_000), "01").starts_with("the certificate of client/b was")
        );
        assert!(check("client/b", Some(970), "01").contains("if that CA backdates"));
        assert_eq!(check("client/b", Some(1_001), "01"), "");
        assert!(check("client/b", None, "").starts_with("the login or token of client/b was"));
        assert!(check("client/c", Some(9_999), "01").contains("banned"));
        assert_ne!(check("client/a", Some(9_999), "0b"), "");
        assert_eq!(check("client/a", Some(1), "0c"), "");
        assert_eq!(check("client/aa", Some(1), "0b"), "");
        assert_eq!(check("admin/b", Some(1), "01"), "");
    }

    #[test]
    fn serial_numbers_are_compared_as_numbers() {
        let refuses = |stored, shown| {
            let list = vec![revocation("client/a", stored, false)];
            let revocations = Revocations { version: 1, list };
            !reason(&revocations, "client/a", Some(1), shown).is_empty()
        };
        assert!(refuses("9f31", "009f31") && refuses("009f31", "9f31"));
        assert!(refuses("b", "0b") && refuses("0", "00"));
        assert!(!refuses("9f31", "9f3100") && !refuses("00", ""));
    }
}
