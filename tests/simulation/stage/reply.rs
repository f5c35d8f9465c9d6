//! The lines that the stage prints.

use std::fmt;
use std::str::FromStr;

use quorate::ErrorCode;

use crate::clock;

/// Its text has the current time as the second field.
pub(super) struct Reply {
    kind: &'static str,
    fields: Vec<String>,
}

/// Why a command has failed.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) code: Option<ErrorCode>,
    pub(super) text: String,
}

impl Reply {
    pub(super) const fn new(kind: &'static str, fields: Vec<String>) -> Self {
        Self { kind, fields }
    }

    pub(super) const fn ok(results: Vec<String>) -> Self {
        Self::new("ok", results)
    }

    pub(super) fn broken(what: &str) -> Self {
        Self::new("broken", vec![one_field(what)])
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        let code = refusal.code.map(|code| code.to_string());
        let code = code.unwrap_or_else(|| "-".to_owned());
        Self::new("error", vec![code, one_field(&refusal.text)])
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}", self.kind, clock::now().as_millis())?;
        let mut fields = self.fields.iter();
        fields.try_for_each(|field| write!(f, "\t{field}"))
    }
}

impl Refusal {
    pub(super) fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { code: None, text }
    }
}

impl From<quorate::Error> for Refusal {
    fn from(error: quorate::Error) -> Self {
        Self {
            code: Some(error.code()),
            text: error.to_string(),
        }
    }
}

pub(super) fn parsed<T: FromStr>(text: &str) -> Result<T, Refusal> {
    let invalid = |_| Refusal::new(format!("`{text}` is not valid here"));
    text.parse().map_err(invalid)
}

fn one_field(text: &str) -> String {
    text.replace(['\t', '\n'], " ")
}
