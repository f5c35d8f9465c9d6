//! Encodes the growths of topics, for commands and the checkpoint.

use std::sync::Arc;

use quorate_protocol::{BOUNDARIES_MAX, Body, Growths, TopicId};

use crate::metadata::state::limits::TOPICS_MAX;
use crate::metadata::state::topology::{Topic, Topology};
use crate::partition::codec::{CodecError, Reader, Writer};

/// A boundary has at most 10 bytes, and the rest is for the other fields of the growths.
const GROWTHS_BYTES_MAX: usize = BOUNDARIES_MAX * 12;

pub(crate) fn encode_growths(writer: &mut Writer, growths: &Growths) {
    writer.bytes(&growths.to_bytes());
}

pub(crate) fn decode_growths(reader: &mut Reader<'_>) -> Result<Growths, CodecError> {
    let bytes = reader.bytes("bytes of growths", GROWTHS_BYTES_MAX)?;
    Growths::from_bytes(bytes).map_err(|_| CodecError::Invalid("growths are malformed"))
}

pub(crate) fn encode_grown_topics(writer: &mut Writer, topology: &Topology) {
    writer.count(topology.grown.len());
    for topic in topology.grown_topics() {
        writer.u128(topic.id.get());
        // No topic has 0 partitions.
        writer.u32(topic.growing_from.unwrap_or(0));
        encode_growths(writer, &topic.growths);
    }
}

pub(crate) fn decode_grown_topics(
    reader: &mut Reader<'_>,
    topology: &mut Topology,
) -> Result<(), CodecError> {
    for _ in 0..reader.count("topics", TOPICS_MAX)? {
        let found = topology.topic(TopicId::new(reader.u128()?));
        let Some(topic) = found.filter(|topic| !topic.has_grown()) else {
            return Err(CodecError::Invalid("a topic is unknown or appears twice"));
        };

        let topic = Topic {
            growing_from: Some(reader.u32()?).filter(|count| *count > 0),
            growths: Arc::new(decode_growths(reader)?),
            ..Topic::clone(topic)
        };
        let shown = topic.shown_partitions();
        if !topic.has_grown() || shown > topic.partition_count() || !topic.growths.fit(shown) {
            return Err(CodecError::Invalid("growths do not fit their topic"));
        }
        topology.put_topic(topic);
    }
    Ok(())
}
