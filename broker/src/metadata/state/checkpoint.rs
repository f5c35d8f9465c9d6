//! Encodes the state of group 0 for a checkpoint, from which a broker recovers after a restart.
//!
//! Equal states have equal bytes. Bytes that do not encode exactly one state are refused. At
//! feature level 1 the format is version 1, so that a broker of version 0.1 can read it.
//!
//! A checkpoint may have 256 MiB. 200,000 moving partitions with 16 replicas, as many deleted ones
//! and 10,000 groups take 176 MB, and the other tables less than 48 MiB
//! (`largest_metadata_fits_into_a_checkpoint`). A new table or field has to keep that true.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::internal::levels::{CHECKPOINT_PARTS_LEVEL, GROUP_ORIGIN_LEVEL};
use quorate_protocol::{BrokerId, ByteSize, ClusterId, GroupId, GroupTag, ReplicaId, TopicId};

use crate::metadata::access::state::{decode_rules, encode_rules};
use crate::metadata::access::trial::AccessTrial;
use crate::metadata::balancer::state::Balancing;
use crate::metadata::boundaries::state::{decode_grown_topics, encode_grown_topics};
use crate::metadata::consumer_groups::owner::{decode_owners, encode_owners, has_owners};
use crate::metadata::consumer_groups::pause::{decode_pauses, encode_pauses};
use crate::metadata::consumer_groups::state::{
    decode_groups, decode_later_fields, decode_uses, encode_groups, encode_later_fields,
    encode_uses,
};
use crate::metadata::copies::marks::{decode_marks, encode_marks};
use crate::metadata::gateway_tokens::state::GatewayTokens;
use crate::metadata::history::state::History;
use crate::metadata::join_tokens::state::JoinTokens;
use crate::metadata::producers::state::ProducerIds;
use crate::metadata::quotas::state::{decode_quotas, encode_quotas};
use crate::metadata::quotas::topic_state::{decode_topic_quotas, encode_topic_quotas};
use crate::metadata::revocations::issuers::Issuers;
use crate::metadata::revocations::state::{decode_revocations, encode_revocations};
use crate::metadata::state::apply::{DeletedGroup, LastCommand, State};
use crate::metadata::state::command::decode_level;
use crate::metadata::state::encoding::{
    decode_broker, decode_flag, decode_ids, decode_name, decode_outcome, decode_replicas,
    decode_settings, encode_broker, encode_ids, encode_outcome, encode_replicas, encode_settings,
};
use crate::metadata::state::limits::{
    BROKERS_MAX, DELETED_MAX, PARTITIONS_MAX, PROPOSERS_MAX, TOPICS_MAX, to_usize,
};
use crate::metadata::state::topology::{Assignment, PlannedMove, Topic, Topology};
use crate::metadata::zones::state::{decode_zones, encode_zones};
use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::{TopicCopies, TopicCopy};

/// The format of feature level 1.
const VERSION_1: u16 = 1;
/// The format from feature level 2 on: the level, the fields of version 1, then parts. A part is
/// its number and its fields. Parts are in the order of their numbers, and empty ones are left out.
const VERSION_2: u16 = 2;
/// Terminates the list of parts.
const END_OF_PARTS: u8 = 0;
const CONSUMER_GROUPS: u8 = 1;
const ACCESS_RULES: u8 = 2;
const JOIN_TOKENS: u8 = 3;
const ACCESS_TRIAL: u8 = 4;
const REVOCATIONS: u8 = 5;
const HISTORY: u8 = 6;
/// The newest issue time, and the authors of join tokens. Feature level 3.
const CREDENTIALS: u8 = 7;
const QUOTAS: u8 = 8;
const CLUSTER_ID: u8 = 9;
/// The topics with the default number of replicas. Feature level 3.
const DEFAULT_REPLICAS: u8 = 10;
const GATEWAY_TOKENS: u8 = 11;
/// The ranges of producer ids. Feature level 3.
const PRODUCER_RANGES: u8 = 12;
/// The topics that are copies. Feature level 3.
const COPIES: u8 = 13;
/// The zones of brokers. Feature level 3.
const ZONES: u8 = 14;
/// The settings of the balancer, cordons, pins and the reasons of moves. Feature level 3.
const BALANCING: u8 = 15;
/// Up to when copies are complete. Feature level 4.
const COPY_MARKS: u8 = 16;
/// Has no fields: the cluster is fenced. Feature level 4.
const FENCE: u8 = 17;
/// Feature level 4.
const TOPIC_QUOTAS: u8 = 18;
/// The principals of named producers, and when these were opened. Feature level 5.
const PRODUCER_OPENINGS: u8 = 24;
/// Feature level 5.
const GROUP_USES: u8 = 25;
/// What has issued credentials of clients. Feature level 5.
const ISSUERS: u8 = 26;
/// Feature level 7.
const GROUP_PAUSES: u8 = 27;
/// Feature level 10.
const GROUP_OWNERS: u8 = 28;
/// The topics with the setting `store_publisher`. Feature level 10.
const PUBLISHER_TOPICS: u8 = 29;
/// The boundaries of topics. Feature level 10.
const GROWN_TOPICS: u8 = 30;

