//! Maps the names in a certificate or a token to a principal, for QUIC clients, callers of the
//! gateway and other brokers.
//!
//! Invariant: the first rule that applies to a name decides. If its result is invalid or
//! ambiguous, no later rule is tried.

use std::fmt;
use std::time::Duration;

use crate::audit::CredentialOrigin;
use crate::auth::certificate::Certificate;
use crate::auth::escaped_name::escaped;
use crate::auth::identity::{IdentityError, Principal, TrustDomain, stable_hash};
use crate::auth::known_cas::KnownCas;
use crate::config::{IdentityRule, NameMapping, NameSource};

/// Names that an error lists, and the characters of each, so that it fits the reason of a close.
const SHOWN_NAMES_MAX: usize = 4;
const SHOWN_CHARACTERS_MAX: usize = 80;
/// The claims whose text is a list of words (RFC 8693, 4.2).
const WORD_LISTS: [&str; 2] = ["scope", "scp"];

/// The CAs in the `ca_file` of a rule.
pub(crate) trait RuleAuthority: fmt::Debug + Send + Sync {
    /// Verifies a chain of DER certificates, the holder's first. The error is the cause.
    fn verify(&self, chain: &[&[u8]]) -> Result<(), String>;

    /// The last Unix time at which a chain verifies, if it does so now.
    fn trusted_until(&self, _chain: &[&[u8]]) -> Duration {
        Duration::MAX
    }

    /// The certificates of the CAs, in an order that does not depend on the file.
    fn content(&self) -> &[u8];
}

/// A rule, with the CAs of its `ca_file` if it has one.
#[derive(Debug)]
pub(crate) struct LoadedRule {
    pub(crate) rule: IdentityRule,
    pub(crate) authority: Option<Box<dyn RuleAuthority>>,
    /// The CAs with name constraints in its `ca_file` and its `trusted_files`, in DER. A holder
    /// need not present them.
    pub(crate) constrained: Vec<Vec<u8>>,
}

impl LoadedRule {
    /// Why the certificate may not carry the name that this rule has matched.
    fn objection(&self, name: &str, certificate: &Certificate, chain: &[&[u8]]) -> Option<String> {
        match self.rule.from {
            NameSource::Uri if name.starts_with("spiffe://") => {
                certificate.svid_problem().map(str::to_owned)
            }
            // The TLS library applies name constraints only to alternative names.
            NameSource::CommonName if is_like_host(name) => {
                let trusted = KnownCas::parse(self.constrained.iter().map(Vec::as_slice));
                let ca = trusted.forbidding(name, &KnownCas::parse(chain.iter().copied()))?;
                Some(format!(
                    "a name constraint of the CA {} does not permit it",
                    shortened(&ca)
                ))
            }
            _ => None,
        }
    }
}

/// Whether a common name ends in a domain, and is no e-mail address.
fn is_like_host(name: &str) -> bool {
    let last_label = name.rsplit_once('.').map(|(_, label)| label);
    last_label.is_some_and(|label| !label.contains(' ')) && !name.contains('@')
}

/// The `[[identity]]` rules of a broker. Without any, a certificate must name its principal itself.
#[derive(Debug)]
pub struct IdentityRules {
    cluster: TrustDomain,
    rules: Vec<LoadedRule>,
    hash: u64,
}

/// A principal, and how it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identified {
    /// The principal.
    pub principal: Principal,
    /// The number of the rule, from 1; `None` if the broker has no rules.
    pub rule: Option<usize>,
    /// The name in the certificate or the token.
    pub name: String,
}

impl Identified {
    /// What the audit log says about this certificate; `None` if the broker has no rules.
    #[must_use]
    pub fn origin(&self, certificate: &Certificate) -> Option<CredentialOrigin> {
        let origin =
            |_| CredentialOrigin::new(&self.name, certificate.issuer(), certificate.serial());
        self.rule.map(origin)
    }
}

impl From<TrustDomain> for IdentityRules {
    /// Those of a broker without `[[identity]]` rules.
    fn from(cluster: TrustDomain) -> Self {
        Self::new(cluster, Vec::new())
    }
}

