//! Lists the newest changes of the cluster.

use quorate_protocol::{Bounded, HistoryEntryText, HistoryList, Text};

use crate::metadata::handle::Metadata;

impl Metadata {
    /// The newest changes of a topic, broker or principal, or by it; all for an empty text.
    #[must_use]
    pub fn history(&self, about: &str) -> HistoryList {
        let entries = self.shared.applied.state.read().history.about(about);
        let entries = entries.iter().map(|entry| HistoryEntryText {
            time_us: entry.time_us,
            principal: Text::clipped(&entry.principal),
            action: Text::clipped(&entry.action),
            on: Text::clipped(&entry.on),
            detail: Text::clipped(&entry.detail),
        });
        HistoryList {
            entries: Bounded::clipped(entries),
        }
    }
}