pub(crate) fn encode(state: &State) -> Bytes {
    let mut writer = Writer::default();
    let has_parts = state.feature_level >= CHECKPOINT_PARTS_LEVEL;
    if has_parts {
        writer.u16(VERSION_2);
        writer.u16(state.feature_level);
    } else {
        writer.u16(VERSION_1);
    }
    writer.u32(state.next_group);
    writer.u64(state.next_replica);
    encode_ids(&mut writer, &state.initial_voters);
    encode_topology(&mut writer, &state.topology);
    writer.count(state.deleted.len());
    for (group, deleted) in &state.deleted {
        writer.u32(group.get());
        writer.u64(deleted.tag.get());
        writer.count(deleted.holders.len());
        for (broker, replica) in &deleted.holders {
            writer.u16(broker.get());
            writer.u64(replica.get());
        }
    }
    state.producers.encode(&mut writer);
    writer.count(state.proposers.len());
    for (broker, last) in &state.proposers {
        writer.u16(broker.get());
        writer.u64(last.incarnation);
        writer.u64(last.sequence);
        encode_outcome(&mut writer, &last.outcome);
    }
    if has_parts {
        encode_parts(&mut writer, state);
    }
    Bytes::from(writer.into_bytes())
}

fn encode_parts(writer: &mut Writer, state: &State) {
    if state.last_consumer_group > 0 {
        writer.u8(CONSUMER_GROUPS);
        let groups = &state.topology.consumer_groups;
        encode_groups(writer, state.last_consumer_group, groups);
        if state.feature_level >= GROUP_ORIGIN_LEVEL {
            encode_later_fields(writer, groups);
        }
    }
    if state.topology.access_rules.version > 0 {
        writer.u8(ACCESS_RULES);
        encode_rules(writer, &state.topology.access_rules);
    }
    if !state.join_tokens.is_empty() {
        writer.u8(JOIN_TOKENS);
        state.join_tokens.encode(writer);
    }
    if let Some(trial) = &state.access_trial {
        writer.u8(ACCESS_TRIAL);
        trial.encode(writer);
    }
    if state.topology.revocations.version > 0 {
        writer.u8(REVOCATIONS);
        encode_revocations(writer, &state.topology.revocations);
    }
    if !state.history.is_empty() {
        writer.u8(HISTORY);
        state.history.encode(writer);
    }
    if state.last_issued_us > 0 || state.join_tokens.has_authors() {
        writer.u8(CREDENTIALS);
        writer.u64(state.last_issued_us);
        state.join_tokens.encode_authors(writer);
    }
    if state.topology.quotas.version > 0 {
        writer.u8(QUOTAS);
        encode_quotas(writer, &state.topology.quotas);
    }
    if let Some(id) = state.topology.cluster_id {
        writer.u8(CLUSTER_ID);
        writer.u128(id.get());
    }
    if !state.topology.default_replicas.is_empty() {
        writer.u8(DEFAULT_REPLICAS);
        writer.count(state.topology.default_replicas.len());
        for topic in state.topology.default_replicas.keys() {
            writer.u128(topic.get());
        }
    }
    if state.topology.gateway_tokens.version > 0 {
        writer.u8(GATEWAY_TOKENS);
        state.topology.gateway_tokens.encode(writer);
    }
    if state.producers.has_ranges() {
        writer.u8(PRODUCER_RANGES);
        state.producers.encode_ranges(writer);
    }
    encode_later_parts(writer, state);
}

