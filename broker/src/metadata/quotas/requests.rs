//! Creates, changes, removes and lists quotas.

use std::collections::BTreeSet;

use quorate_protocol::quantity::rounded_size;
use quorate_protocol::{ChangeQuota, ChangeTopicQuota, QuotaText, TopicName, TopicQuotaInfo};

use crate::auth::{Principal, check_principals};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::state::command::Command;
use crate::metadata::state::limits::REPLICAS_MAX;
use crate::quotas::RATE_MIN;

/// The lowest limit on stored bytes. A number below it most likely lacks its unit.
const BYTES_MIN: u64 = 1 << 20;

impl Metadata {
    /// Creates, changes or removes a quota. Returns it as it is afterwards, or as it was before its
    /// removal.
    ///
    /// # Errors
    /// The pattern or a rate is not valid, there are too many quotas or none to remove, or the
    /// change was not committed.
    pub async fn change_quota(&self, wanted: &ChangeQuota) -> Result<QuotaText, MetadataError> {
        check_quota(wanted).map_err(MetadataError::invalid)?;
        let command = QuotaCommand {
            principals: wanted.principals.as_str().to_owned(),
            publish: wanted.publish,
            deliver: wanted.deliver,
            connections: wanted.connections,
            remove: wanted.remove,
        };
        let before = self.topology();
        self.propose_and_apply(Command::Quota(command.clone()))
            .await?;
        let topology = if wanted.remove {
            before
        } else {
            self.topology()
        };
        Ok(command.quota_in(topology.quotas()).to_text())
    }

    /// As [`Self::change_quota`], for the quota of topics.
    pub(crate) async fn change_topic_quota(
        &self,
        wanted: &ChangeTopicQuota,
    ) -> Result<TopicQuotaInfo, MetadataError> {
        check_topic_quota(wanted).map_err(MetadataError::invalid)?;
        let meter = &self.shared.storage_meter;
        let find = || {
            meter
                .list(|pattern| pattern == wanted.pattern.as_str())
                .pop()
        };
        let before = find();
        self.propose_and_apply(Command::TopicQuota(wanted.clone()))
            .await?;
        // This also measures, so the requester's next batch is subject to the change.
        let after = find();
        // A concurrent change may have created or removed the quota.
        let mut info = after.or(before).unwrap_or_default();
        info.pattern = wanted.pattern.clone();
        Ok(info)
    }

    /// All topic quotas for a principal that monitors the cluster; for others, those of the topics
    /// that they may fill.
    pub(crate) fn topic_quotas_for(&self, principal: &Principal) -> Vec<TopicQuotaInfo> {
        let topology = self.topology();
        let rules = topology.access_rules();
        let meter = &self.shared.storage_meter;
        if rules.monitors(principal) {
            return meter.list(|_| true);
        }
        let name = principal.short_name();
        let filled = rules.filled_topics(principal).into_iter();
        let patterns = filled.flat_map(|topics| topology.topic_quotas.patterns_for(topics));
        let own: BTreeSet<&str> = patterns.map(String::as_str).collect();
        meter.list(|pattern| own.contains(pattern) && !rules.hide_all(&name, pattern))
    }
}

/// Checks the change of a quota of principals.
///
/// # Errors
/// The pattern or a rate is not valid.
pub fn check_quota(wanted: &ChangeQuota) -> Result<(), String> {
    check_principals(wanted.principals.as_str())
        .map_err(|error| format!("{error}; the name of a quota on topics begins with `topic:`"))?;
    let mut rates = wanted.publish.into_iter().chain(wanted.deliver);
    match rates.find(|rate| (1..RATE_MIN).contains(rate)) {
        Some(rate) => Err(format!(
            "{rate} B/s is below the lowest rate of a quota, {RATE_MIN} B/s: name a unit, as in 20MiB/s"
        )),
        None => Ok(()),
    }
}

/// Checks the change of a quota of topics.
///
/// # Errors
/// The pattern or a limit is not valid.
pub fn check_topic_quota(wanted: &ChangeTopicQuota) -> Result<(), String> {
    let pattern = wanted.pattern.as_str();
    // `*` may stand for a letter, so the rest follows the rules of names.
    let name = pattern.strip_suffix('*').map(|start| format!("{start}x"));
    if TopicName::try_from(name.as_deref().unwrap_or(pattern)).is_err() {
        return Err(format!(
            "`{}` matches no topic: write the name of a topic, a prefix such as team-a.*, or *",
            pattern.escape_debug()
        ));
    }
    if let Some(bytes) = wanted.bytes.filter(|bytes| (1..BYTES_MIN).contains(bytes)) {
        return Err(format!(
            "{bytes} B is below the lowest limit of a quota, {}: name a unit, as in 100GiB",
            rounded_size(BYTES_MIN)
        ));
    }
    match wanted.min_replicas {
        Some(least) if least > REPLICAS_MAX => Err(format!(
            "a topic has at most {REPLICAS_MAX} replicas, so a quota cannot require {least}"
        )),
        _ => Ok(()),
    }
}
