//! The details of a topic are the same with and without tagged fields.

use std::time::Duration;

use bytes::Bytes;
use quorate::copy::TopicDefinition;
use quorate_protocol::{
    Body, Bounded, CopyList, DedupWindow, ListedCopy, Offset, Op, PartitionDescription,
    TopicDescription, TopicId, TopicInfo, TopicSettings, TopicSummary,
};

use crate::fake::FakeCluster;
use crate::setup::{BrokerFiles, broker_and_client};

const SOURCE: TopicId = TopicId::new(9);

/// The reply of a fake broker whose topic is a read-only copy, and remembers ids for 5 ms.
pub(crate) fn answer(op: Op, topic: &TopicInfo) -> Option<Bytes> {
    let (name, id) = (topic.name.clone(), topic.id);
    let summary = TopicSummary {
        name: name.clone(),
        id,
        partitions: 1,
        replicas: 1,
        settings: topic.settings,
        records: 0,
        bytes: 0,
        subscribers: 0,
    };
    let partitions = Bounded::clipped(topic.partitions.iter().map(|info| PartitionDescription {
        partition: info.partition,
        leader: info.leader,
        preferred: info.leader,
        term: info.term,
        replicas: info.replicas.clone(),
        in_sync: info.replicas.clone(),
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        bytes: 0,
    }));
    let copies = Bounded::clipped([ListedCopy {
        name,
        id,
        source: SOURCE,
        read_only: true,
    }]);
    match op {
        Op::DESCRIBE_TOPIC => Some(
            TopicDescription {
                summary,
                partitions,
            }
            .to_bytes(),
        ),
        Op::DESCRIBE_DEDUP_WINDOW => Some(DedupWindow { short_ms: Some(5) }.to_bytes()),
        Op::LIST_COPIES => Some(
            CopyList {
                copies,
                more: false,
            }
            .to_bytes(),
        ),
        _ => None,
    }
}

#[quorate_tests::test]
async fn details_are_requested_from_a_broker_without_fields() {
    let cluster = FakeCluster::start(1).await;
    let admin = cluster.client().await.admin();
    let details = admin.topic_details("orders").await.unwrap();
    assert_eq!(details.actual_dedup_window, Some(Duration::from_millis(5)));
    let copy = details.copy.unwrap();
    assert_eq!((copy.source, copy.read_only), (SOURCE, true));
}

#[quorate_tests::test]
async fn origin_in_a_field_equals_that_in_the_list_of_copies() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let source = TopicDefinition {
        name: "source".to_owned(),
        id: SOURCE,
        partitions: 1,
        replicas: 0,
        settings: TopicSettings::default(),
    };
    client.copies().create("copy", &source).await.unwrap();
    let admin = client.admin();
    admin.create_topic("ordinary").await.unwrap();
    for (name, source) in [("copy", Some(SOURCE)), ("ordinary", None)] {
        let copy = admin.topic_details(name).await.unwrap().copy;
        assert_eq!(copy, admin.copy_of(name).await.unwrap());
        assert_eq!(copy.map(|copy| copy.source), source);
    }
}
