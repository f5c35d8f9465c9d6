//! Texts with placeholders, such as `{team}.example.org`: the names that an identity rule matches,
//! and the principal that it gives.
//!
//! Invariant: a name matches a pattern in at most one way, which is found without backtracking.

use std::fmt;

/// A placeholder never matches these characters, so it cannot reach into another part of a name.
const SEPARATORS: [char; 6] = ['/', '@', ':', '?', '#', '*'];

/// Literal text with placeholders between it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamePattern {
    prefix: String,
    placeholders: Vec<Placeholder>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Placeholder {
    name: String,
    /// It is a label of a host name, and therefore matches no dot.
    is_label: bool,
    /// The literal text up to the next placeholder.
    suffix: String,
}

/// The text that each placeholder has matched, by its name.
pub(crate) type Captures<'a> = Vec<(&'a str, &'a str)>;

impl NamePattern {
    /// `is_host`: the text is a host name, except for the part before an `@`.
    pub(crate) fn parse(text: &str, is_host: bool) -> Result<Self, String> {
        let mut parts = text.split('{');
        let prefix = parts.next().unwrap_or_default().to_owned();
        let mut before = prefix.clone();
        let mut placeholders = Vec::new();
        for part in parts {
            let (name, suffix) = part.split_once('}').ok_or("a `{` is not closed")?;
            let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
            if name.is_empty() || !name.bytes().all(allowed) {
                return Err("the name of a placeholder consists of a-z, 0-9 and '_'".to_owned());
            }
            let is_local_part = text.contains('@') && !before.contains('@');
            let is_label = (is_host && !is_local_part)
                || ends_in_host(&before)
                || before.ends_with('.')
                || suffix.starts_with('.');
            before.push('x');
            before.push_str(suffix);
            placeholders.push(Placeholder {
                name: name.to_owned(),
                is_label,
                suffix: suffix.to_owned(),
            });
        }
        if before.contains('}') {
            return Err("a `}` has no `{` before it".to_owned());
        }
        Ok(Self {
            prefix,
            placeholders,
        })
    }

    /// Checks that names can be matched against this pattern.
    pub(crate) fn check_matchable(&self) -> Result<(), String> {
        if self.to_string().contains('*') {
            return Err("`*` is no wildcard here: write a placeholder such as {name}".to_owned());
        }
        let mut rest = self.placeholders.as_slice();
        while let [first, later @ ..] = rest {
            let name = &first.name;
            if first.suffix.is_empty() && !later.is_empty() {
                return Err(format!(
                    "no text separates {{{name}}} from the next placeholder"
                ));
            }
            if later.iter().any(|other| other.name == *name) {
                return Err(format!("{{{name}}} occurs twice"));
            }
            rest = later;
        }
        Ok(())
    }

    /// The names of the placeholders.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.placeholders.iter().map(|found| found.name.as_str())
    }

    /// Matches the whole of `name`. Each placeholder but the last ends where its suffix first
    /// occurs.
    pub(crate) fn captures<'a>(&'a self, name: &'a str) -> Option<Captures<'a>> {
        let mut rest = name.strip_prefix(self.prefix.as_str())?;
        let mut captures = Vec::new();
        for placeholder in &self.placeholders {
            let suffix = placeholder.suffix.as_str();
            let (value, after) = if captures.len() + 1 == self.placeholders.len() {
                (rest.strip_suffix(suffix)?, "")
            } else {
                rest.split_once(suffix)?
            };
            let spans_labels = placeholder.is_label && value.contains('.');
            if value.is_empty() || value.contains(SEPARATORS) || spans_labels {
                return None;
            }
            captures.push((placeholder.name.as_str(), value));
            rest = after;
        }
        rest.is_empty().then_some(captures)
    }

    /// Two neighbouring placeholders of a principal whose values, which `pattern` matches, can both
    /// contain the text between them.
    pub(crate) fn ambiguous_pair(&self, pattern: &Self) -> Option<(&str, &str)> {
        let can_contain = |name: &str, text: &str| {
            let mut matching = (1..).zip(&pattern.placeholders);
            matching.any(|(number, found)| {
                let ends_there =
                    number < pattern.placeholders.len() && text.contains(&found.suffix);
                let spans_labels = found.is_label && text.contains('.');
                found.name == name && !ends_there && !spans_labels && !text.contains(SEPARATORS)
            })
        };
        let mut pairs = self
            .placeholders
            .iter()
            .zip(self.placeholders.iter().skip(1));
        let (first, second) = pairs.find(|(first, second)| {
            can_contain(&first.name, &first.suffix) && can_contain(&second.name, &first.suffix)
        })?;
        Some((&first.name, &second.name))
    }

    /// The text with each placeholder replaced. The error is the name of one that has no value.
    pub(crate) fn fill(&self, captures: &[(&str, &str)]) -> Result<String, &str> {
        let mut text = self.prefix.clone();
        for Placeholder { name, suffix, .. } in &self.placeholders {
            let found = captures.iter().find(|(known, _)| *known == name.as_str());
            text.push_str(found.ok_or(name.as_str())?.1);
            text.push_str(suffix);
        }
        Ok(text)
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prefix)?;
        for Placeholder { name, suffix, .. } in &self.placeholders {
            write!(f, "{{{name}}}{suffix}")?;
        }
        Ok(())
    }
}

/// Whether a text ends within the host of a URI or the domain of an e-mail address.
fn ends_in_host(text: &str) -> bool {
    let host = text.split_once("://").or_else(|| text.split_once('@'));
    host.is_some_and(|(_, host)| !host.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn captured(pattern: &str, is_host: bool, name: &str) -> Option<String> {
        let parsed = NamePattern::parse(pattern, is_host).unwrap();
        assert_eq!(parsed.to_string(), pattern);
        let captures = parsed.captures(name)?;
        let values: Vec<_> = captures.iter().map(|(_, value)| *value).collect();
        Some(values.join(" "))
    }

    #[test]
    fn placeholder_in_a_host_name_matches_one_label() {
        let ops = |name| captured("{name}.ops.example.org", true, name);
        assert_eq!(ops("a.ops.example.org").unwrap(), "a");
        for name in [
            "a.ops.example.org.other.example",
            "a.ops.example.org.ops.example.org",
            "a.b.ops.example.org",
            "a.ops.example.org.",
            "a.ops.example.org\0.other.example",
            "*.ops.example.org",
            ".ops.example.org",
            "ops.example.org",
        ] {
            assert_eq!(ops(name), None, "{name}");
        }
        assert_eq!(captured("{name}", true, "a.b"), None);
        assert_eq!(captured("a@{domain}", false, "a@b.c"), None);
        assert_eq!(captured("spiffe://{d}/a", false, "spiffe://b.c/a"), None);
        assert_eq!(captured("exact", true, "exactly"), None);
    }

    #[test]
    fn placeholder_elsewhere_matches_one_segment() {
        let pattern = "spiffe://example.org/ns/{team}/sa/{app}";
        let id = |path| captured(pattern, false, &format!("spiffe://example.org/ns/{path}"));
        assert_eq!(id("shop/sa/web.v2").unwrap(), "shop web.v2");
        for path in ["a/b/sa/c", "a/sa/b/sa/c", "a/sa/", "/sa/b", "a/sa/b?c"] {
            assert_eq!(id(path), None, "{path}");
        }
        let mail = |name| captured("{name}@example.org", true, name);
        assert_eq!(mail("a.b@example.org").unwrap(), "a.b");
        assert_eq!(mail("a@other.example@example.org"), None);
        assert_eq!(captured("{a}-{b}-x", true, "1-2-3-x").unwrap(), "1 2-3");
    }
}
