//! The `[[identity]]` rules of the configuration file, which map the names in certificates and
//! tokens to principals.
//!
//! Only the file can set them. Environment and flags do not change them.

use std::fmt;
use std::path::PathBuf;

use crate::config::check::{check_form, is_name};
use crate::config::error::ConfigError;
use crate::config::key::Form;
use crate::config::name_pattern::NamePattern;
use crate::config::raw::{RawSetting, RawValue};
use crate::config::source::SettingSource;
use crate::config::value::PrintedValue;

/// Maximum number of rules. Each new connection is compared with all of them.
const RULES_MAX: usize = 256;
/// The longest pattern, claim or required value, in bytes.
const TEXT_BYTES_MAX: usize = 256;
/// The longest name of a principal after its role, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// The prefix of the keys in the table `require`.
pub(super) const REQUIRE: &str = "require.";
const ROLES: [&str; 5] = ["admin", "broker", "client", "gateway", "join"];
/// The roles that control the cluster. A join token can be one for an administrator or a broker.
const PRIVILEGED: [&str; 3] = ["admin", "broker", "join"];
const SOURCES: &str = "uri, dns, cn, email, quorate or jwt:CLAIM";

/// Where a rule finds names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NameSource {
    Uri,
    Dns,
    CommonName,
    Email,
    /// A URI of the form `spiffe://CLUSTER/ROLE/NAME`.
    Quorate,
    /// This claim of a JWT.
    Claim(String),
}

impl NameSource {
    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "uri" => Self::Uri,
            "dns" => Self::Dns,
            "cn" => Self::CommonName,
            "email" => Self::Email,
            "quorate" => Self::Quorate,
            "jwt:" => return None,
            _ => Self::Claim(text.strip_prefix("jwt:")?.to_owned()),
        })
    }

    /// A name as it is compared: DNS names and the domains of e-mail addresses are in lower case.
    pub(crate) fn normalized(&self, name: &str) -> String {
        match (self, name.rsplit_once('@')) {
            (Self::Dns, _) => name.to_ascii_lowercase(),
            (_, Some((user, host))) if self.is_email() => {
                format!("{user}@{}", host.to_ascii_lowercase())
            }
            _ => name.to_owned(),
        }
    }

    /// Other claims may look like an address, but their issuer can tell users apart by case.
    fn is_email(&self) -> bool {
        *self == Self::Email || matches!(self, Self::Claim(claim) if claim == "email")
    }

    /// The keys that a rule with this source takes, besides `from`.
    const fn keys(&self) -> &'static [&'static str] {
        match self {
            Self::Quorate => &["roles", "ca_file"],
            Self::Claim(_) => &["match", "principal", "require"],
            _ => &["match", "principal", "ca_file"],
        }
    }
}

impl fmt::Display for NameSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uri => f.write_str("uri"),
            Self::Dns => f.write_str("dns"),
            Self::CommonName => f.write_str("cn"),
            Self::Email => f.write_str("email"),
            Self::Quorate => f.write_str("quorate"),
            Self::Claim(claim) => write!(f, "jwt:{claim}"),
        }
    }
}

/// How a rule gets a principal from a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NameMapping {
    /// The name states the principal, which must have one of these roles.
    Roles(Vec<&'static str>),
    /// The placeholders of `pattern` fill those of `principal`.
    Pattern {
        pattern: NamePattern,
        principal: NamePattern,
    },
}

