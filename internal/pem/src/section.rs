//! The sections of PEM text, from `-----BEGIN LABEL-----` to `-----END LABEL-----`.

use rustls_pki_types::pem::{self, PemObject, SectionKind};

use crate::error::PemError;

/// The mark that some editors write at the beginning of a UTF-8 file.
pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';
const DASHES: &str = "-----";

/// The sections whose label ends with `label`, in their order. Damage in other sections does not
/// count, so a key and its certificate may share a file.
pub(crate) fn read<T: PemObject>(
    text: &str,
    label: &str,
) -> impl Iterator<Item = Result<T, PemError>> {
    labelled(text, label).filter_map(|section| {
        // The errors of the library quote lines of the text, so only their kind is kept.
        let error = match <(SectionKind, Vec<u8>)>::from_pem_slice(section.as_bytes()) {
            Ok((kind, der)) => {
                return check_length(&der)
                    .map(|()| T::from_pem(kind, der))
                    .transpose();
            }
            Err(pem::Error::NoItemsFound) => return None,
            Err(_) if section.contains('\\') => PemError::ESCAPED,
            Err(_) if section.contains(",ENCRYPTED") => PemError::ENCRYPTED,
            Err(pem::Error::MissingSectionEnd { .. }) => PemError::TRUNCATED,
            Err(_) => PemError::DAMAGED,
        };
        Some(Err(error))
    })
}

/// Whether the label of a section ends with `label`.
pub(crate) fn has(text: &str, label: &str) -> bool {
    labelled(text, label).next().is_some()
}

fn labelled(text: &str, label: &str) -> impl Iterator<Item = String> {
    let end = format!("{label}{DASHES}");
    let sections = split(text).into_iter();
    sections.filter(move |section| {
        section
            .lines()
            .next()
            .is_some_and(|first| first.ends_with(&end))
    })
}

/// The text from each BEGIN marker to the next, with every marker on a line of its own. The library
/// skips a section whose line does not begin with the marker, without an error. A bundle would lose
/// a CA after a byte-order mark, or where files were joined without a newline.
fn split(text: &str) -> Vec<String> {
    let mut sections: Vec<String> = Vec::new();
    for line in text.replace(BYTE_ORDER_MARK, "").split(['\n', '\r']) {
        // Other text before a marker makes a comment of it.
        let has_markers = line.trim_start().starts_with(DASHES);
        for part in line.split(DASHES) {
            let begins = has_markers && part.starts_with("BEGIN ");
            let is_marker = begins || part.starts_with("END ");
            sections.extend(begins.then(String::new));
            if let Some(section) = sections.last_mut() {
                let dashes = if is_marker { DASHES } else { "" };
                section.extend([dashes, part, dashes, "\n"]);
            }
        }
    }
    sections
}

/// Base64 without some of its lines is still valid, but DER declares its length.
fn check_length(der: &[u8]) -> Result<(), PemError> {
    let (length, content) = match der {
        [0x30, short @ 0..=0x7f, content @ ..] => (u32::from(*short), content),
        [0x30, 0x81, a, content @ ..] => (u32::from(*a), content),
        [0x30, 0x82, a, b, content @ ..] => (u32::from_be_bytes([0, 0, *a, *b]), content),
        [0x30, 0x83, a, b, c, content @ ..] => (u32::from_be_bytes([0, *a, *b, *c]), content),
        _ => return Err(PemError::DAMAGED),
    };
    let is_whole = u32::try_from(content.len()) == Ok(length);
    is_whole.then_some(()).ok_or(PemError::TRUNCATED)
}
