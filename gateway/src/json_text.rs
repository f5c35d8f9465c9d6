//! Serialises the gateway's own types, for which JSON has no failure.

use serde::Serialize;

/// The JSON text of a value that consists of strings, numbers and raw JSON.
#[expect(
    clippy::expect_used,
    reason = "an empty text would reach the client as if it were the value"
)]
pub(crate) fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of its maps are strings")
}
