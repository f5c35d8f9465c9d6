//! Chooses the partition of a message.
//!
//! Every client must choose in the same way: by [`partition_of_key`]. Without a key, the message
//! id's 16 bytes are hashed, big-endian as in its text. Without both, the partitions take
//! *turns*. A turn ends when a batch is full, or after a short time.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{MessageId, partition_of_key};

use crate::config::Partitioner;
use crate::error::{Error, Result};
use crate::message::{Message, MessageRef};

/// The longest turn. It spans many receipts, so few batches end early because of it.
const TURN_US_MAX: u64 = 50_000;

/// Orders the candidates for the next turn: less is better, and the default is the best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TurnRank {
    pub(super) lacks_leader: bool,
    /// The producer's messages that have no result yet.
    pub(super) in_flight: u64,
}

/// Chooses partitions of one topic.
#[derive(Debug)]
pub(super) struct PartitionChooser {
    kind: Partitioner,
    /// The topic is compacted, so only the key decides.
    compacted: bool,
    partitions: AtomicU32,
    /// The partition whose turn it is.
    current: AtomicU32,
    /// By the wall clock, which each send reads anyway.
    turn_began_us: AtomicU64,
    turn_us: u64,
}

impl PartitionChooser {
    /// The turns begin at `start`, so that producers use different partitions.
    pub(super) fn new(kind: Partitioner, partitions: u32, start: u32) -> Self {
        let partitions = partitions.max(1);
        Self {
            kind,
            compacted: false,
            partitions: AtomicU32::new(partitions),
            current: AtomicU32::new(start % partitions),
            turn_began_us: AtomicU64::new(0),
            turn_us: TURN_US_MAX,
        }
    }

    /// This partitioner for a topic that may be compacted.
    pub(super) fn compacted(self, compacted: bool) -> Self {
        Self { compacted, ..self }
    }

    /// Lets a turn last for as long as a batch lingers.
    pub(super) fn lingering(self, linger: Duration) -> Self {
        let turn_us = TURN_US_MAX.max(micros(linger));
        Self { turn_us, ..self }
    }

    /// How many partitions are used.
    #[inline]
    pub(super) fn partitions(&self) -> u32 {
        self.partitions.load(Ordering::Relaxed)
    }

    /// The topic has more partitions now: keys are spread over all of them from here on.
    pub(super) fn grow(&self, partitions: u32) {
        self.partitions.fetch_max(partitions, Ordering::Relaxed);
    }

    /// The partition of a message among `count`, which is or was [`Self::partitions`].
    pub(super) fn choose(&self, message: &MessageRef<'_>, count: u32) -> Result<u32> {
        if self.compacted
            && let Some(key) = message.key
            && message.partition.is_none_or(|named| named < count)
        {
            return required_partition(partition_of_key(key, count), message.partition);
        }
        if let Some(partition) = message.partition {
            if partition < count {
                return Ok(partition);
            }
            return Err(Error::new(
                quorate_protocol::ErrorCode::UNKNOWN_PARTITION,
                format!("there is no partition {partition}; the topic has {count}"),
            ));
        }
        if count == 1 {
            return Ok(0);
        }
        let required = self.required_among(count, message.key, message.id);
        Ok(required.unwrap_or_else(|| self.current.load(Ordering::Relaxed)))
    }

    /// The partition that a key or an id demands, for a message that names none.
    pub(super) fn required(&self, key: Option<&[u8]>, id: Option<MessageId>) -> Option<u32> {
        self.required_among(self.partitions(), key, id)
    }

    #[inline]
    fn required_among(&self, count: u32, key: Option<&[u8]>, id: Option<MessageId>) -> Option<u32> {
        match (self.kind, key, id) {
            (Partitioner::Hash, Some(key), _) => Some(partition_of_key(key, count)),
            (Partitioner::Hash, None, Some(id)) => {
                Some(partition_of_key(&id.get().to_be_bytes(), count))
            }
            _ => None,
        }
    }

    /// Whether the application can know the partition of a message.
    pub(super) fn is_determined(&self, message: &Message) -> bool {
        let uses_keys = self.compacted || matches!(self.kind, Partitioner::Hash);
        message.partition.is_some()
            || (uses_keys && message.key.is_some())
            || self.partitions() == 1
    }

    pub(super) fn hashed(&self, bytes: &[u8]) -> u32 {
        partition_of_key(bytes, self.partitions())
    }

    /// The partition that this message would go to, if its turn has lasted too long.
    ///
    /// Turns of [`Partitioner::Sticky`] have no time limit. They carry ids too, and only the same
    /// partition recognises a repeated one.
    #[inline]
    pub(super) fn expired_turn(&self, message: &MessageRef<'_>, now_us: u64) -> Option<u32> {
        let is_expired = self.partitions() > 1
            && matches!(
                (self.kind, message.key, message.id, message.partition),
                (Partitioner::Hash, None, None, None)
            )
            && now_us.abs_diff(self.turn_began_us.load(Ordering::Relaxed)) > self.turn_us;
        is_expired.then(|| self.current.load(Ordering::Relaxed))
    }

