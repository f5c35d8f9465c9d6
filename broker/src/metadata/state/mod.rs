//! The replicated state of group 0: the commands that change it, and what they do.

pub(super) mod access_rules;
pub(super) mod access_trial;
pub(super) mod apply;
mod apply_group;
mod apply_plan;
mod apply_security;
mod apply_topic;
pub(super) mod checkpoint;
pub(super) mod command;
pub(super) mod consumer_groups;
pub(super) mod credentials;
pub(super) mod effect;
pub(super) mod encoding;
pub(super) mod history;
pub(super) mod join_tokens;
pub(super) mod level_file;
pub(super) mod limits;
pub(super) mod machine;
pub(super) mod origin;
mod placement;
pub(super) mod plan_command;
pub(super) mod producers;
pub(super) mod quotas;
pub(super) mod revocations;
pub(super) mod topic_change;
pub(super) mod topology;
pub(super) mod validate;
