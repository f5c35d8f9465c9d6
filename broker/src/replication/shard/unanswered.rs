//! The appends to one follower that it has not answered yet.
//!
//! A follower answers appends in their order. It also drops some without notice, for example while
//! its replica is closed; the answer to a later one then stands for them.

use std::collections::VecDeque;

use quorate_protocol::LogIndex;

use crate::replication::shard::send_window::{Answered, LanePosition};

/// An append in flight. One without entries has 0 bytes, and `last` equal to `previous`.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentAppend {
    pub(super) previous: LogIndex,
    pub(super) last: LogIndex,
    pub(super) bytes: usize,
    pub(super) position: LanePosition,
}

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    appends: VecDeque<SentAppend>,
    bytes: usize,
}

impl Unanswered {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, append: SentAppend) {
        self.bytes += append.bytes;
        self.appends.push_back(append);
    }

    /// The follower has the leader's log up to `index`.
    pub(super) fn accept(&mut self, index: LogIndex) -> Option<Answered> {
        // An empty append at `index` follows the one that ends there, and has its own answer.
        let is_stored =
            |sent: &&SentAppend| sent.last < index || (sent.last == index && sent.bytes > 0);
        match self.appends.iter().take_while(is_stored).count() {
            0 => self.remove_through(|sent| sent.bytes == 0 && sent.last <= index),
            count => {
                // A repeated probe or an empty append may still be in the lane, behind the append
                // that was answered and behind those of other groups.
                let answered = self.appends.iter().find(|sent| sent.last == index);
                let position = answered.filter(is_stored).map(|sent| sent.position);
                let all = self.remove(count)?;
                Some(Answered {
                    position: position.unwrap_or(all.position),
                    ..all
                })
            }
        }
    }

    /// The follower has rejected the append that follows `previous`.
    pub(super) fn reject(&mut self, previous: LogIndex) -> Option<Answered> {
        self.remove_through(|sent| sent.previous == previous)
    }

    /// Removes the first such append and those before it, none of which were stored.
    fn remove_through(&mut self, is_answered: impl Fn(&SentAppend) -> bool) -> Option<Answered> {
        let at = self.appends.iter().position(is_answered)?;
        Some(Answered {
            stored_bytes: 0,
            ..self.remove(at + 1)?
        })
    }

    fn remove(&mut self, count: usize) -> Option<Answered> {
        let position = self.appends.get(count - 1)?.position;
        let stored_bytes = self.appends.drain(..count).map(|sent| sent.bytes).sum();
        self.bytes -= stored_bytes;
        Some(Answered {
            position,
            stored_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::shard::send_window::{SendWindow, WindowBounds};

    /// Appends from `previous` to `last`, with one byte for each entry.
    fn sent(appends: &[(u64, u64)]) -> Unanswered {
        let (min, unused, max) = (1, 1, 1);
        let mut window = SendWindow::new(WindowBounds { min, unused, max });
        let mut unanswered = Unanswered::default();
        for (previous, last) in appends {
            let bytes = usize::try_from(last - previous).unwrap();
            unanswered.push(SentAppend {
                previous: LogIndex::new(*previous),
                last: LogIndex::new(*last),
                bytes,
                position: window.send(bytes, true, 0),
            });
        }
        unanswered
    }

    fn accept(unanswered: &mut Unanswered, index: u64) -> Option<(usize, usize)> {
        let answered = unanswered.accept(LogIndex::new(index))?;
        Some((answered.stored_bytes, unanswered.appends.len()))
    }

    #[test]
    fn answer_removes_its_append_and_the_earlier_ones() {
        let mut unanswered = sent(&[(0, 10), (10, 20), (20, 20), (20, 25)]);
        assert_eq!(accept(&mut unanswered, 9), None);
        assert_eq!(accept(&mut unanswered, 20), Some((20, 2)));
        assert_eq!(accept(&mut unanswered, 20), Some((0, 1)));
        assert_eq!(accept(&mut unanswered, 20), None);
        assert_eq!(unanswered.bytes(), 5);
    }

    #[test]
    fn answer_to_an_empty_append_removes_dropped_ones() {
        let mut probe = sent(&[(10, 20), (10, 10)]);
        assert_eq!(accept(&mut probe, 10), Some((0, 0)));
        let mut pipeline = sent(&[(10, 20), (20, 30), (30, 30), (30, 40)]);
        let answered = pipeline.reject(LogIndex::new(30)).unwrap();
        assert_eq!((answered.stored_bytes, pipeline.bytes()), (0, 10));
    }

    #[test]
    fn answer_to_a_probe_says_nothing_about_its_repetition() {
        let mut probes = sent(&[(10, 20), (10, 20), (10, 10)]);
        let first = probes.appends[0].position;
        let answered = probes.accept(LogIndex::new(20)).unwrap();
        assert_eq!((answered.position, probes.bytes()), (first, 0));
    }
}
