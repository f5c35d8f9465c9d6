//! The encoding of topic quotas, and of the command that changes them.

use quorate_protocol::internal::levels::REDRIVE_QUOTA_LEVEL;
use quorate_protocol::{ChangeTopicQuota, QUOTAS_MAX, Text, TopicLimits};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::quotas::{TopicQuota, TopicQuotaTable};

const PATTERN_BYTES_MAX: usize = 128;

pub(crate) fn encode_topic_quota_change(writer: &mut Writer, change: &ChangeTopicQuota) {
    writer.text(change.pattern.as_str());
    writer.u8(u8::from(change.bytes.is_some()));
    writer.u64(change.bytes.unwrap_or_default());
    for count in [change.topics, change.partitions, change.min_replicas] {
        writer.u8(u8::from(count.is_some()));
        writer.u32(count.unwrap_or_default());
    }
    writer.u8(u8::from(change.remove));
}

pub(crate) fn decode_topic_quota_change(
    reader: &mut Reader<'_>,
) -> Result<ChangeTopicQuota, CodecError> {
    let mut change = ChangeTopicQuota {
        pattern: Text::clipped(&decode_pattern(reader)?),
        bytes: reader.flag()?.then_some(reader.u64()?),
        ..ChangeTopicQuota::default()
    };
    for count in [
        &mut change.topics,
        &mut change.partitions,
        &mut change.min_replicas,
    ] {
        *count = reader.flag()?.then_some(reader.u32()?);
    }
    change.remove = reader.flag()?;
    Ok(change)
}

/// Leaves out the counts of topics and partitions, which follow from the topics.
pub(crate) fn encode_topic_quotas(writer: &mut Writer, table: &TopicQuotaTable) {
    writer.u64(table.version);
    writer.count(table.by_pattern.len());
    for (pattern, TopicQuota { limits, .. }) in &table.by_pattern {
        writer.text(pattern);
        writer.u64(limits.bytes);
        for count in [limits.topics, limits.partitions, limits.min_replicas] {
            writer.u32(count);
        }
    }
}

/// `topics` has the name and the number of partitions of each topic.
pub(crate) fn decode_topic_quotas<'a>(
    reader: &mut Reader<'_>,
    feature_level: u16,
    topics: impl Iterator<Item = (&'a str, u32)>,
) -> Result<TopicQuotaTable, CodecError> {
    let mut table = TopicQuotaTable {
        version: reader.u64()?,
        counts_by_owner: feature_level >= REDRIVE_QUOTA_LEVEL,
        ..TopicQuotaTable::default()
    };
    if table.version == 0 {
        return Err(CodecError::Invalid("the topic quotas have no version"));
    }
    for _ in 0..reader.count("topic quotas", QUOTAS_MAX)? {
        let pattern = decode_pattern(reader)?;
        if table
            .by_pattern
            .last_key_value()
            .is_some_and(|(last, _)| *last >= pattern)
        {
            return Err(CodecError::Invalid("the topic quotas are not in order"));
        }
        let mut limits = TopicLimits {
            bytes: reader.u64()?,
            ..TopicLimits::default()
        };
        for count in [
            &mut limits.topics,
            &mut limits.partitions,
            &mut limits.min_replicas,
        ] {
            *count = reader.u32()?;
        }
        table.by_pattern.entry(pattern).or_default().limits = limits;
    }
    topics.for_each(|(name, partitions)| table.add(name, partitions));
    Ok(table)
}

fn decode_pattern(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let pattern = reader.text("bytes of a quota's pattern", PATTERN_BYTES_MAX)?;
    Ok(pattern.to_owned())
}
