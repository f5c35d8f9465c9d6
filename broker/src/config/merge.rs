//! Merges default, file, environment and flags into one value per key, each with its source.
//!
//! A source with higher precedence overrides one with lower precedence. The overridden value must
//! still be valid.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_protocol::ByteSize;

use crate::config::check::{Value, check_form};
use crate::config::error::ConfigError;
use crate::config::key::{KEYS, Key, KeyDefault};
use crate::config::nearest::nearest_key;
use crate::config::raw::{RawSetting, RawValue};
use crate::config::source::SettingSource;

/// Maximum number of characters of an unknown key in an error message.
const SHOWN_CHARACTERS_MAX: usize = 64;
/// The sections of a client's configuration. Their variables may be in the environment of a broker.
const CLIENT_SECTIONS: [&str; 6] = ["client", "producer", "subscribe", "group", "read", "topic"];

/// A checked value and its source.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) value: Value,
    pub(crate) source: SettingSource,
}

/// The merged settings, by `section.name`.
#[derive(Clone, Debug)]
pub(crate) struct Settings(BTreeMap<String, Setting>);

impl Settings {
    /// Checks and merges raw settings; later ones override earlier ones.
    pub(crate) fn merge(raw: Vec<RawSetting>, errors: &mut Vec<ConfigError>) -> Self {
        let mut merged = BTreeMap::new();
        for raw in raw {
            match check(&raw) {
                Ok(setting) => {
                    merged.insert(raw.key, setting);
                }
                Err(error) => errors.push(error),
            }
        }
        let mut settings = Self(merged);
        settings.fill_defaults(errors);
        settings
    }

    fn fill_defaults(&mut self, errors: &mut Vec<ConfigError>) {
        for key in &KEYS {
            let path = key.path();
            if self.0.contains_key(&path) {
                continue;
            }
            match key.default {
                KeyDefault::Value(text) => {
                    let raw = RawSetting {
                        key: path.clone(),
                        value: RawValue::Text(text.to_owned()),
                        source: SettingSource::Default,
                    };
                    match check(&raw) {
                        Ok(setting) => {
                            self.0.insert(path, setting);
                        }
                        Err(error) => errors.push(error),
                    }
                }
                // A key with an invalid value is not reported as missing too.
                KeyDefault::Required(example) if !errors.iter().any(|e| concerns(e, &path)) => {
                    errors.push(ConfigError::Missing {
                        key: path,
                        meaning: key.meaning.to_owned(),
                        example: key.toml_example(example),
                    });
                }
                KeyDefault::Required(_) | KeyDefault::Derived(..) => {}
            }
        }
    }

    /// The setting of a key; `None` if it is not set and has no default.
    pub(crate) fn get(&self, path: &str) -> Option<&Setting> {
        self.0.get(path)
    }

    /// Takes the setting of a key from `other`.
    pub(crate) fn copy(&mut self, path: &str, other: &Self) {
        match other.get(path) {
            Some(setting) => drop(self.0.insert(path.to_owned(), setting.clone())),
            None => drop(self.0.remove(path)),
        }
    }

    /// A number in base units; 0 if it is not set.
    pub(crate) fn number(&self, path: &str) -> u64 {
        match self.0.get(path) {
            Some(Setting {
                value: Value::Number(number),
                ..
            }) => *number,
            _ => 0,
        }
    }

    /// A number as a smaller type.
    pub(crate) fn narrow<T: TryFrom<u64>>(&self, path: &str) -> T {
        let Ok(number) = T::try_from(self.number(path)) else {
            unreachable!("the range of {path} fits its type");
        };
        number
    }

    /// A number for which 0 means "no limit" or "off"; `None` if it is 0.
    pub(crate) fn nonzero(&self, path: &str) -> Option<u32> {
        Some(self.narrow(path)).filter(|number| *number > 0)
    }

    /// A number of bytes.
    pub(crate) fn size(&self, path: &str) -> ByteSize {
        ByteSize::new(self.number(path))
    }

