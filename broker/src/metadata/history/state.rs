//! The history of recent cluster changes, with their authors.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_protocol::internal::levels::HISTORY_EVICTION_LEVEL;

use crate::partition::codec::{CodecError, Reader, Writer};

/// Maximum number of entries. The oldest is evicted first.
pub(crate) const HISTORY_MAX: usize = 1_000;
/// From this many resets and replays on, a full history evicts the oldest of them. Any consumer can
/// make them, and they must not displace the changes of administrators.
const GROUP_MOVES_KEPT: usize = 100;
const TEXT_BYTES_MAX: usize = 256;

/// One change, as its author requested it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryEntry {
    /// Microseconds since the Unix epoch.
    pub time_us: u64,
    /// The author, such as `admin/alice`.
    pub principal: String,
    /// What was done, such as `topic.delete`.
    pub action: String,
    /// The topic, broker or principal; empty: the cluster.
    pub on: String,
    /// Human-readable details.
    pub detail: String,
}

impl HistoryEntry {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.time_us);
        for text in [&self.principal, &self.action, &self.on, &self.detail] {
            writer.text(text);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let time_us = reader.u64()?;
        let mut text = || {
            reader
                .text("bytes of a text in the history", TEXT_BYTES_MAX)
                .map(str::to_owned)
        };
        Ok(Self {
            time_us,
            principal: text()?,
            action: text()?,
            on: text()?,
            detail: text()?,
        })
    }

    /// Shortens texts that are longer than the stored format allows.
    pub(crate) fn clipped(mut self) -> Self {
        let texts = [
            &mut self.principal,
            &mut self.action,
            &mut self.on,
            &mut self.detail,
        ];
        for text in texts {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        self
    }

    fn is_group_move(&self) -> bool {
        matches!(self.action.as_str(), "group.reset" | "group.replay")
    }

    /// Whether it was made by `about`, or changed it.
    pub(crate) fn is_about(&self, about: &str) -> bool {
        about.is_empty()
            || [&self.principal, &self.on]
                .into_iter()
                .any(|text| text == about)
    }
}

/// The newest entries, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct History(VecDeque<Arc<HistoryEntry>>);

impl History {
    pub(crate) fn add(&mut self, entry: HistoryEntry, feature_level: u16) {
        if self.0.len() >= HISTORY_MAX {
            let surplus = self
                .surplus_group_move()
                .filter(|_| feature_level >= HISTORY_EVICTION_LEVEL);
            self.0.remove(surplus.unwrap_or(0));
        }
        self.0.push_back(Arc::new(entry));
    }

    fn surplus_group_move(&self) -> Option<usize> {
        let moves = self.0.iter().filter(|entry| entry.is_group_move()).count();
        let oldest = self.0.iter().position(|entry| entry.is_group_move());
        oldest.filter(|_| moves >= GROUP_MOVES_KEPT)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn about(&self, about: &str) -> Vec<Arc<HistoryEntry>> {
        let entries = self.0.iter().filter(|entry| entry.is_about(about));
        entries.cloned().collect()
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.0.len());
        for entry in &self.0 {
            entry.encode(writer);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let count = reader.count("changes in the history", HISTORY_MAX)?;
        let entries = (0..count).map(|_| HistoryEntry::decode(reader).map(Arc::new));
        Ok(Self(entries.collect::<Result<_, _>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_is_forgotten_first() {
        let mut history = History::default();
        for time_us in 0..1_002 {
            history.add(
                HistoryEntry {
                    time_us,
                    principal: "admin/alice".to_owned(),
                    action: "topic.delete".to_owned(),
                    on: format!("topic-{}", time_us % 2),
                    detail: String::new(),
                },
                HISTORY_EVICTION_LEVEL,
            );
        }
        let all = history.about("");
        assert_eq!((all.len(), all[0].time_us), (1_000, 2));
        assert_eq!(history.about("topic-1").len(), 500);
        assert_eq!(history.about("admin/alice").len(), 1_000);
        assert_eq!(history.about("admin/bob").len(), 0);
    }

    #[test]
    fn resets_and_replays_displace_few_other_changes() {
        let entry = |action: &str| HistoryEntry {
            time_us: 1,
            principal: String::new(),
            action: action.to_owned(),
            on: action.to_owned(),
            detail: String::new(),
        };
        for (level, kept) in [(5, 0), (6, HISTORY_MAX - GROUP_MOVES_KEPT)] {
            let mut history = History::default();
            for action in ["access.change", "group.reset", "group.replay"] {
                for _ in 0..HISTORY_MAX {
                    history.add(entry(action), level);
                }
            }
            assert_eq!(history.about("access.change").len(), kept);
            assert_eq!(history.about("group.replay").len(), HISTORY_MAX - kept);
        }
    }

    #[test]
    fn long_texts_are_cut_at_a_character() {
        let entry = HistoryEntry {
            time_us: 1,
            principal: String::new(),
            action: String::new(),
            on: String::new(),
            detail: "é".repeat(200),
        };
        assert_eq!(entry.clipped().detail.len(), 256);
    }
}