impl IdentityRules {
    pub(crate) fn new(cluster: TrustDomain, rules: Vec<LoadedRule>) -> Self {
        let of_rule = |loaded: &LoadedRule| {
            let authority = loaded.authority.as_ref();
            let content = authority.map(|found| found.content()).unwrap_or_default();
            let definition = loaded.rule.definition();
            stable_hash(definition.bytes().chain(content.iter().copied())).to_le_bytes()
        };
        let hash = if rules.is_empty() {
            0
        } else {
            stable_hash(rules.iter().flat_map(of_rule))
        };
        Self {
            cluster,
            rules,
            hash,
        }
    }

    /// A hash of the rules and their CAs, without the paths of files; 0 if there are no rules.
    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) const fn cluster(&self) -> &TrustDomain {
        &self.cluster
    }

    /// The rules as the configuration states them.
    pub(crate) fn configured(&self) -> Vec<IdentityRule> {
        let rules = self.rules.iter();
        rules.map(|loaded| loaded.rule.clone()).collect()
    }

    /// The rules that give more than their author may think: each problem, and the next step.
    pub(crate) fn warnings(&self) -> Vec<(String, String)> {
        let mut warnings = Vec::new();
        for LoadedRule {
            rule, authority, ..
        } in &self.rules
        {
            let place = format!("[[identity]] ({})", rule.source);
            if let NameMapping::Pattern { pattern, principal } = &rule.mapping
                && let Some((first, second)) = principal.ambiguous_pair(pattern)
            {
                warnings.push((
                    format!("{place} can give two names one principal, because `{principal}` does not show where {{{first}}} ends and {{{second}}} begins"),
                    "separate them with `/`, and change the access rules to match".to_owned(),
                ));
            }
            let cas = authority
                .as_ref()
                .map(|found| KnownCas::parse_all(found.content()));
            if let Some((above, below)) = cas.and_then(|cas| cas.nested_pair()) {
                warnings.push((
                    format!("{place} accepts every CA below `{above}`, not only `{below}`, because its ca_file has both"),
                    "keep only the CAs that may issue these certificates in that file".to_owned(),
                ));
            }
        }
        warnings
    }

    /// The principal of a certificate. `chain` is what its holder has presented, as DER, beginning
    /// with that certificate. The caller verifies it against the CAs of the port.
    ///
    /// # Errors
    /// No rule applies, or the first one gives an invalid principal or several.
    pub fn of_certificate(
        &self,
        certificate: &Certificate,
        chain: &[impl AsRef<[u8]>],
    ) -> Result<Identified, IdentityError> {
        if self.rules.is_empty() {
            let principal = Principal::from_certificate(certificate, &self.cluster)?;
            return Ok(Identified {
                name: principal.to_string(),
                principal,
                rule: None,
            });
        }
        let chain: Vec<&[u8]> = chain.iter().map(AsRef::as_ref).collect();
        let names = |from: &NameSource| match from {
            NameSource::Uri | NameSource::Quorate => certificate.uri_names().to_vec(),
            NameSource::Dns => certificate.dns_names().to_vec(),
            NameSource::CommonName => certificate.common_names().to_vec(),
            NameSource::Email => certificate.email_addresses().to_vec(),
            NameSource::Claim(_) => Vec::new(),
        };
        let check = |loaded: &LoadedRule| {
            let verified = loaded.authority.as_ref().map(|found| found.verify(&chain));
            let verified = verified.unwrap_or(Ok(()));
            verified.map_err(|cause| {
                format!(
                    "the chain from {} does not verify against its ca_file: {cause}",
                    shortened(certificate.issuer())
                )
            })
        };
        let sources = [
            NameSource::Uri,
            NameSource::CommonName,
            NameSource::Dns,
            NameSource::Email,
        ];
        let found = self.map(&names, &check, &sources)?;
        let mut rules = (1..).zip(&self.rules);
        let Some((rule, loaded)) = rules.find(|(rule, _)| Some(*rule) == found.rule) else {
            unreachable!("a rule has given the principal");
        };
        match loaded.objection(&found.name, certificate, &chain) {
            Some(cause) => Err(IdentityError::Rule {
                rule,
                name: shortened(&found.name),
                cause,
            }),
            None => Ok(found),
        }
    }

    /// The last Unix time at which the `ca_file` of the rule that has identified a chain accepts
    /// it.
    pub(crate) fn trusted_until(&self, found: &Identified, chain: &[&[u8]]) -> Duration {
        let rule = found.rule.and_then(|number| self.rules.get(number - 1));
        let authority = rule.and_then(|loaded| loaded.authority.as_ref());
        authority.map_or(Duration::MAX, |cas| cas.trusted_until(chain))
    }

    /// Like [`Self::of_certificate`], for the text of a certificate file.
    ///
    /// # Errors
    /// Why the file names no principal.
    pub fn of_pem(&self, pem: &[u8]) -> Result<Identified, String> {
        let chain = quorate_pem::certificates(pem).map_err(|error| error.to_string())?;
        let leaf = chain.first().ok_or("the file is empty")?;
        let certificate = Certificate::parse(leaf).map_err(|error| error.to_string())?;
        let mapped = self.of_certificate(&certificate, &chain);
        mapped.map_err(|error| error.to_string())
    }

    /// The principal of a verified token. `claim` returns the values of one of its claims.
    ///
    /// # Errors
    /// No rule applies, or the first one gives an invalid principal or several.
    pub fn of_claims(
        &self,
        claim: &dyn Fn(&str) -> Vec<String>,
    ) -> Result<Identified, IdentityError> {
        let names = |from: &NameSource| match from {
            NameSource::Claim(name) => claim(name),
            _ => Vec::new(),
        };
        let has = |name: &str, value: &str| {
            let has_word = |text: &str| {
                WORD_LISTS.contains(&name) && text.split(' ').any(|word| word == value)
            };
            claim(name)
                .iter()
                .any(|text| text == value || has_word(text))
        };
        let check = |loaded: &LoadedRule| {
            let mut required = loaded.rule.require.iter();
            match required.find(|(name, value)| !has(name, value)) {
                Some((name, _)) if claim(name).is_empty() => Err(format!(
                    "the token has no value in the claim {name}, which it requires"
                )),
                Some((name, _)) => {
                    Err(format!("the claim {name} lacks the value that it requires"))
                }
                None => Ok(()),
            }
        };
        let mut sources = Vec::new();
        for loaded in &self.rules {
            if !sources.contains(&loaded.rule.from) {
                sources.push(loaded.rule.from.clone());
            }
        }
        self.map(&names, &check, &sources)
    }

    /// `check` says whether a rule applies to the holder. An error lists the names in `shown`.
    fn map(
        &self,
        names: &dyn Fn(&NameSource) -> Vec<String>,
        check: &dyn Fn(&LoadedRule) -> Result<(), String>,
        shown: &[NameSource],
    ) -> Result<Identified, IdentityError> {
        let mut passed_over = None;
        for (rule, loaded) in (1..).zip(&self.rules) {
            let names = names(&loaded.rule.from).into_iter();
            let found = names.filter_map(|name| Some((self.apply(&loaded.rule, &name)?, name)));
            let found: Vec<_> = found.collect();
            let Some((principal, name)) = found.first() else {
                continue;
            };
            let name = name.clone();
            if let Err(cause) = check(loaded) {
                passed_over.get_or_insert((rule, name, cause));
                continue;
            }
            let refused = |cause: String| IdentityError::Rule {
                rule,
                name: shortened(&name),
                cause,
            };
            if let Some((other, _)) = found.iter().find(|(other, _)| other != principal) {
                let (first, other) = (shortened(principal), shortened(other));
                return Err(refused(format!(
                    "it gives two principals, {first} and {other}"
                )));
            }
            let principal = Principal::named(principal, &self.cluster).map_err(|error| {
                let reason = match error {
                    IdentityError::Form { reason, .. } => reason.to_owned(),
                    other => other.to_string(),
                };
                refused(format!(
                    "{} is no principal: {reason}",
                    shortened(principal)
                ))
            })?;
            return Ok(Identified {
                principal,
                rule: Some(rule),
                name,
            });
        }
        Err(match passed_over {
            Some((rule, name, cause)) => IdentityError::Rule {
                rule,
                name: shortened(&name),
                cause,
            },
            None => IdentityError::NoRule {
                names: listed(names, shown),
            },
        })
    }

    /// `ROLE/NAME`, if the name matches the rule. It may not be a valid principal.
    fn apply(&self, rule: &IdentityRule, name: &str) -> Option<String> {
        match &rule.mapping {
            NameMapping::Roles(roles) => {
                let principal = Principal::parse(name, &self.cluster).ok()?;
                let is_listed = roles.contains(&principal.role().as_str());
                is_listed.then(|| principal.short_name())
            }
            NameMapping::Pattern { pattern, principal } => {
                let name = rule.from.normalized(name);
                match principal.fill(&pattern.captures(&name)?) {
                    // The name of a broker is that in its configuration, which is never escaped.
                    Ok(principal) if principal.starts_with("broker/") => Some(principal),
                    Ok(principal) => Some(escaped(&principal).unwrap_or(principal)),
                    Err(name) => unreachable!("the pattern of a checked rule has {name}"),
                }
            }
        }
    }
}