/// One checked `[[identity]]`.
#[derive(Clone, Debug)]
pub(crate) struct IdentityRule {
    pub(crate) from: NameSource,
    pub(crate) mapping: NameMapping,
    /// The rule applies only to chains that verify against the CAs in this file.
    pub(crate) ca_file: Option<PathBuf>,
    /// For a common name: the CA files in `[tls]`, whose name constraints apply to it.
    pub(crate) trusted_files: Vec<(&'static str, PathBuf)>,
    /// The rule applies only to tokens in which each of these claims has this value.
    pub(crate) require: Vec<(String, String)>,
    pub(crate) source: SettingSource,
}

/// One `[[identity]]` before it is checked.
#[derive(Debug)]
pub(crate) struct RawRule {
    pub(crate) fields: Vec<RawSetting>,
    pub(crate) source: SettingSource,
}

/// Checks each rule. Adds problems to `errors`.
pub(super) fn check(raw: &[RawRule], errors: &mut Vec<ConfigError>) -> Vec<IdentityRule> {
    if let Some(beyond) = raw.get(RULES_MAX) {
        errors.push(beyond.refused(format!("a broker has at most {RULES_MAX} rules")));
    }
    let checked = raw.iter().take(RULES_MAX).map(RawRule::check);
    checked
        .filter_map(|rule| rule.map_err(|error| errors.push(error)).ok())
        .collect()
}

impl RawRule {
    fn check(&self) -> Result<IdentityRule, ConfigError> {
        let from = self.text("from", "\"dns\"")?;
        let from = NameSource::parse(from).ok_or_else(|| self.wrong("from", SOURCES))?;
        for field in &self.fields {
            let key = if field.key.starts_with(REQUIRE) {
                "require"
            } else {
                field.key.as_str()
            };
            if key != "from" && !from.keys().contains(&key) {
                let shown: String = key.chars().take(64).collect();
                let keys = from.keys().join(", ");
                let reason =
                    format!("a rule with from = \"{from}\" takes {keys}, but not `{shown}`");
                return Err(refused(&field.source, reason));
            }
        }
        let rule = IdentityRule {
            mapping: match from {
                NameSource::Quorate => NameMapping::Roles(self.roles()?),
                _ => self.pattern(&from)?,
            },
            from,
            ca_file: self.ca_file()?,
            trusted_files: Vec::new(),
            require: self.require()?,
            source: self.source.clone(),
        };
        match rule.missing_limit() {
            Some(reason) => Err(self.refused(reason)),
            None => Ok(rule),
        }
    }

    fn pattern(&self, from: &NameSource) -> Result<NameMapping, ConfigError> {
        let text = from.normalized(self.text("match", "\"{name}.example.org\"")?);
        let is_host = matches!(from, NameSource::Dns | NameSource::CommonName);
        let pattern = NamePattern::parse(&text, is_host)
            .and_then(|pattern| pattern.check_matchable().map(|()| pattern))
            .map_err(|reason| self.invalid("match", &reason))?;
        match from {
            NameSource::Uri if !text.contains(':') => {
                return Err(self.wrong("match", "a whole URI, with its scheme"));
            }
            NameSource::Email if !text.contains('@') => {
                return Err(self.wrong("match", "a whole address, with its `@`"));
            }
            NameSource::Dns if text.contains(['/', '@', ':', ' ']) => {
                return Err(self.wrong("match", "a DNS name"));
            }
            _ => {}
        }
        let principal = principal(self.text("principal", "\"client/{name}\"")?, &pattern)
            .map_err(|reason| self.invalid("principal", &reason))?;
        Ok(NameMapping::Pattern { pattern, principal })
    }

    fn roles(&self) -> Result<Vec<&'static str>, ConfigError> {
        match self.field("roles").map(|field| &field.value) {
            None => Ok(ROLES.to_vec()),
            Some(RawValue::List(listed)) => {
                if let Some(unknown) = listed.split(',').find(|role| !ROLES.contains(role)) {
                    let unknown = RawValue::Text(unknown.to_owned());
                    let reason = format!("{unknown} is not one of {}", ROLES.join(", "));
                    return Err(self.invalid("roles", &reason));
                }
                let is_listed = |role: &&str| listed.split(',').any(|given| given == *role);
                Ok(ROLES.into_iter().filter(is_listed).collect())
            }
            Some(_) => Err(self.wrong("roles", "one or more roles, such as [\"client\"]")),
        }
    }

    fn ca_file(&self) -> Result<Option<PathBuf>, ConfigError> {
        let Some(field) = self.field("ca_file") else {
            return Ok(None);
        };
        match &field.value {
            RawValue::Text(path) if check_form(field, Form::Path).is_ok() => Ok(Some(path.into())),
            _ => Err(self.wrong("ca_file", "a path")),
        }
    }

