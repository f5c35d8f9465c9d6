//! Parses user input: option values and text files.

pub(crate) mod file;
pub(crate) mod toml_file;
pub(crate) mod values;
pub(crate) mod windows_text;

/// The name of standard input in place of a path.
pub(crate) const STDIN: &str = "-";
