//! Parses the text of `quorate.toml` into keys and values with their lines.

use toml::Spanned;
use toml::de::{DeArray, DeString, DeTable, DeValue};

use crate::config::error::ConfigError;
use crate::config::identity::{REQUIRE, RawRule};
use crate::config::key::sections;
use crate::config::peers::RawPeer;
use crate::config::raw::{RawSetting, RawValue};
use crate::config::source::SettingSource;

/// The sections that are lists of tables.
const PEERS: &str = "peers";
const IDENTITY: &str = "identity";

/// The contents of a configuration file.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// Every `section.key`.
    pub(crate) settings: Vec<RawSetting>,
    /// Every `[[peers]]`.
    pub(crate) peers: Vec<RawPeer>,
    /// Every `[[identity]]`.
    pub(crate) identity: Vec<RawRule>,
}

/// Parses the text of a file. Adds problems to `errors`.
pub(crate) fn contents(path: &str, text: &str, errors: &mut Vec<ConfigError>) -> Contents {
    let (document, problems) = DeTable::parse_recoverable(text);
    let source_file = TomlSource { path, text };
    for problem in &problems {
        let at = problem.span().map_or(0, |span| span.start);
        errors.push(source_file.syntax(at, problem.message()));
    }
    let mut contents = Contents::default();
    if !problems.is_empty() {
        return contents;
    }
    for (section, value) in document.get_ref() {
        let at = section.span().start;
        match value.get_ref() {
            rules if section.get_ref() == IDENTITY => match source_file.rules(rules) {
                Some(rules) => contents.identity = rules,
                None => errors.push(
                    source_file.syntax(at, "write [[identity]] with two brackets, once per rule"),
                ),
            },
            DeValue::Array(peers) if section.get_ref() == PEERS => {
                let read = peers.iter().map(|peer| source_file.peer(peer, errors));
                contents.peers = read.collect::<Vec<_>>().into_iter().flatten().collect();
            }
            _ if section.get_ref() == PEERS => {
                errors.push(
                    source_file.syntax(at, "write [[peers]] with two brackets, once per broker"),
                );
            }
            DeValue::Table(table) => {
                contents
                    .settings
                    .extend(source_file.fields(table, &format!("{}.", section.get_ref())));
            }
            other => contents.settings.push(RawSetting {
                key: section.get_ref().to_string(),
                value: raw(other),
                source: source_file.source(at),
            }),
        }
    }
    contents
}

/// Locates positions of the text for messages.
struct TomlSource<'a> {
    path: &'a str,
    text: &'a str,
}

impl TomlSource<'_> {
    fn source(&self, at: usize) -> SettingSource {
        SettingSource::File {
            path: self.path.to_owned(),
            line: line_of(self.text, at),
        }
    }

    fn syntax(&self, at: usize, reason: &str) -> ConfigError {
        ConfigError::Syntax {
            path: self.path.to_owned(),
            line: line_of(self.text, at),
            reason: reason.to_owned(),
        }
    }

    fn fields(&self, table: &DeTable<'_>, prefix: &str) -> Vec<RawSetting> {
        let settings = |(name, value): (&Spanned<DeString<'_>>, &Spanned<DeValue<'_>>)| {
            let key = format!("{prefix}{}", name.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) if sections().contains(&key.as_str()) => {
                    self.fields(inner, &format!("{key}."))
                }
                DeValue::Table(claims) if key.starts_with(REQUIRE) && !claims.is_empty() => {
                    self.fields(claims, &format!("{key}."))
                }
                value => vec![RawSetting {
                    key,
                    value: raw(value),
                    source: self.source(name.span().start),
                }],
            }
        };
        table.iter().flat_map(settings).collect()
    }

    /// `None` if the value is not a list of tables.
    fn rules(&self, rules: &DeValue<'_>) -> Option<Vec<RawRule>> {
        let rule = |rule: &Spanned<DeValue<'_>>| {
            let table = rule.get_ref().as_table()?;
            let mut fields = self.fields(table, "");
            let require = table.iter().find(|(key, _)| key.get_ref() == "require");
            let require = require.and_then(|(_, claims)| claims.get_ref().as_table());
            if let Some(claims) = require.filter(|claims| !claims.is_empty()) {
                fields.retain(|field| field.key != "require");
                fields.extend(self.fields(claims, REQUIRE));
            }
            let source = self.source(rule.span().start);
            Some(RawRule { fields, source })
        };
        rules.as_array()?.iter().map(rule).collect()
    }

    fn peer(&self, peer: &Spanned<DeValue<'_>>, errors: &mut Vec<ConfigError>) -> Option<RawPeer> {
        let at = peer.span().start;
        let DeValue::Table(table) = peer.get_ref() else {
            errors.push(self.syntax(at, "write each broker as a table: [[peers]]"));
            return None;
        };
        Some(RawPeer {
            fields: self.fields(table, ""),
            source: self.source(at),
        })
    }
}

fn raw(value: &DeValue<'_>) -> RawValue {
    match value {
        DeValue::String(text) => RawValue::Text(text.to_string()),
        DeValue::Integer(number) => match u64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => RawValue::Number(number),
            Err(_) => RawValue::Other(number.as_str().to_owned()),
        },
        DeValue::Float(number) => RawValue::Other(number.as_str().to_owned()),
        DeValue::Boolean(value) => RawValue::Other(value.to_string()),
        DeValue::Datetime(value) => RawValue::Other(value.to_string()),
        DeValue::Array(items) => list(items),
        DeValue::Table(_) => RawValue::Other("a table".to_owned()),
    }
}

fn list(items: &DeArray<'_>) -> RawValue {
    let texts: Option<Vec<&str>> = items
        .iter()
        .map(|item| match item.get_ref() {
            DeValue::String(text) if !text.contains(',') => Some(text.as_ref()),
            _ => None,
        })
        .collect();
    match texts {
        Some(texts) if !texts.is_empty() => RawValue::List(texts.join(",")),
        _ => RawValue::Other("an array".to_owned()),
    }
}

fn line_of(text: &str, at: usize) -> usize {
    let before = text.as_bytes().iter().take(at);
    before.filter(|byte| **byte == b'\n').count() + 1
}
