//! A setting as its source wrote it, before it is checked.

use std::fmt;
use std::path::Path;

use quorate_net::without_secrets;

use crate::config::source::SettingSource;
use crate::config::value::PrintedValue;

/// Maximum number of characters of a value in an error message.
const SHOWN_CHARACTERS_MAX: usize = 64;

/// A value as its source wrote it.
#[derive(Clone, Debug)]
pub(crate) enum RawValue {
    /// A whole number, not negative.
    Number(u64),
    /// Text.
    Text(String),
    /// An array of texts, joined with commas.
    List(String),
    /// A value of another type, as text.
    Other(String),
}

impl fmt::Display for RawValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            // The content of a key file, given instead of its path, must not appear in a message.
            Self::Text(text) if quorate_pem::is_content(Path::new(text)) => {
                f.write_str("the text of a key or certificate")
            }
            Self::Text(text) => {
                let is_address = text.contains("://");
                let text = if is_address {
                    without_secrets(text)
                } else {
                    text.clone()
                };
                let shown = text.chars().take(SHOWN_CHARACTERS_MAX).collect();
                write!(f, "{}", PrintedValue::Text(shown))
            }
            Self::List(_) => f.write_str("an array"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// One key and its value, from one source.
#[derive(Clone, Debug)]
pub(crate) struct RawSetting {
    /// `section.name`, as written.
    pub(crate) key: String,
    pub(crate) value: RawValue,
    pub(crate) source: SettingSource,
}