fn encode_later_parts(writer: &mut Writer, state: &State) {
    encode_copies(writer, &state.topology.copies);
    if !state.topology.zones.is_empty() {
        writer.u8(ZONES);
        encode_zones(writer, &state.topology.zones);
    }
    if *state.topology.balancing != Balancing::default() {
        writer.u8(BALANCING);
        state.topology.balancing.encode(writer);
    }
    if !state.copy_marks.is_empty() {
        writer.u8(COPY_MARKS);
        encode_marks(writer, &state.copy_marks);
    }
    if state.topology.fenced {
        writer.u8(FENCE);
    }
    if state.topology.topic_quotas.version > 0 {
        writer.u8(TOPIC_QUOTAS);
        encode_topic_quotas(writer, &state.topology.topic_quotas);
    }
    if state.producers.has_openings() {
        writer.u8(PRODUCER_OPENINGS);
        state.producers.encode_openings(writer);
    }
    if !state.group_uses.is_empty() {
        writer.u8(GROUP_USES);
        encode_uses(writer, &state.group_uses);
    }
    if !state.issuers.is_empty() {
        writer.u8(ISSUERS);
        state.issuers.encode(writer);
    }
    if !state.topology.group_pauses.is_empty() {
        writer.u8(GROUP_PAUSES);
        encode_pauses(writer, &state.topology.group_pauses);
    }
    if has_owners(&state.topology) {
        writer.u8(GROUP_OWNERS);
        encode_owners(writer, &state.topology);
    }
    encode_publisher_topics(writer, &state.topology);
    if !state.topology.grown.is_empty() {
        writer.u8(GROWN_TOPICS);
        encode_grown_topics(writer, &state.topology);
    }
    writer.u8(END_OF_PARTS);
}

fn encode_publisher_topics(writer: &mut Writer, topology: &Topology) {
    let topics = topology.topics.values();
    let storing: Vec<_> = topics.filter(|one| one.settings.store_publisher).collect();
    if storing.is_empty() {
        return;
    }

    writer.u8(PUBLISHER_TOPICS);
    writer.count(storing.len());
    for topic in storing {
        writer.u128(topic.id.get());
    }
}

fn decode_publisher_topics(
    reader: &mut Reader<'_>,
    topology: &mut Topology,
) -> Result<(), CodecError> {
    for _ in 0..reader.count("topics", TOPICS_MAX)? {
        let found = topology.topic(TopicId::new(reader.u128()?));
        let Some(topic) = found.filter(|topic| !topic.settings.store_publisher) else {
            return Err(CodecError::Invalid("a topic is unknown or appears twice"));
        };

        let mut topic = Topic::clone(topic);
        topic.settings.store_publisher = true;
        topology.put_topic(topic);
    }
    Ok(())
}

fn encode_copies(writer: &mut Writer, copies: &TopicCopies) {
    if copies.is_empty() {
        return;
    }
    writer.u8(COPIES);
    writer.count(copies.len());
    for (id, copy) in copies {
        writer.u128(id.get());
        writer.u128(copy.source.get());
        writer.u8(u8::from(copy.promoted));
    }
}

fn decode_copies(reader: &mut Reader<'_>) -> Result<TopicCopies, CodecError> {
    let mut copies = TopicCopies::new();
    for _ in 0..reader.count("copies", TOPICS_MAX)? {
        let id = TopicId::new(reader.u128()?);
        let source = TopicId::new(reader.u128()?);
        let promoted = reader.flag()?;
        if copies.insert(id, TopicCopy { source, promoted }).is_some() {
            return Err(CodecError::Invalid("a copy appears twice"));
        }
    }
    Ok(copies)
}