    /// A duration.
    pub(crate) fn duration(&self, path: &str) -> Duration {
        Duration::from_micros(self.number(path))
    }

    /// A text; empty if it is not set.
    pub(crate) fn text(&self, path: &str) -> &str {
        match self.0.get(path) {
            Some(Setting {
                value: Value::Text(text),
                ..
            }) => text,
            _ => "",
        }
    }

    /// A text; `None` if it is empty or not set.
    pub(crate) fn optional_text(&self, path: &str) -> Option<&str> {
        Some(self.text(path)).filter(|text| !text.is_empty())
    }

    /// A socket address. The form of the key was checked, so the text can be parsed.
    pub(crate) fn socket(&self, path: &str) -> SocketAddr {
        let unset = SocketAddr::from(([0, 0, 0, 0], 0));
        self.text(path).parse().unwrap_or(unset)
    }

    /// Sets a default that depends on other settings or the machine, unless the key is set.
    pub(crate) fn derive(&mut self, path: &str, value: Value) {
        let setting = Setting {
            value,
            source: SettingSource::Default,
        };
        self.0.entry(path.to_owned()).or_insert(setting);
    }
}

/// The settings in environment variables such as `QUORATE_RAFT__TICK_MS`. Variables without `__`
/// and those of a client's configuration are ignored.
pub(crate) fn env_settings(
    variables: impl IntoIterator<Item = (String, String)>,
) -> Vec<RawSetting> {
    let mut settings: Vec<RawSetting> = variables
        .into_iter()
        .filter_map(|(name, value)| {
            let (section, key) = name.strip_prefix("QUORATE_")?.split_once("__")?;
            let section = section.to_lowercase();
            if CLIENT_SECTIONS.contains(&section.as_str()) {
                return None;
            }
            Some(RawSetting {
                key: format!("{section}.{}", key.to_lowercase().replace("__", ".")),
                value: RawValue::Text(value),
                source: SettingSource::Env { name },
            })
        })
        .collect();
    settings.sort_by(|a, b| a.key.cmp(&b.key));
    settings
}

/// The settings in the command line's `section.key=value` pairs.
pub(crate) fn flag_settings(flags: &[(String, String)]) -> Vec<RawSetting> {
    let setting = |(key, value): &(String, String)| RawSetting {
        key: key.clone(),
        value: RawValue::Text(value.clone()),
        source: SettingSource::Flag,
    };
    flags.iter().map(setting).collect()
}

/// Whether an error may be the reason why a key has no value.
fn concerns(error: &ConfigError, path: &str) -> bool {
    match error {
        ConfigError::WrongForm { key, .. } | ConfigError::OutOfRange { key, .. } => key == path,
        ConfigError::Unreadable { .. } | ConfigError::Syntax { .. } => true,
        _ => false,
    }
}

fn check(raw: &RawSetting) -> Result<Setting, ConfigError> {
    let Some(key) = Key::find(&raw.key) else {
        return Err(ConfigError::UnknownKey {
            key: raw.key.chars().take(SHOWN_CHARACTERS_MAX).collect(),
            source_of: raw.source.clone(),
            nearest: nearest_key(&raw.key),
        });
    };
    Ok(Setting {
        value: check_form(raw, key.form)?,
        source: raw.source.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(key: &str, text: &str) -> String {
        let raw = RawSetting {
            key: key.to_owned(),
            value: RawValue::Text(text.to_owned()),
            source: SettingSource::Flag,
        };
        check(&raw).unwrap_err().to_string()
    }

    #[test]
    fn error_shows_an_invalid_value_without_its_secrets() {
        let key = "-----BEGIN PRIVATE KEY-----\\nMIGHsecret\\n-----END PRIVATE KEY-----";
        let error = error_of("tls.key_file", key);
        assert!(
            error.contains("tls.key_file") && error.contains("a path"),
            "{error}"
        );
        assert!(!error.contains("secret"), "{error}");
        for address in ["http://me:secret@host:1", "https://host:1/x?token=secret"] {
            let error = error_of("metrics.otlp_endpoint", address);
            assert!(
                error.contains("host") && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
