//! Divides a batch among the partitions of a topic that has grown.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::{BatchBuilder, ErrorCode, Outcome};

use crate::error::{Error, Result};
use crate::producer::partitioner::PartitionChooser;
use crate::producer::rebuild::{append, bytes_of, for_each_record};

/// What decides where the messages of a batch go.
pub(super) struct SplitRule<'a> {
    /// Has the new count.
    pub(super) chooser: &'a PartitionChooser,
    /// Where the batch was to go.
    pub(super) partition: u32,
    /// Whether the application has named the partition of the message at this index.
    pub(super) is_named: &'a dyn Fn(u32) -> bool,
    pub(super) is_atomic: bool,
    pub(super) has_condition: bool,
}

/// The messages of a batch that go to one partition.
#[derive(Debug)]
pub(super) struct BatchPart {
    pub(super) partition: u32,
    pub(super) builder: BatchBuilder,
    /// Their indexes in the batch, ascending.
    pub(super) indexes: Vec<u32>,
}

/// An atomic batch has one part.
pub(super) fn split(batch: &BatchBuilder, rule: &SplitRule<'_>) -> Result<Vec<BatchPart>> {
    let bytes = bytes_of(batch);
    let (mut required, mut first_id) = (Vec::new(), None);
    for_each_record(&bytes, |index, record| {
        first_id = first_id.or(record.id);
        required.push(if (rule.is_named)(index) {
            Some(rule.partition)
        } else {
            // In an atomic batch, messages without a key follow the others.
            let id = record.id.filter(|_| !rule.is_atomic);
            rule.chooser.required(record.key, id)
        });
        Ok(())
    })?;
    if rule.is_atomic && required.iter().all(Option::is_none) {
        required = vec![rule.chooser.required(None, first_id)];
    }
    let others = if rule.is_atomic || rule.has_condition {
        partition_of_all(&required, rule)?
    } else {
        rule.partition
    };

    let mut parts = BTreeMap::new();
    for_each_record(&bytes, |index, record| {
        let partition = required.get(index as usize).copied().flatten();
        let partition = partition.unwrap_or(others);
        let part = parts.entry(partition).or_insert_with(|| BatchPart {
            partition,
            builder: BatchBuilder::new(0),
            indexes: Vec::new(),
        });
        part.indexes.push(index);
        append(&mut part.builder, record)
    })?;
    Ok(parts.into_values().collect())
}

/// The partition of messages that cannot be separated.
fn partition_of_all(required: &[Option<u32>], rule: &SplitRule<'_>) -> Result<u32> {
    let mut partitions = BTreeSet::from_iter(required.iter().flatten().copied());
    let first = partitions.pop_first().unwrap_or(rule.partition);
    let refusal = match partitions.first() {
        Some(second) => Error::invalid(format!(
            "the topic has grown, and the atomic batch spans the partitions {first} and {second} now"
        ))
        .with_help("give its messages the same key or the same partition"),
        None if rule.has_condition && first != rule.partition => {
            let message = format!(
                "the topic has grown: the key belongs to partition {first} now, but the expected \
                 offset is one of partition {}",
                rule.partition
            );
            Error::new(ErrorCode::PRECONDITION_FAILED, message)
                .with_help("read the end of the key's new partition, and decide again")
        }
        None => return Ok(first),
    };
    Err(refusal.with_outcome(Outcome::NotApplied))
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{RecordDraft, partition_of_key};

    use super::*;
    use crate::config::Partitioner;

    fn key_of(partition: u32) -> Option<[u8; 1]> {
        let mut keys = (0..=u8::MAX).map(|byte| [byte]);
        keys.find(|key| partition_of_key(key, 2) == partition)
    }

    /// Splits a batch of partition 0 in two. The message at index 3 has named that partition.
    fn parts(keys: &[Option<[u8; 1]>], is_atomic: bool, has_condition: bool) -> Result<String> {
        let mut batch = BatchBuilder::new(0);
        for key in keys {
            let record = RecordDraft {
                key: key.as_ref().map(|key| &key[..]),
                value: Some(b"v"),
                headers: &[],
                timestamp_us: 1,
                id: None,
            };
            batch.push(&record).unwrap();
        }
        let rule = SplitRule {
            chooser: &PartitionChooser::new(Partitioner::Hash, 2, 0),
            partition: 0,
            is_named: &|index| index == 3,
            is_atomic,
            has_condition,
        };
        let parts = split(&batch, &rule)?.into_iter();
        Ok(parts
            .map(|part| format!("{}{:?}", part.partition, part.indexes))
            .collect())
    }

    #[test]
    fn only_a_key_moves_a_message_that_names_no_partition() {
        let keys = [key_of(1), key_of(0), None, key_of(1), key_of(1)];
        assert_eq!(parts(&keys, false, false).unwrap(), "0[1, 2, 3]1[0, 4]");
    }

    #[test]
    fn atomic_batch_moves_whole_or_fails() {
        assert_eq!(parts(&[None, key_of(1)], true, false).unwrap(), "1[0, 1]");
        let spanning = parts(&[key_of(0), key_of(1)], true, false).unwrap_err();
        assert_eq!(spanning.code(), ErrorCode::INVALID_ARGUMENT);
    }

    #[test]
    fn expected_offset_never_applies_to_another_partition() {
        assert_eq!(parts(&[key_of(0)], false, true).unwrap(), "0[0]");
        let moved = parts(&[key_of(1)], false, true).unwrap_err();
        assert_eq!(moved.code(), ErrorCode::PRECONDITION_FAILED);
    }
}