    /// If it is the turn of `partition`, passes it to the next one with the best rank. A slow
    /// partition would otherwise fill the buffers that all of them share.
    pub(super) fn end_turn(&self, partition: u32, now_us: u64, rank_of: impl Fn(u32) -> TurnRank) {
        let count = self.partitions();
        if count == 1 || self.current.load(Ordering::Relaxed) != partition {
            return;
        }
        self.turn_began_us.store(now_us, Ordering::Relaxed);

        let mut next = partition;
        let mut best = None;
        for candidate in (1..=count).map(|step| (partition + step) % count) {
            let rank = rank_of(candidate);
            if best.is_none_or(|best| rank < best) {
                next = candidate;
                best = Some(rank);
            }
            if rank == TurnRank::default() {
                break;
            }
        }

        // Another thread may have moved on already.
        let _ =
            self.current
                .compare_exchange(partition, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// The partition of a key in a compacted topic, unless the message names another one.
fn required_partition(own: u32, named: Option<u32>) -> Result<u32> {
    match named {
        Some(named) if named != own => Err(Error::invalid(format!(
            "the message names partition {named}, but the topic is compacted and keeps its key in partition {own}, where `get` \
             looks for it: leave the partition out"
        ))),
        _ => Ok(own),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(chooser: &PartitionChooser, message: &Message) -> Result<u32> {
        message.with_ref(|message| chooser.choose(message, chooser.partitions()))
    }

    #[test]
    fn partition_of_a_key_is_the_same_in_every_client() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 12, 0);
        let at = |key: &'static str| choose(&chooser, &Message::new("x").key(key)).unwrap();
        assert_eq!(at("123456789"), 0xac70_81cc % 12);
        assert_eq!(at("c1"), at("c1"));
    }

    #[test]
    fn message_id_determines_the_partition_without_a_key() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 7, 3);
        let message = Message::new("x").id(MessageId::new(42));
        let first = choose(&chooser, &message).unwrap();
        chooser.end_turn(3, 0, |_| TurnRank::default());
        assert_eq!(choose(&chooser, &message).unwrap(), first);
    }

    #[test]
    fn keyless_messages_use_one_partition_until_its_turn_ends() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 3, 2);
        let at = || choose(&chooser, &Message::new("x")).unwrap();
        assert_eq!((at(), at()), (2, 2));
        chooser.end_turn(2, 0, |_| TurnRank::default());
        assert_eq!(at(), 0);
        chooser.end_turn(2, 0, |_| TurnRank::default());
        assert_eq!(at(), 0);
    }

    fn is_expired(chooser: &PartitionChooser, message: &Message, now_us: u64) -> bool {
        message.with_ref(|message| chooser.expired_turn(message, now_us).is_some())
    }

    #[test]
    fn turn_ends_after_its_time_or_a_longer_linger() {
        let plain = Message::new("x");
        let began_us = 9_000_000;

        for (linger_ms, turn_us) in [(0, TURN_US_MAX), (2_000, 2_000_000)] {
            let chooser = PartitionChooser::new(Partitioner::Hash, 3, 0)
                .lingering(Duration::from_millis(linger_ms));
            chooser.end_turn(0, began_us, |_| TurnRank::default());

            assert!(!is_expired(&chooser, &plain, began_us + turn_us));
            assert!(is_expired(&chooser, &plain, began_us + turn_us + 1));
            // The clock was set back.
            assert!(is_expired(&chooser, &plain, began_us - turn_us - 1));
        }
    }

    #[test]
    fn time_moves_no_message_with_a_key_or_an_id() {
        let plain = || Message::new("x");
        let hash = PartitionChooser::new(Partitioner::Hash, 3, 0);
        let sticky = PartitionChooser::new(Partitioner::Sticky, 3, 0);

        for message in [
            plain().key("k"),
            plain().id(MessageId::new(1)),
            plain().partition(0),
        ] {
            assert!(!is_expired(&hash, &message, u64::MAX));
            assert!(!is_expired(&sticky, &message, u64::MAX));
        }
        assert!(!is_expired(&sticky, &plain(), u64::MAX));
    }

    #[test]
    fn turn_skips_slow_partitions_and_those_without_a_leader() {
        let next = |in_flight: [u64; 4], leaderless: &[u32]| {
            let chooser = PartitionChooser::new(Partitioner::Hash, 4, 0);
            chooser.end_turn(0, 0, |partition| TurnRank {
                lacks_leader: leaderless.contains(&partition),
                in_flight: in_flight[partition as usize],
            });
            choose(&chooser, &Message::new("x")).unwrap()
        };

        assert_eq!(next([5, 5, 5, 5], &[]), 1);
        assert_eq!(next([0, 1, 0, 0], &[]), 2);
        assert_eq!(next([9, 0, 7, 3], &[1]), 3);
        assert_eq!(next([9, 0, 0, 0], &[1, 2, 3]), 0);
        assert_eq!(next([0, 0, 0, 0], &[0, 1, 2, 3]), 1);
    }

    #[test]
    fn explicit_partition_overrides_the_key_and_must_exist() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 3, 0);
        let message = |partition| Message::new("x").key("k").partition(partition);
        assert_eq!(choose(&chooser, &message(2)).unwrap(), 2);
        assert!(choose(&chooser, &message(3)).is_err());
    }
}
