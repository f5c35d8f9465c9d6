//! The section `[gateway.jwt]`: single sign-on at the gateway.

use std::path::Path;

use crate::config::error::ConfigError;
use crate::config::load::Config;

const KEYS: [&str; 3] = [
    "gateway.jwt.issuer",
    "gateway.jwt.audience",
    "gateway.jwt.keys_file",
];

impl Config {
    /// Issuer, audience and key file of `[gateway.jwt]`; `None` if the gateway accepts no JWTs.
    #[must_use]
    pub fn gateway_jwt(&self) -> Option<(&str, &str, &Path)> {
        let [issuer, audience, keys] = KEYS.map(|key| self.settings.optional_text(key));
        Some((issuer?, audience?, Path::new(keys?)))
    }

    /// Why the section, or the rules for its tokens, would have no effect.
    pub(super) fn jwt_conflict(&self) -> Option<ConfigError> {
        let is_set = |key: &&str| self.settings.get(key).is_some();
        let (set, missing): (Vec<_>, Vec<_>) = KEYS.into_iter().partition(is_set);
        // All brokers have the same rules, also those without a gateway.
        if set.is_empty() && self.has_jwt_rules() {
            let reason =
                "an [[identity]] rule with `from = \"jwt:CLAIM\"` needs the section [gateway.jwt]";
            return self.conflict("gateway.listen", reason);
        }
        let reason = if !missing.is_empty() {
            format!("it also needs {}", missing.join(" and "))
        } else if self.gateway.is_none() {
            "it needs a gateway: set gateway.listen".to_owned()
        } else if !self.has_jwt_rules() {
            "it needs an [[identity]] rule such as `from = \"jwt:sub\"`, which gives the principal"
                .to_owned()
        } else {
            return None;
        };
        self.conflict(set.first()?, &reason)
    }
}