/// Decodes a state. Empty bytes represent the initial state.
pub(crate) fn decode(bytes: &[u8]) -> Result<State, CodecError> {
    if bytes.is_empty() {
        return Ok(State::default());
    }
    let mut reader = Reader::new(bytes);
    let feature_level = match reader.u16()? {
        VERSION_1 => 1,
        VERSION_2 => decode_level(&mut reader)?,
        version => return Err(CodecError::Version(version)),
    };
    let mut state = State {
        feature_level,
        next_group: reader.u32()?,
        next_replica: reader.u64()?,
        initial_voters: decode_ids(&mut reader)?,
        topology: Arc::new(decode_topology(&mut reader)?),
        ..State::default()
    };
    for _ in 0..reader.count("deleted groups", DELETED_MAX)? {
        let (group, deleted) = decode_deleted(&mut reader)?;
        if state.deleted.insert(group, deleted).is_some() {
            return Err(CodecError::Invalid("a deleted group appears twice"));
        }
    }
    state.producers = Arc::new(ProducerIds::decode(&mut reader)?);
    for _ in 0..reader.count("proposers", PROPOSERS_MAX)? {
        let broker = BrokerId::new(reader.u16()?);
        let last = LastCommand {
            incarnation: reader.u64()?,
            sequence: reader.u64()?,
            outcome: decode_outcome(&mut reader)?,
        };
        if state.proposers.insert(broker, last).is_some() {
            return Err(CodecError::Invalid("a proposer appears twice"));
        }
    }
    if feature_level >= CHECKPOINT_PARTS_LEVEL {
        decode_parts(&mut reader, &mut state)?;
    }
    reader.finish()?;
    Ok(state)
}

fn decode_parts(reader: &mut Reader<'_>, state: &mut State) -> Result<(), CodecError> {
    let mut part = reader.u8()?;
    if part == CONSUMER_GROUPS {
        let (last, mut groups) = decode_groups(reader)?;
        if state.feature_level >= GROUP_ORIGIN_LEVEL {
            decode_later_fields(reader, &mut groups)?;
        }
        state.last_consumer_group = last;
        for group in groups.into_values() {
            Arc::make_mut(&mut state.topology).put_consumer_group(group);
        }
        part = reader.u8()?;
    }
    if part == ACCESS_RULES {
        Arc::make_mut(&mut state.topology).access_rules = Arc::new(decode_rules(reader)?);
        part = reader.u8()?;
    }
    if part == JOIN_TOKENS {
        state.join_tokens = JoinTokens::decode(reader)?;
        part = reader.u8()?;
    }
    if part == ACCESS_TRIAL {
        state.access_trial = Some(AccessTrial::decode(reader)?);
        part = reader.u8()?;
    }
    if part == REVOCATIONS {
        Arc::make_mut(&mut state.topology).revocations = Arc::new(decode_revocations(reader)?);
        part = reader.u8()?;
    }
    if part == HISTORY {
        state.history = Arc::new(History::decode(reader)?);
        part = reader.u8()?;
    }
    if part == CREDENTIALS {
        state.last_issued_us = reader.u64()?;
        state.join_tokens.decode_authors(reader)?;
        part = reader.u8()?;
    }
    if part == QUOTAS {
        Arc::make_mut(&mut state.topology).quotas = Arc::new(decode_quotas(reader)?);
        part = reader.u8()?;
    }
    if part == CLUSTER_ID {
        Arc::make_mut(&mut state.topology).cluster_id = Some(ClusterId::new(reader.u128()?));
        part = reader.u8()?;
    }
    if part == DEFAULT_REPLICAS {
        let topics = &mut Arc::make_mut(&mut state.topology).default_replicas;
        for _ in 0..reader.count("topics", TOPICS_MAX)? {
            if topics.insert(TopicId::new(reader.u128()?), ()).is_some() {
                return Err(CodecError::Invalid("a topic appears twice"));
            }
        }
        part = reader.u8()?;
    }
    decode_later_parts(part, reader, state)
}

