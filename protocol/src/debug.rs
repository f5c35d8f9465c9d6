//! Bodies of the request with which an administrator collects a debug bundle from each broker.

use serde::{Deserialize, Serialize};

use crate::bounded::Text;
use crate::message::bodies;
use crate::wire_code::wire_code;

wire_code! {
    /// A part of what a broker reports about itself.
    DebugPart(u16) {
        /// Its version, and whether it is live and ready, as JSON.
        HEALTH = 0,
        /// The configuration in use, as TOML with the source of each value.
        CONFIGURATION = 1,
        /// Its metrics, as OpenMetrics text.
        METRICS = 2,
        /// The newest lines of its log.
        LOG = 3,
        /// The checks of its machine, as JSON.
        DOCTOR = 4,
    }
}

/// Asks a broker for a part of its debug report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetDebugReport {
    /// The part.
    pub part: DebugPart,
}

/// The reply to [`GetDebugReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebugText {
    /// The part, up to the end of the last line that fits.
    pub text: Text<960_000>,
    /// How many bytes did not fit.
    pub left_out: u64,
}

impl DebugText {
    /// As many whole lines of a text as fit.
    #[must_use]
    pub fn of(whole: &str) -> Self {
        let mut text = Text::clipped(whole);
        if text.as_str().len() < whole.len() {
            let end = text.as_str().rfind('\n').map_or(0, |last| last + 1);
            text = Text::clipped(whole.get(..end).unwrap_or_default());
        }
        let left_out = u64::try_from(whole.len() - text.as_str().len()).unwrap_or(u64::MAX);
        Self { text, left_out }
    }
}

bodies! {
    GetDebugReport,
    DebugText,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_behind_a_line() {
        let fits = "123456789\n".repeat(95_999) + "1234567890";
        assert_eq!(DebugText::of(&fits).left_out, 0);
        let cut = DebugText::of(&(fits + "\n"));
        assert_eq!((cut.text.as_str().len(), cut.left_out), (959_990, 11));
    }
}
