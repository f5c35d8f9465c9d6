//! The sections of PEM text, from `-----BEGIN LABEL-----` to `-----END LABEL-----`.

use rustls_pki_types::pem::{self, PemObject, SectionKind};

use crate::error::PemError;

/// The mark that some editors write at the beginning of a UTF-8 file.
pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';
const DASHES: &str = "-----";

/// The kind of a section, and its content in DER.
pub(crate) type Section = (SectionKind, Vec<u8>);

/// All sections of the kinds that TLS knows. The errors of the library quote lines of the text, so
/// only their kind is kept.
pub(crate) fn all(text: &str) -> Result<Vec<Section>, PemError> {
    let read = |section: Result<Section, _>| match section {
        Ok(section) => check_length(&section.1).map(|()| section),
        Err(_) if text.contains("-----\\") => Err(PemError::ESCAPED),
        Err(_) if text.contains(",ENCRYPTED") => Err(PemError::ENCRYPTED),
        Err(pem::Error::MissingSectionEnd { .. }) => Err(PemError::TRUNCATED),
        Err(_) => Err(PemError::DAMAGED),
    };
    Section::pem_slice_iter(one_marker_per_line(text).as_bytes())
        .map(read)
        .collect()
}

/// The library skips a section whose first line does not begin with its marker, without an error.
/// A bundle would lose a CA after a byte-order mark, or where files were joined without a newline.
fn one_marker_per_line(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    for line in text.replace(BYTE_ORDER_MARK, "").split(['\n', '\r']) {
        // Other text before a marker makes a comment of it.
        let parts = if line.trim_start().starts_with(DASHES) {
            usize::MAX
        } else {
            1
        };
        for part in line.splitn(parts, DASHES) {
            let is_marker = parts > 1 && (part.starts_with("BEGIN ") || part.starts_with("END "));
            let dashes = if is_marker { DASHES } else { "" };
            lines.extend([dashes, part, dashes, "\n"]);
        }
    }
    lines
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

/// The contents of the sections that have this type.
pub(crate) fn of_type<T: PemObject>(sections: &[Section]) -> impl Iterator<Item = T> {
    let copies = sections.iter().cloned();
    copies.filter_map(|(kind, der)| T::from_pem(kind, der))
}
