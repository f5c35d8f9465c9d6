//! Follows topics for WebSockets and event streams.
//!
//! All followers of a topic share one subscription, and each record is encoded as JSON once.

pub(crate) mod event_format;
pub(crate) mod event_id;
pub(crate) mod feed;
pub(crate) mod follower;
mod history;
pub(crate) mod notifier;
pub(crate) mod ordered_reader;
pub(crate) mod positions;
pub(crate) mod ring;
pub(crate) mod topic_feeds;
