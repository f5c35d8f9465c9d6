//! Bodies of the requests with which a client fetches metadata and obtains a producer id.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::hello::BrokerInfo;
use crate::ids::{ProducerEpoch, ProducerId};
use crate::message::bodies;
use crate::topology::TopicInfo;

/// Body of a [`Op::METADATA`](crate::Op::METADATA) request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataRequest {
    /// Requested topics; empty = all. `*` in a name stands for any characters.
    pub topics: Bounded<Text<128>, 1024>,
    /// Whether to create missing topics, if the broker allows it.
    pub create: bool,
}

/// Body of the reply to [`Op::METADATA`](crate::Op::METADATA).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataReply {
    /// Topology epoch of the cluster.
    pub epoch: u64,
    /// The brokers of the cluster.
    pub brokers: Bounded<BrokerInfo, 64>,
    /// The requested topics that exist.
    pub topics: Bounded<TopicInfo, 1024>,
}

/// Body of an [`Op::INIT_PRODUCER`](crate::Op::INIT_PRODUCER) request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProducer {
    /// A name that keeps the same id across restarts. A new owner of the name fences older ones.
    pub name: Option<Text<128>>,
    /// Continue with this id and epoch if they are still valid.
    pub resume: Option<(ProducerId, ProducerEpoch)>,
}

/// Body of the reply to [`Op::INIT_PRODUCER`](crate::Op::INIT_PRODUCER).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerGranted {
    /// Id for the batches of the producer.
    pub producer: ProducerId,
    /// Epoch of the producer.
    pub epoch: ProducerEpoch,
}

bodies! {
    MetadataRequest,
    MetadataReply,
    InitProducer,
    ProducerGranted,
}