/// The first names of a holder, each with its source.
fn listed(names: &dyn Fn(&NameSource) -> Vec<String>, sources: &[NameSource]) -> String {
    let mut all = sources.iter().flat_map(|from| {
        let names = names(from).into_iter();
        names.map(move |name| format!("{from} {}", shortened(&name)))
    });
    let mut shown: Vec<_> = all.by_ref().take(SHOWN_NAMES_MAX).collect();
    match all.count() {
        0 if shown.is_empty() => shown.push("none".to_owned()),
        0 => {}
        more => shown.push(format!("and {more} more")),
    }
    shown.join(", ")
}

/// A name from the other side, quoted and without control characters.
fn shortened(name: &str) -> String {
    let name: String = name.chars().take(SHOWN_CHARACTERS_MAX).collect();
    format!("{name:?}")
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    use super::*;
    use crate::config::Config;

    const RULES: &str = "identity = [
        { from = 'uri', match = 'spiffe://example.org/ns/{team}/sa/{app}', principal = 'client/{team}/{app}' },
        { from = 'cn', match = '{name}.ops.example.org', principal = 'admin/{name}', ca_file = 'ops' },
        { from = 'dns', match = '{app}.Apps.example.org', principal = 'client/{app}' },
        { from = 'email', match = '{name}@example.org', principal = 'client/{name}' },
        { from = 'quorate', ca_file = 'ops' },
        { from = 'quorate', roles = ['client'] },
        { from = 'jwt:sub', match = '{name}', principal = 'admin/{name}', require = { groups = 'platform' } },
        { from = 'jwt:email', match = '{name}@example.org', principal = 'client/{name}' },
    ]";

    /// Accepts the chains that end with the name of the file.
    #[derive(Debug)]
    struct NamedAuthority(Vec<u8>);

    impl RuleAuthority for NamedAuthority {
        fn verify(&self, chain: &[&[u8]]) -> Result<(), String> {
            let is_issuer = chain.last() == Some(&self.0.as_slice());
            is_issuer.then_some(()).ok_or_else(|| "unknown".to_owned())
        }

        fn content(&self) -> &[u8] {
            &self.0
        }
    }

    fn configured(rules: &str) -> Vec<IdentityRule> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let required = "
            node = { id = 1, cluster = 'prod' }
            listeners = { client = '127.0.0.1:0', peer = '127.0.0.1:0' }
            tls = { peer_ca_file = 'a', client_ca_file = 'b', cert_file = 'c', key_file = 'd' }
        ";
        std::fs::write(&file, format!("{rules}{required}")).unwrap();
        Config::load(Some(file.path()), [], &[]).unwrap().identity
    }

    fn rules(text: &str) -> IdentityRules {
        let load = |rule: IdentityRule| LoadedRule {
            authority: rule.ca_file.as_ref().map(|path| {
                let name = path.file_name().unwrap().as_encoded_bytes().to_vec();
                Box::new(NamedAuthority(name)) as Box<dyn RuleAuthority>
            }),
            rule,
            constrained: Vec::new(),
        };
        let loaded = configured(text).into_iter().map(load).collect();
        IdentityRules::new(TrustDomain::parse("prod").unwrap(), loaded)
    }

    fn outcome(mapped: Result<Identified, IdentityError>) -> String {
        match mapped {
            Ok(found) => format!("{:?} {}", found.rule, found.principal.short_name()),
            Err(error) => error.to_string(),
        }
    }

    /// The outcome for a certificate with names such as `dns=a.example.org`.
    fn map(rules: &IdentityRules, issuer: &str, names: &str) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, name) in names.split(' ').filter_map(|name| name.split_once('=')) {
            let alternative = name.try_into().unwrap();
            match kind {
                "signs" => params.key_usages.push(rcgen::KeyUsagePurpose::KeyCertSign),
                "cn" => params.distinguished_name.push(DnType::CommonName, name),
                "uri" => params.subject_alt_names.push(SanType::URI(alternative)),
                "dns" => params.subject_alt_names.push(SanType::DnsName(alternative)),
                _ => params
                    .subject_alt_names
                    .push(SanType::Rfc822Name(alternative)),
            }
        }
        let signed = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        let certificate = Certificate::parse(signed.der()).unwrap();
        outcome(rules.of_certificate(&certificate, &[issuer]))
    }

    #[test]
    fn first_rule_that_applies_gives_the_principal() {
        let rules = rules(RULES);
        for (issuer, names, expected) in [
            (
                "apps",
                "uri=spiffe://example.org/ns/t/sa/a",
                "Some(1) client/t/a",
            ),
            (
                "ops",
                "dns=b.apps.example.org cn=a.ops.example.org",
                "Some(2) admin/a",
            ),
            (
                "apps",
                "dns=b.apps.example.org cn=a.ops.example.org",
                "Some(3) client/b",
            ),
            (
                "apps",
                "dns=B.APPS.example.org dns=b.apps.example.org",
                "Some(3) client/b",
            ),
            (
                "apps",
                "uri=spiffe://example.org/ns/t/sa/Web",
                "Some(1) client/t/_/_web",
            ),
            ("ops", "cn=A.ops.example.org", "Some(2) admin/_/_a"),
            (
                "apps",
                "email=o'neil+x@example.org",
                "Some(4) client/o_/_27neil_2bx",
            ),
            ("apps", "email=a.b@EXAMPLE.org", "Some(4) client/a.b"),
            ("ops", "uri=spiffe://prod/broker/a", "Some(5) broker/a"),
            ("apps", "uri=spiffe://prod/client/a", "Some(6) client/a"),
        ] {
            assert_eq!(map(&rules, issuer, names), expected, "{names}");
        }
    }

    #[test]
    fn refusal_of_a_certificate_names_the_cause() {
        let rules = rules(RULES);
        let many = "dns=a dns=b dns=c dns=d dns=e";
        for (issuer, names, cause) in [
            (
                "ops",
                "cn=a.ops.example.org.other.example",
                "names: cn \"a.ops.example.org.other.example\"",
            ),
            ("ops", "dns=a.ops.example.org", "no [[identity]] rule"),
            ("ops", "uri=spiffe://test/client/a", "no [[identity]] rule"),
            ("ops", "", "names: none"),
            ("ops", many, "dns \"d\", and 1 more"),
            (
                "apps",
                "cn=a.ops.example.org",
                "rule 2 matches \"a.ops.example.org\", but the chain",
            ),
            ("apps", "uri=spiffe://prod/admin/a", "rule 5 matches"),
            (
                "apps",
                "dns=a.apps.example.org dns=b.apps.example.org",
                "two principals",
            ),
            (
                "ops",
                "email=a..b@example.org",
                "\"client/a..b\" is no principal",
            ),
            (
                "apps",
                "uri=a:b uri=spiffe://example.org/ns/t/sa/a",
                "no other URI",
            ),
            (
                "apps",
                "signs= uri=spiffe://example.org/ns/t/sa/a",
                "keyCertSign",
            ),
            (
                "apps",
                "uri=spiffe://example.org/ns/../sa/a",
                "is no principal",
            ),
        ] {
            let error = map(&rules, issuer, names);
            assert!(error.contains(cause), "{names}: {error}");
        }
    }

    #[test]
    fn quorate_name_needs_a_rule_once_there_is_any() {
        let own = "uri=spiffe://prod/client/a";
        assert_eq!(map(&rules(""), "apps", own), "None client/a");
        let other = rules("identity = [{ from = 'cn', match = 'a', principal = 'client/a' }]");
        assert!(map(&other, "apps", own).contains("no [[identity]] rule"));
    }

    #[test]
    fn token_gets_the_principal_of_a_rule_for_claims() {
        let rules = rules(RULES);
        let map = |claims: &[(&str, &str)]| {
            outcome(rules.of_claims(&|name| {
                let named = claims.iter().filter(|(claim, _)| *claim == name);
                named.map(|(_, value)| (*value).to_owned()).collect()
            }))
        };
        let (sub, shop) = (("sub", "a.b"), ("groups", "shop"));
        assert_eq!(
            map(&[sub, shop, ("groups", "platform")]),
            "Some(7) admin/a.b"
        );
        assert_eq!(
            map(&[sub, shop, ("email", "c@example.org")]),
            "Some(8) client/c"
        );
        assert_eq!(map(&[("email", "c@EXAMPLE.org")]), "Some(8) client/c");
        assert_eq!(map(&[("email", "C@example.org")]), "Some(8) client/_/_c");
        assert!(map(&[("email", "\u{e9}@example.org")]).contains("is no principal"));
        let capitals = |count| map(&[("email", &format!("{}@example.org", "A".repeat(count)))]);
        assert!(capitals(63).starts_with("Some(8)") && capitals(64).contains("longer than 128"));
        assert!(map(&[sub]).contains("no value in the claim groups"));
        assert!(map(&[sub, shop]).contains("the claim groups lacks"));
        let error = map(&[("sub", "spiffe://prod/client/a")]);
        assert!(
            error.ends_with("names: jwt:sub \"spiffe://prod/client/a\""),
            "{error}"
        );
    }

    #[test]
    fn only_a_scope_is_a_list_of_words() {
        for (claim, value, is_accepted) in [
            ("scope", "read write", true),
            ("scp", "write", true),
            ("scope", "read writer", false),
            ("groups", "no write", false),
        ] {
            let rule = format!(
                "from = 'jwt:sub', match = 'a', principal = 'client/a', require = {{ {claim} = 'write' }}"
            );
            let values = |name: &str| vec![if name == claim { value } else { "a" }.to_owned()];
            let found = rules(&format!("identity = [{{ {rule} }}]")).of_claims(&values);
            assert_eq!(found.is_ok(), is_accepted, "{claim}: {value}");
        }
    }

    #[test]
    fn subjects_keep_their_principals_and_never_share_one() {
        let rules = rules(
            "identity = [{ from = 'jwt:sub', match = '{a}:{b}', principal = 'client/{a}/{b}' }]",
        );
        let principal = |subject: &str| {
            let found = rules.of_claims(&|_| vec![subject.to_owned()]);
            found.unwrap().principal.short_name()
        };
        // Few characters, so that subjects look like each other's escapes.
        let pieces = ["", "_", "a", "A", "+", "2b", "'"];
        let pairs = pieces.map(|first| pieces.map(|second| format!("{first}{second}")));
        let parts = std::collections::BTreeSet::from_iter(pairs.concat());
        let parts = || parts.iter().filter(|part| !part.is_empty());
        let mut principals = std::collections::BTreeSet::new();
        for (first, second) in parts().flat_map(|first| parts().map(move |second| (first, second)))
        {
            let (plain, found) = (
                format!("client/{first}/{second}"),
                principal(&format!("{first}:{second}")),
            );
            assert_eq!(found == plain, !plain.contains(['A', '+', '\'']), "{plain}");
            assert!(principals.insert(found), "{plain}");
        }
    }

    #[test]
    fn ambiguous_principal_gets_a_warning() {
        for (from, pattern, principal, is_ambiguous) in [
            ("uri", "a://b/{x}/{y}", "{x}-{y}", true),
            ("uri", "a://b/{x}/{y}", "{x}.{y}", true),
            ("dns", "{x}.{y}.org", "{x}{y}", true),
            ("dns", "{x}-{y}.org", "{y}-{x}", false),
            ("dns", "{x}-{y}.org", "{x}-{y}", false),
            ("dns", "{x}.{y}.org", "{y}.{x}", false),
            ("uri", "a://b/{x}/{y}", "{x}/a-{y}", false),
        ] {
            let rule =
                format!("from = '{from}', match = '{pattern}', principal = 'client/{principal}'");
            let warnings = rules(&format!("identity = [{{ {rule} }}]")).warnings();
            assert_eq!(warnings.len(), usize::from(is_ambiguous), "{rule}");
        }
    }

    #[test]
    fn hash_covers_rules_and_cas_but_no_paths() {
        let hash = |old, new| rules(&RULES.replace(old, new)).hash();
        let same = rules(RULES).hash();
        assert_eq!(hash("'ops'", "'/etc/ops'"), same);
        for (old, new) in [("'ops'", "'other'"), ("platform", "shop"), ("ns/", "n/")] {
            assert_ne!(hash(old, new), same, "{new}");
        }
        assert_eq!(rules("").hash(), 0);
    }
}
