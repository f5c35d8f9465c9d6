//! Parses request headers.

use axum::http::{HeaderMap, HeaderName};

/// The items of a header that holds a comma-separated list.
pub(crate) fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).iter();
    values
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .map(str::trim)
}

/// All encodings that a header names, in lower case and separated by commas. Bytes that are not
/// ASCII are kept as an unknown encoding, unlike in [`list_items`].
pub(crate) fn encodings(headers: &HeaderMap, name: HeaderName) -> String {
    let values = headers.get_all(name).iter();
    let names: Vec<_> = values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(|name| String::from_utf8_lossy(name.trim_ascii()).to_ascii_lowercase())
        .filter(|name| !matches!(name.as_str(), "" | "identity"))
        .collect();
    names.join(", ")
}
