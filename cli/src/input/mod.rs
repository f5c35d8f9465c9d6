//! Parses user input: option values and text files.

pub(crate) mod bare_numbers;
pub(crate) mod values;
pub(crate) mod windows_text;