    fn require(&self) -> Result<Vec<(String, String)>, ConfigError> {
        if self.field("require").is_some() {
            return Err(self.wrong("require", "a table such as { groups = \"platform\" }"));
        }
        let mut required = Vec::new();
        for field in &self.fields {
            let Some(claim) = field.key.strip_prefix(REQUIRE) else {
                continue;
            };
            if required.iter().any(|(known, _)| known == claim) {
                return Err(self.invalid(&field.key, "it is set twice"));
            }
            let value = match &field.value {
                RawValue::Other(word) if word == "true" || word == "false" => word.as_str(),
                _ => self.text(&field.key, "")?,
            };
            required.push((claim.to_owned(), value.to_owned()));
        }
        required.sort();
        Ok(required)
    }

    fn field(&self, key: &str) -> Option<&RawSetting> {
        self.fields.iter().find(|field| field.key == key)
    }

    /// The value of a required key.
    fn text(&self, key: &str, example: &str) -> Result<&str, ConfigError> {
        match self.field(key).map(|field| &field.value) {
            Some(RawValue::Text(text)) if (1..=TEXT_BYTES_MAX).contains(&text.len()) => Ok(text),
            Some(_) => Err(self.wrong(key, &format!("a text of 1 to {TEXT_BYTES_MAX} bytes"))),
            None => Err(self.refused(format!("`{key}` is not set: add `{key} = {example}`"))),
        }
    }

    fn wrong(&self, key: &str, expected: &str) -> ConfigError {
        self.invalid(key, &format!("it takes {expected}"))
    }

    fn invalid(&self, key: &str, reason: &str) -> ConfigError {
        let field = self.field(key);
        let source = field.map_or(&self.source, |field| &field.source);
        refused(source, format!("`{key}` is not valid: {reason}"))
    }

    fn refused(&self, reason: String) -> ConfigError {
        refused(&self.source, reason)
    }
}

fn refused(source: &SettingSource, reason: String) -> ConfigError {
    ConfigError::Identity {
        source_of: source.clone(),
        reason,
    }
}

/// Parses the principal of a rule with this pattern.
fn principal(text: &str, pattern: &NamePattern) -> Result<NamePattern, String> {
    let role = text.split_once('/').map(|(role, _)| role);
    let role = role.filter(|role| ROLES.contains(role) && *role != "join");
    let role = role.ok_or("it must begin with client/, admin/, gateway/ or broker/")?;
    let principal = NamePattern::parse(text, false)?;
    let shortest: Vec<_> = pattern.names().map(|name| (name, "x")).collect();
    let filled = principal.fill(&shortest);
    let filled = filled.map_err(|name| format!("`match` has no placeholder {{{name}}}"))?;
    let name = filled.split_once('/').map_or("", |(_, name)| name);
    if name.len() > NAME_BYTES_MAX || !name.split('/').all(is_name) {
        return Err(format!(
            "after the role it takes 1 to {NAME_BYTES_MAX} of a-z, 0-9, '.', '_' and '-', in parts that `/` separates"
        ));
    }
    if role == "broker" && name.contains('/') {
        return Err("the name of a broker has no `/`".to_owned());
    }
    Ok(principal)
}

impl IdentityRule {
    /// Why the rule gives a role to more holders than it may.
    fn missing_limit(&self) -> Option<String> {
        let role = PRIVILEGED.into_iter().find(|role| match &self.mapping {
            NameMapping::Roles(roles) => roles.contains(role),
            NameMapping::Pattern { principal, .. } => principal.to_string().starts_with(*role),
        })?;
        let remedy = match &self.from {
            NameSource::Claim(_) if role == "broker" => {
                return Some(
                    "a token cannot name a broker: use a rule for certificates".to_owned(),
                );
            }
            NameSource::Claim(_) => "`require`, such as require = { groups = \"platform\" }",
            NameSource::Quorate => "`ca_file` with the CA that may issue it, or `roles` without it",
            _ => "`ca_file` with the CA that may issue it",
        };
        let is_limited = self.ca_file.is_some() || !self.require.is_empty();
        (!is_limited).then(|| format!("a rule that gives the role {role} needs {remedy}"))
    }

    /// The keys and values of the rule without `ca_file`, which are the same on every broker.
    pub(crate) fn definition(&self) -> String {
        let mut rule = self.clone();
        rule.ca_file = None;
        rule.members(" = ", "\n")
    }

