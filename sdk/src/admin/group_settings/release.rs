//! Counts the records that `group.release` would delete after a change of a consumer group.
//!
//! If one group of a partition has `release`, its leader deletes the records before the first one
//! that any group still needs. So a change of a group without `release` can delete records too.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::quantity::counted;
use quorate_protocol::{ErrorCode, Offset, PartitionId};

use crate::admin::Admin;
use crate::admin::group_moves::MovedPosition;
use crate::admin::groups::GroupDescription;
use crate::admin::parked::{ParkedRecords, RecordAddress};
use crate::config::Storage;
use crate::error::Result;
use crate::group::group_name;

/// The effect of `release` in a new group that does not begin with the earliest record.
const SKIPPED: &str = "deletes the records before the start of the group once a member joins, unless another group needs them; their number is unknown";

#[derive(Clone, Copy)]
enum Proposed<'a> {
    Release,
    Reset(&'a [MovedPosition]),
    Drop(&'a [RecordAddress]),
    Finish(&'a RecordAddress),
    /// With these other groups.
    Deletion(&'a [&'a str]),
}

/// What one group keeps from being deleted.
#[derive(Clone, Default)]
struct GroupNeeds {
    releases: bool,
    /// By topic and partition: the first record that is not settled, or is parked.
    first: BTreeMap<String, BTreeMap<PartitionId, Offset>>,
}

impl GroupNeeds {
    fn set(&mut self, topic: &str, partition: PartitionId, offset: Offset) {
        self.first
            .entry(topic.to_owned())
            .or_default()
            .insert(partition, offset);
    }
}

impl Admin {
    /// How many records `group.release` deletes once a group has these positions, as sentences. The
    /// positions are those from a dry run of [`Self::reset_group`]. Changes nothing. If the number
    /// cannot be determined, a sentence says so.
    ///
    /// If this future is dropped, the requests are cancelled.
    pub async fn effects_of_reset(&self, group: &str, positions: &[MovedPosition]) -> Vec<String> {
        self.effects(group, Proposed::Reset(positions)).await
    }

    /// Like [`Self::effects_of_reset`], for [`Self::drop_parked`].
    ///
    /// If this future is dropped, the requests are cancelled.
    pub async fn effects_of_drop(&self, group: &str, records: &[RecordAddress]) -> Vec<String> {
        self.effects(group, Proposed::Drop(records)).await
    }

    /// Like [`Self::effects_of_reset`], for [`Self::finish_job`]. The number is an upper bound.
    ///
    /// If this future is dropped, the requests are cancelled.
    pub async fn effects_of_finish(&self, group: &str, record: &RecordAddress) -> Vec<String> {
        self.effects(group, Proposed::Finish(record)).await
    }

    /// Like [`Self::effects_of_reset`], for [`Self::delete_group`].
    ///
    /// If this future is dropped, the requests are cancelled.
    pub async fn effects_of_group_deletion(&self, group: &str) -> Vec<String> {
        self.effects(group, Proposed::Deletion(&[])).await
    }

    /// Like [`Self::effects_of_group_deletion`], for the deletion of several groups, each of which
    /// may keep the same records.
    ///
    /// If this future is dropped, the requests are cancelled.
    #[doc(hidden)]
    pub async fn effects_of_group_deletions(&self, groups: &[&str]) -> Vec<String> {
        match groups.split_first() {
            Some((first, others)) => self.effects(first, Proposed::Deletion(others)).await,
            None => Vec::new(),
        }
    }

    /// `wanted`: the settings that the group is to get, among them `release`.
    pub(super) async fn effects_of_release(
        &self,
        group: &str,
        wanted: &BTreeMap<String, String>,
    ) -> Vec<String> {
        if skips_records(wanted) {
            vec![SKIPPED.to_owned()]
        } else {
            self.effects(group, Proposed::Release).await
        }
    }

    async fn effects(&self, group: &str, change: Proposed<'_>) -> Vec<String> {
        match Box::pin(self.released(group, change)).await {
            Ok(effects) => effects,
            // The change itself reports that, or creates the group.
            Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => Vec::new(),
            Err(error) => vec![format!(
                "deletes an unknown number of records, if a group of its topics has `release`: {error}"
            )],
        }
    }

    async fn released(&self, name: &str, change: Proposed<'_>) -> Result<Vec<String>> {
        let starts_releasing = matches!(change, Proposed::Release);
        let listed = self.partial_groups().await?;
        let Some(own) = listed.found.iter().find(|group| group.name == name) else {
            return Ok(Vec::new());
        };
        let mut topics: BTreeSet<_> = own.topics.iter().collect();
        if let Proposed::Reset(positions) = change {
            topics.extend(positions.iter().map(|moved| &moved.topic));
        }
        let deleted = match change {
            Proposed::Deletion(others) => BTreeSet::from_iter(others.iter().copied()),
            _ => BTreeSet::new(),
        };
        let others = listed
            .found
            .iter()
            .filter(|group| deleted.contains(group.name.as_str()));
        topics.extend(others.flat_map(|group| &group.topics));
        // While a partition has no leader, any group may have consumed it.
        let concerned = listed.found.iter().filter(|group| {
            group.name == name
                || listed.missing.is_some()
                || group.topics.iter().any(|topic| topics.contains(topic))
        });
        let concerned: Vec<_> = concerned.map(|group| group.name.as_str()).collect();
        if !starts_releasing && !self.any_releases(&concerned).await? {
            return Ok(Vec::new());
        }
        if let Some(error) = listed.missing {
            return Err(error);
        }
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for other in concerned.into_iter().filter(|other| *other != name) {
            match self.group(other).await {
                Ok(group) => {
                    let needs = self.needs(&group, &[]).await?;
                    after.extend((!deleted.contains(other)).then(|| needs.clone()));
                    before.push(needs);
                }
                Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => {}
                Err(error) => return Err(error),
            }
        }
        let own = self.group(name).await?;
        if starts_releasing && own.partitions.is_empty() && skips_records(&own.settings) {
            return Ok(vec![SKIPPED.to_owned()]);
        }
        let mut needs = self.needs(&own, &[]).await?;
        before.push(needs.clone());
        match change {
            Proposed::Release => needs.releases = true,
            // A reset also forgets the parked records.
            Proposed::Reset(positions) => {
                for moved in positions {
                    needs.set(&moved.topic, moved.partition, moved.to);
                }
            }
            Proposed::Drop(records) => needs = self.needs(&own, records).await?,
            Proposed::Finish(record) => {
                needs = self
                    .needs(&after_finish(own, record), std::slice::from_ref(record))
                    .await?;
            }
            Proposed::Deletion(_) => needs = GroupNeeds::default(),
        }
        after.push(needs);
        self.describe_released(change, topics, &before, &after)
            .await
    }

    /// Every broker knows the settings of every group, so this needs no leaders.
    async fn any_releases(&self, groups: &[&str]) -> Result<bool> {
        let link = self.handle.core.pool.any_in_time().await?;
        for group in groups {
            match self.group_at(&link, &group_name(group)?).await {
                Ok(group) if releases(&group) => return Ok(true),
                Err(error) if error.code() != ErrorCode::UNKNOWN_GROUP => return Err(error),
                _ => {}
            }
        }
        Ok(false)
    }

    /// `dropped`: parked records that the group is taken not to need.
    async fn needs(
        &self,
        group: &GroupDescription,
        dropped: &[RecordAddress],
    ) -> Result<GroupNeeds> {
        let mut needs = GroupNeeds {
            releases: releases(group),
            ..GroupNeeds::default()
        };
        for at in &group.partitions {
            needs.set(&at.topic, at.partition, at.committed);
        }
        let mut more = group.partitions.iter().any(|at| at.aside > 0);
        let mut after = None;
        while more {
            let page = self
                .list_parked_page(&group.name, None, after.as_ref(), ParkedRecords::PAGE_MAX)
                .await?;
            for parked in page
                .records
                .iter()
                .filter(|parked| !dropped.contains(&parked.address()))
            {
                let partitions = needs.first.entry(parked.topic.clone()).or_default();
                let first = partitions.entry(parked.partition).or_insert(parked.offset);
                *first = parked.offset.min(*first);
            }
            after = page.next;
            more = after.is_some();
            // Only the first parked record of a partition matters.
            if let Some(last) = after.as_mut().filter(|last| !dropped.contains(last)) {
                last.offset = Offset::new(u64::MAX - 1);
            }
        }
        Ok(needs)
    }

    async fn describe_released(
        &self,
        change: Proposed<'_>,
        topics: BTreeSet<&String>,
        before: &[GroupNeeds],
        after: &[GroupNeeds],
    ) -> Result<Vec<String>> {
        let bound = match change {
            Proposed::Finish(_) => "up to ",
            _ => "",
        };
        let mut effects = Vec::new();
        for topic in topics {
            let described = self.topic(topic).await?;
            let partitions = described.partitions.iter().map(|at| {
                let start =
                    |groups| released_below(groups, topic, at.partition).max(at.start_offset);
                start(after).get().saturating_sub(start(before).get())
            });
            let records: u64 = partitions.sum();
            if records > 0 && described.summary.settings.storage != Storage::Compacted {
                let records = counted(records, "record");
                effects.push(format!(
                    "deletes {bound}{records} of topic {topic}, which no group needs then (`release`)"
                ));
            }
        }
        Ok(effects)
    }
}

/// The furthest positions that a group can have once a record is done. If that is the first
/// unsettled one of its partition, the others may be the last records there.
fn after_finish(mut group: GroupDescription, record: &RecordAddress) -> GroupDescription {
    for at in &mut group.partitions {
        let is_first = (&at.topic, at.partition, at.committed)
            == (&record.topic, record.partition, record.offset);
        if is_first {
            let others = at.lag.saturating_sub(1);
            at.committed = Offset::new(at.tail.get().saturating_sub(others));
        }
    }
    group
}

fn releases(group: &GroupDescription) -> bool {
    group
        .settings
        .get("release")
        .is_some_and(|value| value == "true")
}

fn skips_records(settings: &BTreeMap<String, String>) -> bool {
    settings.get("from").is_some_and(|from| from != "earliest")
}

/// The offset below which these groups let the leader of a partition delete records.
fn released_below(groups: &[GroupNeeds], topic: &str, partition: PartitionId) -> Offset {
    let consumers = groups
        .iter()
        .filter(|group| group.first.contains_key(topic));
    if !consumers.clone().any(|group| group.releases) {
        return Offset::ZERO;
    }
    // A group of the topic that has not begun with the partition needs all of it.
    let first = |group: &GroupNeeds| group.first.get(topic)?.get(&partition).copied();
    consumers.map(first).min().flatten().unwrap_or(Offset::ZERO)
}
