//! Lists and drops the records that a consumer group has parked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Bounded, BrokerId, DropParked, ErrorCode, ListParked, Offset, PartitionCursor, PartitionId,
    Text, TopicName, rpc,
};

use crate::admin::Admin;
use crate::admin::group_changes::partly;
use crate::admin::survey::Survey;
use crate::connection::Link;
use crate::error::{Error, Result};
use crate::group::group_name;

/// The records that a consumer group has parked and that are still in their topics.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParkedRecords {
    /// One page of them, ordered by topic, partition and offset.
    pub records: Vec<ParkedRecord>,
    /// The total number, on all pages.
    pub total: u64,
    /// If there are more: the record after which the next page begins.
    pub next: Option<RecordAddress>,
}

impl ParkedRecords {
    /// The maximum number of records of a page.
    pub const PAGE_MAX: usize = 1_024;
}

/// A record that a consumer group has parked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ParkedRecord {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
    /// How many attempts it had. Stored from feature level 3 on, for the 4,096 such records of a
    /// partition with the highest offsets. `None` for a client that may not read the topic.
    pub attempts: Option<u32>,
    /// Why the last attempt failed. Stored like `attempts`.
    pub reason: Option<String>,
}

impl ParkedRecord {
    /// Where it is.
    #[must_use]
    pub fn address(&self) -> RecordAddress {
        RecordAddress {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.offset,
        }
    }
}

/// Where a record is. Its text is `TOPIC/PARTITION@OFFSET`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RecordAddress {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
}

impl RecordAddress {
    pub(super) fn cursor(&self) -> PartitionCursor {
        PartitionCursor {
            topic: Text::clipped(&self.topic),
            partition: self.partition,
        }
    }
}

impl fmt::Display for RecordAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}", self.topic, self.partition, self.offset)
    }
}

impl FromStr for RecordAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (topic, place) = text.split_once('/')?;
            let (partition, offset) = place.split_once('@')?;
            Some(Self {
                topic: TopicName::try_from(topic).ok()?.as_str().to_owned(),
                partition: PartitionId::new(partition.parse().ok()?),
                offset: Offset::new(offset.parse().ok()?),
            })
        };
        parse().ok_or_else(|| {
            format!(
                "`{text}` does not name a record: write TOPIC/PARTITION@OFFSET, such as jobs/0@17"
            )
        })
    }
}

impl Admin {
    /// Returns the first 1,024 records that a consumer group has parked, of one topic or of all.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group or topic, no broker answers within `client.request_timeout_ms`, a
    /// partition that the group may have consumed has no leader within 3 s, or this client is not
    /// authorized.
    pub async fn list_parked(&self, name: &str, topic: Option<&str>) -> Result<ParkedRecords> {
        self.list_parked_page(name, topic, None, ParkedRecords::PAGE_MAX)
            .await
    }

    /// Like [`Self::list_parked`], with up to `limit` records after a given one, such as
    /// [`ParkedRecords::next`].
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// As for [`Self::list_parked`], or `limit` is not between 1 and 1,024.
    pub async fn list_parked_page(
        &self,
        name: &str,
        topic: Option<&str>,
        after: Option<&RecordAddress>,
        limit: usize,
    ) -> Result<ParkedRecords> {
        if !(1..=ParkedRecords::PAGE_MAX).contains(&limit) {
            let message = format!(
                "the limit {limit} is not between 1 and {}",
                ParkedRecords::PAGE_MAX
            );
            return Err(Error::invalid(message));
        }
        let scope = self.survey_of(group_name(name)?, topic, false).await?;
        let request = ListParked {
            name: scope.name.clone(),
            topic: scope.topic.clone(),
            after: after.map(|after| (after.cursor(), after.offset)),
        };
        let read = |survey| self.parked_page(survey, &request, limit);
        self.read_surveyed(&scope, read).await?.complete()
    }