/// Continues with `part`, whose number has been read.
fn decode_later_parts(
    mut part: u8,
    reader: &mut Reader<'_>,
    state: &mut State,
) -> Result<(), CodecError> {
    if part == GATEWAY_TOKENS {
        Arc::make_mut(&mut state.topology).gateway_tokens =
            Arc::new(GatewayTokens::decode(reader)?);
        part = reader.u8()?;
    }
    if part == PRODUCER_RANGES {
        Arc::make_mut(&mut state.producers).decode_ranges(reader)?;
        part = reader.u8()?;
    }
    if part == COPIES {
        Arc::make_mut(&mut state.topology).copies = Arc::new(decode_copies(reader)?);
        part = reader.u8()?;
    }
    if part == ZONES {
        Arc::make_mut(&mut state.topology).zones = decode_zones(reader)?;
        part = reader.u8()?;
    }
    if part == BALANCING {
        Arc::make_mut(&mut state.topology).balancing = Arc::new(Balancing::decode(reader)?);
        part = reader.u8()?;
    }
    if part == COPY_MARKS {
        state.copy_marks = decode_marks(reader)?;
        part = reader.u8()?;
    }
    if part == FENCE {
        Arc::make_mut(&mut state.topology).fenced = true;
        part = reader.u8()?;
    }
    if part == TOPIC_QUOTAS {
        let topics = state.topology.partition_counts("*");
        let quotas = decode_topic_quotas(reader, state.feature_level, topics)?;
        Arc::make_mut(&mut state.topology).topic_quotas = Arc::new(quotas);
        part = reader.u8()?;
    }
    if part == PRODUCER_OPENINGS {
        Arc::make_mut(&mut state.producers).decode_openings(reader)?;
        part = reader.u8()?;
    }
    if part == GROUP_USES {
        state.group_uses = Arc::new(decode_uses(reader)?);
        part = reader.u8()?;
    }
    if part == ISSUERS {
        state.issuers = Issuers::decode(reader)?;
        part = reader.u8()?;
    }
    if part == GROUP_PAUSES {
        let pauses = decode_pauses(reader, state.topology.consumer_groups.len())?;
        Arc::make_mut(&mut state.topology).group_pauses = pauses;
        part = reader.u8()?;
    }
    if part == GROUP_OWNERS {
        decode_owners(reader, Arc::make_mut(&mut state.topology))?;
        part = reader.u8()?;
    }
    if part == PUBLISHER_TOPICS {
        decode_publisher_topics(reader, Arc::make_mut(&mut state.topology))?;
        part = reader.u8()?;
    }
    if part == GROWN_TOPICS {
        decode_grown_topics(reader, Arc::make_mut(&mut state.topology))?;
        part = reader.u8()?;
    }
    match part {
        END_OF_PARTS => Ok(()),
        _ => Err(CodecError::Invalid("it has an unknown part")),
    }
}

fn encode_topology(writer: &mut Writer, topology: &Topology) {
    writer.u64(topology.epoch);
    writer.count(topology.brokers.len());
    for (id, broker) in &topology.brokers {
        writer.u16(id.get());
        encode_broker(writer, broker);
    }
    writer.count(topology.topics.len());
    for topic in topology.topics.values() {
        encode_topic(writer, topic);
    }
}

fn decode_topology(reader: &mut Reader<'_>) -> Result<Topology, CodecError> {
    let mut topology = Topology {
        epoch: reader.u64()?,
        ..Topology::default()
    };
    for _ in 0..reader.count("brokers", BROKERS_MAX)? {
        let id = BrokerId::new(reader.u16()?);
        if topology
            .brokers
            .insert(id, decode_broker(reader)?)
            .is_some()
        {
            return Err(CodecError::Invalid("a broker appears twice"));
        }
    }
    for _ in 0..reader.count("topics", TOPICS_MAX)? {
        let topic = decode_topic(reader)?;
        if topology.names.contains_key(&topic.name) || topology.topics.contains_key(&topic.id) {
            return Err(CodecError::Invalid("a topic appears twice"));
        }
        topology.put_topic(topic);
    }
    Ok(topology)
}

