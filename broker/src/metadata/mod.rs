//! The cluster's metadata: brokers, topics, the replicas of each partition, and producer ids.
//!
//! Every change is a command in the log of one Raft group, group 0. Each broker applies the
//! commands in order, publishes the result as a [`Topology`], and opens or removes its own replicas
//! to match.
//!
//! Files import downward only, in this order: `start`, `alter_topic`, `feature_level`, `handle`,
//! `balancer`, `reconciler`, `reports`, `quorum`, `settings`, `state`, `error`.

mod access_rules;
mod access_trial;
mod alter_topic;
mod auto_create;
mod balancer;
mod balancing;
mod cluster_change;
mod consumer_groups;
mod copies;
mod error;
mod feature_level;
mod gateway_tokens;
mod handle;
mod history;
mod issuing;
mod join_all;
mod join_tokens;
mod quorum;
mod quotas;
mod reconciler;
mod reload;
mod reload_slot;
mod reports;
mod restart;
mod revocations;
mod settings;
mod start;
mod state;
mod zones;

#[doc(hidden)]
pub use balancer::planner;
pub use copies::definition as group_definition;
pub use error::MetadataError;
pub use handle::{Metadata, MetadataHealth};
pub(crate) use quorum::directory::members_from_seeds;
pub use reload_slot::Reload;
pub(crate) use reports::consumers::TopicConsumers;
pub use reports::describe;
pub use reports::leaders::Leaders;
pub use settings::{
    CertificateState, Config, Entropy, Environment, FirstStart, LocalStatus, MetadataStartError,
};
pub use state::consumer_groups::{ConsumerGroup, GroupAuthors};
pub use state::gateway_tokens::GatewayToken;
pub(crate) use state::gateway_tokens::ID_DIGITS as GATEWAY_TOKEN_ID_DIGITS;
pub use state::history::HistoryEntry;
pub(crate) use state::join_tokens::{JoinToken, USES_MAX as JOIN_TOKEN_USES_MAX};
pub use state::level_file::load_feature_level;
pub use state::machine::{CommandReply, MetadataMachine, Proposal};
pub use state::origin::{ClusterOrigin, OriginError};
pub(crate) use state::replayed::ReplayedMetadata;
pub use state::topology::{
    AssignedReplica, Assignment, BrokerRecord, PlannedMove, Registration, Topic, Topology,
};
pub use state::validate::Limits;

#[cfg(test)]
mod tests;
