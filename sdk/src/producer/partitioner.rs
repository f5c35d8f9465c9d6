//! Chooses the partition of a message.
//!
//! Every client must choose in the same way: by [`partition_of_key`]. Without a key, the message
//! id's 16 bytes are hashed, big-endian as in its text. Without both, one partition is used until
//! its batch is full.

use std::sync::atomic::{AtomicU32, Ordering};

use quorate_protocol::partition_of_key;

use crate::config::Partitioner;
use crate::error::{Error, Result};
use crate::message::{Message, MessageRef};

/// Chooses partitions of one topic.
#[derive(Debug)]
pub(super) struct PartitionChooser {
    kind: Partitioner,
    /// The topic is compacted, so only the key decides.
    compacted: bool,
    partitions: AtomicU32,
    sticky: AtomicU32,
}

impl PartitionChooser {
    /// `start` is the first partition of messages without key and id, so that producers use
    /// different ones.
    pub(super) fn new(kind: Partitioner, partitions: u32, start: u32) -> Self {
        let partitions = partitions.max(1);
        Self {
            kind,
            compacted: false,
            partitions: AtomicU32::new(partitions),
            sticky: AtomicU32::new(start % partitions),
        }
    }

    /// The same for a topic that may be compacted.
    pub(super) fn compacted(self, compacted: bool) -> Self {
        Self { compacted, ..self }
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

    pub(super) fn choose(&self, message: &MessageRef<'_>) -> Result<u32> {
        if self.compacted
            && let Some(key) = message.key
            && message
                .partition
                .is_none_or(|named| named < self.partitions())
        {
            return required_partition(self.hashed(key), message.partition);
        }
        if let Some(partition) = message.partition {
            let count = self.partitions();
            if partition < count {
                return Ok(partition);
            }
            return Err(Error::new(
                quorate_protocol::ErrorCode::UNKNOWN_PARTITION,
                format!("there is no partition {partition}; the topic has {count}"),
            ));
        }
        if self.partitions() == 1 {
            return Ok(0);
        }
        Ok(match (self.kind, message.key, message.id) {
            (Partitioner::Hash, Some(key), _) => self.hashed(key),
            (Partitioner::Hash, None, Some(id)) => self.hashed(&id.get().to_be_bytes()),
            _ => self.sticky.load(Ordering::Relaxed),
        })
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

    /// Moves messages without key and id to the next partition, because the batch of `partition` is
    /// full.
    pub(super) fn batch_is_full(&self, partition: u32) {
        let next = (partition + 1) % self.partitions();
        // Another thread may have moved on already.
        let _ = self
            .sticky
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
    use quorate_protocol::MessageId;

    use super::*;

    fn choose(chooser: &PartitionChooser, message: &Message) -> Result<u32> {
        message.with_ref(|message| chooser.choose(message))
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
        chooser.batch_is_full(3);
        assert_eq!(choose(&chooser, &message).unwrap(), first);
    }

    #[test]
    fn keyless_messages_use_one_partition_until_its_batch_is_full() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 3, 2);
        let at = || choose(&chooser, &Message::new("x")).unwrap();
        assert_eq!((at(), at()), (2, 2));
        chooser.batch_is_full(2);
        assert_eq!(at(), 0);
        chooser.batch_is_full(2);
        assert_eq!(at(), 0);
    }

    #[test]
    fn explicit_partition_overrides_the_key_and_must_exist() {
        let chooser = PartitionChooser::new(Partitioner::Hash, 3, 0);
        let message = |partition| Message::new("x").key("k").partition(partition);
        assert_eq!(choose(&chooser, &message(2)).unwrap(), 2);
        assert!(choose(&chooser, &message(3)).is_err());
    }
}
