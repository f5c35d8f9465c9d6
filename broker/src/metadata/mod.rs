//! The cluster's metadata: brokers, topics, the replicas of each partition, and producer ids.
//!
//! Every change is a command in the log of one Raft group, group 0. Each broker applies the
//! commands in order, publishes the result as a [`Topology`], and opens or removes its own replicas
//! to match.
//!
//! A subject, such as `topics`, `zones` or `quotas`, is a directory. Its `state` has the data, the
//! command and their encoding; `apply` changes the replicated state; `requests` has the methods of
//! [`Metadata`]. They are separate files because `state::apply` imports the first, and the other
//! two depend on it. `state`, `quorum`, `reports`, `reconciler` and `staleness` serve all subjects.

#![deny(clippy::missing_assert_message)]
#![expect(
    clippy::expect_used,
    reason = "a broken invariant must fail before it is stored"
)]

mod access;
mod balancer;
mod boundaries;
mod brokers;
mod consumer_groups;
mod copies;
mod error;
mod feature_level;
mod gateway_tokens;
mod growth;
mod handle;
mod history;
mod join_tokens;
mod placement;
mod producers;
mod quorum;
mod quotas;
mod reconciler;
mod reports;
mod revocations;
mod settings;
mod staleness;
mod start;
mod state;
mod tables;
mod topics;
mod zones;

pub use balancer::planner;
pub(crate) use boundaries::leader::{decode_question, led_partition, refusal};
pub use brokers::reload_slot::Reload;
pub(crate) use consumer_groups::defaults::is_default_setting;
pub(crate) use consumer_groups::pause::GroupPause;
pub use consumer_groups::state::{ConsumerGroup, GroupAuthors};
pub use copies::requests::definition as group_definition;
pub use error::MetadataError;
pub use feature_level::file::load_feature_level;
pub use gateway_tokens::state::GatewayToken;
pub(crate) use gateway_tokens::state::ID_DIGITS as GATEWAY_TOKEN_ID_DIGITS;
pub use handle::{Metadata, MetadataHealth};
pub use history::state::HistoryEntry;
pub(crate) use join_tokens::state::{JoinToken, USES_MAX as JOIN_TOKEN_USES_MAX};
pub(crate) use quorum::directory::members_from_seeds;
pub use quotas::requests::{check_quota, check_topic_quota};
pub(crate) use reports::cluster_status::{CERTIFICATE_SHARE, certificate_warning_s};
pub(crate) use reports::consumers::TopicConsumers;
pub use reports::describe;
pub use reports::leaders::Leaders;
pub(crate) use revocations::issuers::IssuerValidity;
pub use settings::{
    CertificateState, Config, Entropy, Environment, FirstStart, LocalStatus, MetadataStartError,
};
pub use state::machine::{CommandReply, MetadataMachine, Proposal};
pub use state::origin::{ClusterOrigin, OriginError};
pub(crate) use state::replayed::ReplayedMetadata;
pub use state::topology::{
    AssignedReplica, Assignment, BrokerRecord, PlannedMove, Registration, Topic, Topology,
};
pub use topics::validate::Limits;
pub(crate) use topics::watchers::{Watch, Watchers};

#[cfg(test)]
mod tests;
