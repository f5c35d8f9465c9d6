//! Reads the text of a TOML file, or of standard input in its place.

use std::io;
use std::io::Read;
use std::path::Path;

use serde::de::IgnoredAny;

use crate::failure::Failure;
use crate::input::STDIN;
use crate::input::windows_text::{decode_text, read_text};

/// The input of `apply` or `acl apply`.
pub(crate) struct TomlFile {
    /// What errors call the input.
    pub(crate) name: String,
    pub(crate) text: String,
}

impl TomlFile {
    /// `example` is the command that prints such a file.
    pub(crate) fn read(path: &Path, example: &str) -> Result<Self, Failure> {
        let (name, text) = if path == Path::new(STDIN) {
            let mut bytes = Vec::new();
            let read = io::stdin().read_to_end(&mut bytes);
            read.map_err(|error| Failure::system("cannot read standard input", &error))?;
            let text = decode_text(&bytes).ok_or_else(|| {
                Failure::usage("standard input is not UTF-8 or UTF-16 text")
                    .with_help("convert it to UTF-8")
            })?;
            ("standard input".to_owned(), text)
        } else {
            (path.display().to_string(), read_text(path)?)
        };
        if text.trim_start().starts_with('{') || serde_json::from_str::<IgnoredAny>(&text).is_ok() {
            let message = format!("{name} is JSON, but this command needs TOML");
            let help = format!("`{example}` prints TOML if you leave out --json");
            return Err(Failure::usage(message).with_help(help));
        }
        Ok(Self { name, text })
    }
}
