//! Parses request headers.

use axum::http::{HeaderMap, HeaderName};

/// The items of a header that holds a comma-separated list.
pub(crate) fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).iter();
    values
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .map(str::trim)
}