    async fn parked_page(
        &self,
        survey: Arc<Survey>,
        request: &ListParked,
        limit: usize,
    ) -> Result<ParkedRecords> {
        let mut records = Vec::new();
        let mut total = 0;
        let mut ends = Vec::new();
        for link in &survey.links {
            let list = self.ask_link(link, rpc::LIST_PARKED, request).await?;
            total += list.total;
            records.extend(list.records.iter().map(|record| ParkedRecord {
                topic: record.at.topic.to_string(),
                partition: record.at.partition,
                offset: record.offset,
                attempts: record.failure.as_ref().map(|(attempts, _)| *attempts),
                reason: record.failure.as_ref().map(|(_, why)| why.to_string()),
            }));
            ends.extend(
                records
                    .last()
                    .filter(|_| list.more)
                    .map(ParkedRecord::address),
            );
        }
        records.sort_unstable();
        // After the end of a broker's page, records of that broker would be missing.
        let end = ends.into_iter().min();
        records.retain(|record| end.as_ref().is_none_or(|end| record.address() <= *end));
        let more = end.is_some() || records.len() > limit;
        records.truncate(limit);
        Ok(ParkedRecords {
            next: records.last().filter(|_| more).map(ParkedRecord::address),
            records,
            total,
        })
    }

    /// Marks parked records of a consumer group as done: a redrive does not deliver them again.
    /// They stay in their topics. Returns their number.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// One of the records is not parked
    /// ([`PreconditionFailed`](crate::ErrorKind::PreconditionFailed)), there is no such group,
    /// topic or partition, a partition has no leader, or this client is not authorized. All records
    /// are checked before the first is dropped; a later failure says how many were.
    pub async fn drop_parked(&self, name: &str, records: &[RecordAddress]) -> Result<u64> {
        let mut requests = self.drop_requests(name, records).await?;
        for (broker, request) in &requests {
            let checked = self.change_at(*broker, rpc::DROP_PARKED, request).await;
            checked.map_err(|error| match error.code() {
                ErrorCode::PRECONDITION_FAILED => {
                    error.with_help(format!("quorate group parked {name}"))
                }
                _ => error,
            })?;
        }
        let mut dropped = 0;
        for (broker, request) in &mut requests {
            request.dry_run = false;
            if let Err(error) = self.change_at(*broker, rpc::DROP_PARKED, request).await {
                let done = format!("{} dropped", counted(dropped, "record"));
                return Err(partly(error, dropped > 0, &done));
            }
            dropped += request.offsets.len();
        }
        Ok(dropped as u64)
    }

    /// The dry runs for dropping records, each with the leader of its partition.
    async fn drop_requests(
        &self,
        name: &str,
        records: &[RecordAddress],
    ) -> Result<Vec<(BrokerId, DropParked)>> {
        if records.is_empty() {
            return Err(Error::invalid("name at least one record to drop"));
        }
        let mut topics = BTreeMap::<&str, BTreeMap<PartitionId, BTreeSet<Offset>>>::new();
        for record in records {
            let partitions = topics.entry(&record.topic).or_default();
            partitions
                .entry(record.partition)
                .or_default()
                .insert(record.offset);
        }
        let mut requests = Vec::new();
        for (topic, partitions) in topics {
            let scope = self.survey_of(group_name(name)?, Some(topic), true).await?;
            let survey = self.survey(&scope).await?;
            for (partition, offsets) in partitions {
                let link = leader(&survey, topic, partition)?;
                for offsets in Vec::from_iter(offsets).chunks(ParkedRecords::PAGE_MAX) {
                    let topic = scope.topic.clone();
                    let request = DropParked {
                        name: scope.name.clone(),
                        at: PartitionCursor { topic, partition },
                        offsets: Bounded::clipped(offsets.iter().copied()),
                        dry_run: true,
                    };
                    requests.push((link.broker, request));
                }
            }
        }
        Ok(requests)
    }
}

pub(super) fn leader<'a>(
    survey: &'a Survey,
    topic: &str,
    partition: PartitionId,
) -> Result<&'a Arc<Link>> {
    let known = survey.topics.get(topic);
    let Some(known) = known.filter(|known| partition.get() < known.partitions) else {
        let message = format!("there is no partition {partition} of `{topic}`");
        return Err(Error::new(ErrorCode::UNKNOWN_PARTITION, message));
    };
    let leader = known.leader(partition).map(|(broker, _)| broker);
    let link = survey.links.iter().find(|link| Some(link.broker) == leader);
    link.ok_or_else(|| {
        let message = format!("no leader answered for {topic}/{partition}; nothing was changed");
        Error::new(ErrorCode::LEADER_UNKNOWN, message)
    })
}
