//! Reads and parses a TOML file, or standard input in its place.
//!
//! Invariant: an error contains no part of the text, because the wrong file may hold a secret.

use std::path::Path;

use serde::de::{DeserializeOwned, IgnoredAny};
use toml::de::{Deserializer, Error};

use crate::failure::Failure;
use crate::input::file;

/// Enough for the export of 10,000 topics and 10,000 groups. Parsing takes a multiple of it.
const BYTES_MAX: u64 = 8 << 20;

/// The input of `apply` or `acl apply`.
pub(crate) struct TomlFile {
    /// What errors call the input.
    pub(crate) name: String,
    pub(crate) text: String,
}

impl TomlFile {
    /// `example` is the command that prints such a file.
    pub(crate) fn read(path: &Path, example: &str) -> Result<Self, Failure> {
        let name = file::name(path).display().to_string();
        let text = file::read_text(path, BYTES_MAX)?;

        if text.trim_start().starts_with('{') || serde_json::from_str::<IgnoredAny>(&text).is_ok() {
            let message = format!("{name} is JSON, but this command needs TOML");
            let help = format!("`{example}` prints TOML if you leave out --json");
            return Err(Failure::usage(message).with_help(help));
        }
        Ok(Self { name, text })
    }
}

/// The content of a text, or the line and the kind of its first problem.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let in_line = |error: &Error, problem: &str| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        format!("line {line}: {problem}")
    };
    let document = Deserializer::parse(text).map_err(|error| in_line(&error, error.message()))?;
    T::deserialize(document).map_err(|error| in_line(&error, &without_input(error.message())))
}

/// Serde writes `PROBLEM INPUT, expected FORM`. Of a missing field it knows only the name.
fn without_input(message: &str) -> String {
    if message.starts_with("missing field ") {
        return message.to_owned();
    }
    let what = if message.starts_with("unknown field ") {
        "unknown key"
    } else {
        "invalid value"
    };
    match message.rsplit_once(", expected ") {
        Some((_, form)) => format!("{what}, expected {form}"),
        None => what.to_owned(),
    }
}