    /// The keys and values, which are valid TOML or JSON with the separators of that format.
    fn members(&self, assign: &str, between: &str) -> String {
        let quoted = |text: &dyn fmt::Display| PrintedValue::Text(text.to_string()).to_string();
        let mut members = vec![("from", quoted(&self.from))];
        match &self.mapping {
            NameMapping::Roles(roles) => members.push(("roles", format!("{roles:?}"))),
            NameMapping::Pattern { pattern, principal } => {
                members.extend([("match", quoted(pattern)), ("principal", quoted(principal))]);
            }
        }
        if let Some(file) = &self.ca_file {
            members.push(("ca_file", quoted(&file.display())));
        }
        if !self.require.is_empty() {
            let claims = self.require.iter();
            let claims: Vec<_> = claims
                .map(|(claim, value)| format!("{}{assign}{}", quoted(claim), quoted(value)))
                .collect();
            members.push(("require", format!("{{{}}}", claims.join(", "))));
        }
        let quote = if assign == ":" { "\"" } else { "" };
        let members: Vec<_> = members
            .iter()
            .map(|(key, value)| format!("{quote}{key}{quote}{assign}{value}"))
            .collect();
        members.join(between)
    }
}

/// Whether two lists have the same rules, wherever they are written.
pub(super) fn are_equal(left: &[IdentityRule], right: &[IdentityRule]) -> bool {
    let text = |rule: &IdentityRule| rule.members(" = ", "\n");
    left.iter().map(text).eq(right.iter().map(text))
}

/// The rules as TOML.
pub(super) fn toml(rules: &[IdentityRule]) -> String {
    let entry = |rule: &IdentityRule| {
        let members = rule.members(" = ", "\n");
        format!("\n[[identity]] # {}\n{members}\n", rule.source)
    };
    rules.iter().map(entry).collect()
}