fn encode_topic(writer: &mut Writer, topic: &Topic) {
    writer.u128(topic.id.get());
    writer.text(topic.name.as_str());
    writer.u64(topic.epoch);
    encode_settings(writer, &topic.settings);
    writer.u64(topic.segment_bytes.get());
    writer.count(topic.partitions.len());
    for assignment in &topic.partitions {
        writer.u32(assignment.group.get());
        writer.u64(assignment.tag.get());
        encode_ids(writer, &assignment.initial_voters);
        encode_replicas(writer, &assignment.replicas);
        writer.u8(u8::from(assignment.moving.is_some()));
        if let Some(moving) = &assignment.moving {
            encode_replicas(writer, &moving.to);
        }
    }
}

fn decode_topic(reader: &mut Reader<'_>) -> Result<Topic, CodecError> {
    let id = TopicId::new(reader.u128()?);
    let name = decode_name(reader)?;
    let epoch = reader.u64()?;
    let settings = decode_settings(reader)?;
    let segment_bytes = ByteSize::new(reader.u64()?);
    let mut partitions = Vec::new();
    for _ in 0..reader.count("partitions", to_usize(PARTITIONS_MAX))? {
        partitions.push(decode_assignment(reader)?);
    }
    Ok(Topic {
        id,
        name,
        epoch,
        settings,
        segment_bytes,
        partitions,
        growths: Arc::default(),
        growing_from: None,
    })
}

fn decode_assignment(reader: &mut Reader<'_>) -> Result<Assignment, CodecError> {
    Ok(Assignment {
        group: GroupId::new(reader.u32()?),
        tag: GroupTag::new(reader.u64()?),
        initial_voters: decode_ids(reader)?,
        replicas: decode_replicas(reader)?,
        moving: if decode_flag(reader)? {
            Some(PlannedMove {
                to: decode_replicas(reader)?,
            })
        } else {
            None
        },
    })
}

fn decode_deleted(reader: &mut Reader<'_>) -> Result<(GroupId, DeletedGroup), CodecError> {
    let group = GroupId::new(reader.u32()?);
    let tag = GroupTag::new(reader.u64()?);
    let mut holders = BTreeMap::new();
    for _ in 0..reader.count("replicas", BROKERS_MAX)? {
        holders.insert(BrokerId::new(reader.u16()?), ReplicaId::new(reader.u64()?));
    }
    Ok((group, DeletedGroup { tag, holders }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::state::command::Command;

    /// The worst case: no broker has an id left from an earlier block, and no two producers in a
    /// row have one owner.
    #[test]
    fn many_identities_open_many_producers_each() {
        let mut state = State::default();
        state.apply(Command::RaiseLevel { level: 3 }).unwrap();
        let mut opened = Vec::new();
        for principal in (0..100)
            .flat_map(|_| 0..10_000)
            .map(crate::auth::PrincipalKey::new)
        {
            let Ok(crate::metadata::state::effect::Effect::ProducerIds(mut block)) =
                state.apply(Command::AllocateProducerIds { principal })
            else {
                panic!("no id after {} producers", opened.len());
            };
            opened.push((block.take().unwrap(), principal));
        }
        let bytes = encode(&state);
        assert!(bytes.len() < 200_000, "{} bytes", bytes.len());
        let read = decode(&bytes).unwrap();
        assert_eq!(read, state);
        assert!(
            opened
                .iter()
                .all(|(id, owner)| read.producers.owner_of(*id) == Some(*owner))
        );
        let mut same_owner = opened.iter().skip(10_000).zip(&opened);
        assert!(
            same_owner.all(|(later, earlier)| later.0 > earlier.0),
            "no id is given twice"
        );
    }

    #[test]
    fn first_cluster_id_stays_and_is_in_the_checkpoint() {
        let mut state = State::default();
        state.apply(Command::RaiseLevel { level: 3 }).unwrap();
        for id in [7, 8] {
            state
                .apply(Command::SetClusterId(ClusterId::new(id)))
                .unwrap();
        }
        let read = decode(&encode(&state)).unwrap();
        assert_eq!(read.topology.cluster_id(), Some(ClusterId::new(7)));
    }
}
