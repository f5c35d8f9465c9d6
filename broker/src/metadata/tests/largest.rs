//! The largest metadata that the limits allow fits into a checkpoint.

use std::sync::Arc;

use quorate_protocol::{
    BrokerId, ByteSize, ConsumerGroupId, GroupId, GroupSettings, GroupTag, ReplicaId, Text,
    TopicId, TopicName, TopicSettings,
};
use quorate_storage::CheckpointStore;

use crate::metadata::consumer_groups::state::{CONSUMER_GROUPS_MAX, ConsumerGroup, GroupAuthors};
use crate::metadata::state::apply::{DeletedGroup, State};
use crate::metadata::state::checkpoint;
use crate::metadata::state::limits::{DELETED_MAX, PARTITIONS_TOTAL_MAX, REPLICAS_MAX, TOPICS_MAX};
use crate::metadata::state::topology::{AssignedReplica, Assignment, PlannedMove, Topic};

/// For the tables that this test leaves empty. The 50,000 named producers take 8 MB, the ranges of
/// producer ids and the revocations 4 MB each, and what level 5 adds 9 MB. Any other table has at
/// most 2,000 entries of less than 1,200 bytes.
const OTHER_TABLES_BYTES: u64 = 48 << 20;

fn name(number: usize) -> String {
    format!("{number:0128}")
}

#[test]
fn largest_metadata_fits_into_a_checkpoint() {
    let replica = |number| AssignedReplica {
        broker: BrokerId::new(number),
        replica: ReplicaId::new(number.into()),
        created: true,
    };
    let replicas: Vec<_> = (0..2 * u16::try_from(REPLICAS_MAX).unwrap())
        .map(replica)
        .collect();
    let (now, planned) = replicas.split_at(REPLICAS_MAX as usize);
    let assignment = |number: usize| Assignment {
        group: GroupId::new(u32::try_from(number).unwrap() + 1),
        tag: GroupTag::new(1),
        initial_voters: now.iter().map(|one| one.replica).collect(),
        replicas: now.to_vec(),
        moving: Some(PlannedMove {
            to: planned.to_vec(),
        }),
    };
    let mut state = State {
        feature_level: 4,
        last_consumer_group: u32::MAX,
        ..State::default()
    };
    let topology = Arc::make_mut(&mut state.topology);
    let each = PARTITIONS_TOTAL_MAX / TOPICS_MAX;
    for number in 0..TOPICS_MAX {
        topology.put_topic(Topic {
            id: TopicId::new(number as u128),
            name: TopicName::try_from(name(number).as_str()).unwrap(),
            epoch: 1,
            settings: TopicSettings::default(),
            segment_bytes: ByteSize::new(1),
            growths: Arc::default(),
            growing_from: None,
            partitions: (number * each..(number + 1) * each)
                .map(assignment)
                .collect(),
        });
    }
    for number in 0..CONSUMER_GROUPS_MAX {
        let settings = GroupSettings {
            dead_letter: Text::clipped(&name(number)),
            ..GroupSettings::default()
        };
        topology.put_consumer_group(Arc::new(ConsumerGroup {
            id: ConsumerGroupId::new(u32::try_from(number).unwrap()),
            name: name(number),
            created_us: 1,
            settings,
            later_partitions: None,
            authors: GroupAuthors::of_new_group(Some("x".repeat(160))),
            owner: quorate_protocol::GroupOwner::Application(Text::clipped(&"x".repeat(160))),
        }));
    }
    let deleted = DeletedGroup {
        tag: GroupTag::new(1),
        holders: replicas
            .iter()
            .map(|one| (one.broker, one.replica))
            .collect(),
    };
    let groups = (0..u32::try_from(DELETED_MAX).unwrap()).map(GroupId::new);
    state.deleted = groups.map(|group| (group, deleted.clone())).collect();
    let bytes = checkpoint::encode(&state).len() as u64;
    assert!(
        bytes + OTHER_TABLES_BYTES <= CheckpointStore::CONTENT_BYTES_MAX,
        "{bytes}"
    );
}