/// The rules as a member of a JSON object; `None` if there are none.
pub(super) fn json(rules: &[IdentityRule]) -> Option<String> {
    let source = PrintedValue::Text(rules.first()?.source.to_string());
    let entry = |rule: &IdentityRule| format!("{{{}}}", rule.members(":", ","));
    let entries = rules.iter().map(entry).collect::<Vec<_>>().join(",");
    Some(format!(
        "\"identity\":{{\"value\":[{entries}],\"source\":{source}}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules in the text of a configuration file, or its problems.
    fn parse_rules(text: &str) -> Result<Vec<IdentityRule>, Vec<ConfigError>> {
        let mut errors = Vec::new();
        let contents = crate::config::toml_file::contents("q.toml", text, &mut errors);
        let rules = check(&contents.identity, &mut errors);
        if errors.is_empty() {
            Ok(rules)
        } else {
            Err(errors)
        }
    }

    fn error_of(fields: &str) -> String {
        let errors = parse_rules(&format!("identity = [{{ {fields} }}]")).expect_err(fields);
        assert_eq!(errors.len(), 1, "{errors:?}");
        errors[0].to_string()
    }

    #[test]
    fn malformed_pattern_or_principal_names_the_cause() {
        let long = "a".repeat(TEXT_BYTES_MAX + 1);
        let long_name = format!("client/{}", "a/".repeat(64) + "a");
        for (from, pattern, principal, cause) in [
            ("subject", "a", "client/a", SOURCES),
            ("jwt:", "a", "client/a", SOURCES),
            ("dns", "{a", "client/a", "is not closed"),
            ("dns", "a}", "client/a", "has no `{`"),
            ("dns", "{}", "client/a", "name of a placeholder"),
            ("dns", "{a}{b}", "client/a", "no text separates {a}"),
            ("dns", "{a}.{a}", "client/a", "{a} occurs twice"),
            ("dns", "*.example.org", "client/a", "no wildcard"),
            ("dns", "spiffe://a/{b}", "client/a", "a DNS name"),
            ("uri", "example.org/{a}", "client/a", "with its scheme"),
            ("email", "{a}", "client/a", "with its `@`"),
            ("cn", "", "client/a", "1 to 256 bytes"),
            ("cn", long.as_str(), "client/a", "1 to 256 bytes"),
            ("cn", "{a}", "{a}/b", "must begin with client/"),
            ("cn", "{a}", "join/{a}", "must begin with client/"),
            ("cn", "{a}", "client/{b}", "no placeholder {b}"),
            ("cn", "{a}", "client/Team/{a}", "a-z, 0-9"),
            ("cn", "{a}", "client/", "a-z, 0-9"),
            ("cn", "{a}", long_name.as_str(), "1 to 128"),
            ("cn", "{a}", "broker/a/{a}", "has no `/`"),
            ("cn", "{a}", "admin/{a}", "role admin needs `ca_file`"),
            ("cn", "{a}", "broker/{a}", "role broker needs `ca_file`"),
            ("jwt:sub", "{a}", "admin/{a}", "role admin needs `require`"),
            ("jwt:sub", "{a}", "broker/{a}", "cannot name a broker"),
        ] {
            let fields = format!("from = '{from}', match = '{pattern}', principal = '{principal}'");
            let error = error_of(&fields);
            assert!(
                error.starts_with("[[identity]] (file q.toml:1): "),
                "{error}"
            );
            assert!(error.contains(cause), "{fields}: {error}");
        }
    }

    #[test]
    fn missing_or_misplaced_key_names_the_cause() {
        let cn = "from = 'cn', match = 'a', principal = 'client/a'";
        let jwt = "from = 'jwt:sub', match = 'a', principal = 'admin/a'";
        let own = "from = 'quorate'";
        for (rule, more, cause) in [
            ("match = 'a'", "", "`from` is not set"),
            ("from = 'cn'", "", "`match` is not set"),
            ("from = 'cn'", ", match = 'a'", "`principal` is not set"),
            (cn, ", cafile = 'a'", "but not `cafile`"),
            (cn, ", roles = ['client']", "but not `roles`"),
            (cn, ", require = { a = 'b' }", "but not `require`"),
            (cn, ", ca_file = ''", "it takes a path"),
            (jwt, ", ca_file = 'a'", "but not `ca_file`"),
            (jwt, ", require = 'a'", "it takes a table"),
            (jwt, ", require = {}", "it takes a table"),
            (jwt, ", require = { a = ['b'] }", "`require.a` is not valid"),
            (own, "", "role admin needs `ca_file`"),
            (own, ", roles = ['join']", "role join needs `ca_file`"),
            (own, ", roles = ['root']", "\"root\" is not one of"),
            (own, ", roles = []", "one or more roles"),
            (own, ", match = 'a'", "but not `match`"),
        ] {
            let error = error_of(&format!("{rule}{more}"));
            assert!(error.contains(cause), "{rule}{more}: {error}");
        }
        for text in ["[identity]\nfrom = 'cn'", "identity = [1]"] {
            let error = parse_rules(text).unwrap_err()[0].to_string();
            assert!(error.contains("[[identity]]"), "{error}");
        }
    }

    #[test]
    fn nested_claim_needs_no_quotes() {
        let rule = "identity = [{ from = 'jwt:sub', match = 'a', principal = 'admin/a', require";
        let parse = |claims| parse_rules(&format!("{rule} = {{ {claims} }} }}]")).unwrap();
        assert!(are_equal(&parse("a.b.c = 'd'"), &parse("'a.b.c' = 'd'")));
        assert!(parse_rules(&format!("{rule} = {{ a = {{}} }} }}]")).is_err());
    }

    #[test]
    fn number_of_rules_is_limited() {
        let rule = "[[identity]]\nfrom = 'quorate'\nroles = ['client']\n";
        assert_eq!(parse_rules(&rule.repeat(256)).unwrap().len(), RULES_MAX);
        let errors = parse_rules(&rule.repeat(257)).unwrap_err();
        assert!(errors[0].to_string().contains("at most 256"), "{errors:?}");
    }

    #[test]
    fn printed_rules_load_as_the_same_rules() {
        let rules = parse_rules(
            "identity = [{ from = 'quorate', roles = ['client', 'admin'], ca_file = '/ca.pem' }, \
             { from = 'jwt:sub', match = '{a}', principal = 'admin/{a}', require = { 'a.b' = 'c', d = true } }]",
        )
        .unwrap();
        assert!(are_equal(&parse_rules(&toml(&rules)).unwrap(), &rules));
        assert!(!are_equal(&rules[..1], &rules[1..]));
        assert_eq!(
            json(&rules[1..]).unwrap(),
            r#""identity":{"value":[{"from":"jwt:sub","match":"{a}","principal":"admin/{a}","require":{"a.b":"c", "d":"true"}}],"source":"file q.toml:1"}"#
        );
    }
}
