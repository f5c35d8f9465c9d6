//! Group 0 as a Raft group: how a broker joins it, which brokers vote in it, and how commands get
//! into its log.

pub(super) mod bootstrap;
pub(super) mod cluster_id;
pub(super) mod directory;
pub(super) mod discovery;
pub(super) mod first_start;
pub(super) mod propose;
mod voter_choice;
pub(super) mod voters;
