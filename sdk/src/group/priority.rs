//! Which topic a member with `group.priority` takes its next record from. No I/O; the time is an
//! argument.

use std::time::Duration;

use quorate_protocol::TopicPatterns;

/// How long a member waits for the broker of an earlier topic before it takes a record of a later
/// one.
const WAIT: Duration = Duration::from_millis(5);

/// How many records a member has prefetched. One that has few asks all brokers at once, and the one
/// with the preferred topic need not answer first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reserve {
    /// The application is slow, so the wait costs little.
    None,
    /// The topic of the last record may have more that have not arrived yet.
    Few,
    Many,
}

/// The choices of one member.
#[derive(Debug)]
pub(super) struct TopicPriority {
    topics: TopicPatterns,
    /// How many records were delivered.
    turn: u64,
    /// The position of the last one's topic.
    last: usize,
    /// When the wait for the next record is over.
    waits_until: Option<Duration>,
}

impl TopicPriority {
    pub(super) const fn new(topics: TopicPatterns) -> Self {
        Self {
            topics,
            turn: 0,
            last: 0,
            waits_until: None,
        }
    }

    /// A topic's position in the member's list of topics.
    pub(super) fn position(&self, topic: &str) -> usize {
        self.topics.position(topic).unwrap_or_default()
    }

    /// The rank of a position for the next record; 0 comes first.
    pub(super) fn rank(&self, position: usize) -> usize {
        self.topics.rank(position, self.turn)
    }

    /// Until when records of this rank have to wait, if no better one has arrived.
    pub(super) fn wait(
        &mut self,
        rank: usize,
        reserve: Reserve,
        now: Duration,
    ) -> Option<Duration> {
        let expected = match reserve {
            Reserve::None => 0,
            Reserve::Few => self.rank(self.last),
            Reserve::Many => return None,
        };
        let until = (rank > expected).then(|| *self.waits_until.get_or_insert(now + WAIT));
        until.filter(|until| *until > now)
    }

    /// Counts a delivery from the topic at this position. Returns the number of the record, from 1.
    pub(super) fn delivered(&mut self, position: usize) -> u64 {
        self.last = position;
        self.waits_until = None;
        self.turn += 1;
        self.turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    fn priority() -> TopicPriority {
        TopicPriority::new(TopicPatterns::new(["urgent", "bulk"].into_iter()).unwrap())
    }

    #[test]
    fn slow_member_waits_once_for_an_earlier_topic() {
        let mut priority = priority();
        for _ in 0..2 {
            assert_eq!(priority.wait(0, Reserve::None, NOW), None);
            assert_eq!(priority.wait(1, Reserve::None, NOW), Some(NOW + WAIT));
            assert_eq!(priority.wait(1, Reserve::None, NOW + WAIT), None);
            priority.delivered(1);
        }
    }

    #[test]
    fn fast_member_waits_only_after_a_record_of_an_earlier_topic() {
        let mut priority = priority();
        priority.delivered(1);
        assert_eq!(priority.wait(1, Reserve::Few, NOW), None);
        priority.delivered(0);
        assert_eq!(priority.wait(1, Reserve::Many, NOW), None);
        assert_eq!(priority.wait(1, Reserve::Few, NOW), Some(NOW + WAIT));
    }
}
