//! A point: the state of a cluster at one time, without its records.
//!
//! These types are stored as JSON. A new field needs a default, because older backups lack it.

use std::collections::{BTreeMap, BTreeSet};

use quorate::copy::GroupDefinition;
use quorate_protocol::{
    GroupOwner, GroupPosition, Growths, Offset, PauseTimes, RecordBatch, Term, Text, TopicId,
    TopicSettings,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// A pause is copied as its remaining time, so the end of the copy is later by that of a request.
const PAUSE_END_TOLERANCE_US: u64 = 5_000_000;

/// Everything that a restore needs beside the data files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The number within its backup, from 1. The writer sets it.
    pub number: u64,
    /// What was acknowledged before this time, in microseconds since 1970, is in the point.
    pub time_us: u64,
    /// When the last record had been read.
    pub finished_us: u64,
    /// The topics, ordered by name.
    pub topics: Vec<TopicPoint>,
    /// The consumer groups, ordered by name.
    pub groups: Vec<GroupPoint>,
    /// The access rules, quotas and revocations; `None` if they are not known.
    pub access: Option<AccessPoint>,
    /// The size of the data files that were written for this point.
    pub new_bytes: u64,
}

/// What is stored with a point beside the fields of [`Point`]. Version 0.3 ignores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notes {
    /// What the round lacked, other than the partitions that [`Point::lacks`] names: hidden topics,
    /// and names without a topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// Set if the point comes from a data directory that has lost changes of its metadata. It then
    /// has no access rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata_damage: Option<String>,
    /// The quotas of topics, which belong to [`Point::access`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic_quotas: Vec<TopicQuotaPoint>,
    /// The ids of the topics that the cluster had and the point lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) left_out: Vec<String>,
    /// Whether the cluster had further topics, whose ids are not known.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_unnamed: bool,
    /// By the id of each compacted topic, when its chain began.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) chains_us: BTreeMap<String, u64>,
    /// By the id of each topic that a mirror writes, up to when it had the records of its source.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) copies_us: BTreeMap<String, u64>,
    /// When the round finished by the clock of the writer's machine, if that differs from the
    /// cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host_us: Option<u64>,
    /// No topic that this point lacks ever had a data file of this number or a higher one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unused_file: Option<u64>,
}

impl Notes {
    /// The mirrored topic of `point` that is furthest behind its source, and up to when it is
    /// complete.
    #[must_use]
    pub fn oldest_copy<'a>(&self, point: &'a Point) -> Option<(&'a str, u64)> {
        let topics = point.topics.iter();
        let copies =
            topics.filter_map(|topic| Some((topic.name.as_str(), self.copy_us(topic.id)?)));
        copies.min_by_key(|(_, until_us)| *until_us)
    }

    pub(crate) fn copy_us(&self, id: TopicId) -> Option<u64> {
        self.copies_us.get(&id.to_string()).copied()
    }

    /// When `point` finished by the clock of the writer's machine.
    pub(crate) fn host_us(&self, point: &Point) -> u64 {
        self.host_us.unwrap_or(point.finished_us)
    }

    /// The time of `point`, or that of its oldest copy.
    pub(crate) fn complete_until_us(&self, point: &Point) -> u64 {
        self.copies_us
            .values()
            .copied()
            .fold(point.time_us, u64::min)
    }
}

/// A topic at a point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPoint {
    /// The name.
    pub name: String,
    /// The id in the source.
    #[serde(with = "as_text")]
    pub id: TopicId,
    /// The number of replicas of each partition.
    pub replicas: u32,
    /// The settings.
    #[serde(with = "all_settings")]
    pub settings: TopicSettings,
    /// All partitions, in the order of their numbers.
    pub partitions: Vec<PartitionPoint>,
    /// Where the topic has got more partitions.
    #[serde(default, skip_serializing_if = "Growths::is_empty")]
    pub growths: Growths,
    /// The data files that hold the records.
    pub files: Files,
}

/// A partition at a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPoint {
    /// The log start.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The last term of the log.
    pub term: Term,
    /// The append time of the last copied batch, by which a different history is recognized.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<LastBatch>,
    /// The time of the last round that read the partition to its end; 0 if none has.
    pub read_us: u64,
    /// The offsets `[from, to)` that the source deleted before this round could copy them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<(Offset, Offset)>,
    /// Why the partition lacks records that were acknowledged before the time of the point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
    /// Whether nothing is known about the partition, not even that it is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
    /// The positions of consumer groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub positions: Vec<PositionPoint>,
}

/// The last batch of a partition that was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    /// The offset of its last record.
    pub offset: Offset,
    /// Its append time, in microseconds since 1970.
    pub appended_us: u64,
}

/// The position of a consumer group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionPoint {
    /// The name of the group.
    pub group: String,
    /// The first offset that is not settled.
    pub committed: Offset,
    /// The settled, failed and parked records, as brokers encode them.
    #[serde(with = "as_base64")]
    pub cursor: Vec<u8>,
}

/// A consumer group at a point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPoint {
    /// The name.
    pub name: String,
    /// The time of its creation, in microseconds since 1970.
    pub created_us: u64,
    /// The settings, as text.
    pub settings: BTreeMap<String, String>,
    /// The principals that created the group, set `release`, and set `dead_letter`; empty if
    /// unknown.
    pub authors: [String; 3],
    /// `None` unless the group is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseTimes>,
    /// To whom the group belongs.
    #[serde(default, skip_serializing_if = "is_shared", with = "StoredOwner")]
    pub owner: GroupOwner,
}

/// A [`GroupOwner`] in the JSON of a point.
#[derive(Serialize, Deserialize)]
#[serde(remote = "GroupOwner", rename_all = "snake_case")]
enum StoredOwner {
    Shared,
    Unclaimed,
    Application(Text<160>),
}

fn is_shared(owner: &GroupOwner) -> bool {
    *owner == GroupOwner::Shared
}

/// What clients may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessPoint {
    /// The access rules.
    pub rules: Vec<RulePoint>,
    /// The quotas.
    pub quotas: Vec<QuotaPoint>,
    /// The revocations.
    pub revocations: Vec<RevocationPoint>,
}

/// An access rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulePoint {
    /// Whether the rule denies.
    pub denies: bool,
    /// The principals.
    pub principals: String,
    /// The actions, separated by commas.
    pub actions: String,
    /// The topics.
    pub on: String,
    /// The note of the administrator.
    pub note: String,
}

/// A quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaPoint {
    /// The principals.
    pub principals: String,
    /// Published bytes per second.
    pub publish: Option<u64>,
    /// Delivered bytes per second.
    pub deliver: Option<u64>,
    /// Open connections.
    pub connections: Option<u32>,
}

/// A quota on what topics store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicQuotaPoint {
    /// The topics.
    pub pattern: String,
    /// Stored bytes.
    pub bytes: Option<u64>,
    /// The number of topics.
    pub topics: Option<u32>,
    /// The number of their partitions.
    pub partitions: Option<u32>,
    /// The fewest replicas of a topic.
    pub min_replicas: Option<u32>,
}

impl From<quorate::admin::TopicQuota> for TopicQuotaPoint {
    fn from(quota: quorate::admin::TopicQuota) -> Self {
        Self {
            pattern: quota.pattern,
            bytes: quota.bytes,
            topics: quota.topics,
            partitions: quota.partitions,
            min_replicas: quota.min_replicas,
        }
    }
}

/// A revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationPoint {
    /// The principal.
    pub principal: String,
    /// The serial number of the only refused certificate.
    pub serial: Option<String>,
    /// What was issued later is accepted, unless the principal is banned.
    pub issued_until_us: u64,
    /// Whether new certificates are refused too.
    pub banned: bool,
}

/// The data files `first..next` of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Files {
    /// The number of the file with which the topic was last copied from its log start.
    pub chain: u64,
    /// The first file that the point needs.
    pub first: u64,
    /// The number after the last file.
    pub next: u64,
    /// The SHA-256 of the last file, in hexadecimal; empty if the chain has no file yet.
    pub sha256: String,
    /// The size of the batches in these files, before compression.
    pub batch_bytes: u64,
    /// What `batch_bytes` was at the first point of the chain.
    pub first_batch_bytes: u64,
}

impl From<GroupDefinition> for GroupPoint {
    fn from(group: GroupDefinition) -> Self {
        Self {
            name: group.name,
            created_us: group.created_us,
            settings: group.settings,
            authors: group.authors,
            pause: group.pause,
            owner: group.owner,
        }
    }
}

impl GroupPoint {
    /// Whether both are one group, or one is a copy of the other. A copy keeps the time of
    /// creation, and a group that is created again has a new one.
    pub(crate) fn is_same_group(&self, other: &Self) -> bool {
        (&self.name, self.created_us) == (&other.name, other.created_us)
    }

    /// Whether this group gets all that `other` would get of a partition in which it has no
    /// position, and in the same order. These settings cannot be changed.
    pub(crate) fn starts_like(&self, other: &Self) -> bool {
        let is_same = |name: &str| self.settings.get(name) == other.settings.get(name);
        let is_later = self.starts_at_creation() && self.created_us > other.created_us;
        is_same("order") && is_same("from") && !is_later
    }

    /// Whether both groups run, or are paused until the same time.
    pub(crate) fn pauses_like(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|group| group.pause.map(|pause| pause.until_us));
        match (own, other) {
            (Some(Some(own)), Some(Some(other))) => own.abs_diff(other) <= PAUSE_END_TOLERANCE_US,
            _ => own == other,
        }
    }

    /// Whether this group is a copy of `original`, and has not got its owner.
    pub(crate) fn lacks_owner_of(&self, original: &Self) -> bool {
        self.is_same_group(original) && !is_shared(&original.owner) && self.owner != original.owner
    }

    /// Whether the time of its creation decides where the group begins without a position.
    pub(crate) fn starts_at_creation(&self) -> bool {
        self.settings
            .get("from")
            .is_some_and(|from| from == "latest")
    }
}

impl LastBatch {
    /// The description of `batch`.
    #[must_use]
    pub fn of(batch: &RecordBatch) -> Self {
        Self {
            offset: Offset::new(batch.next_offset().get().saturating_sub(1)),
            appended_us: batch.append_time().micros(),
        }
    }
}

impl Point {
    /// The names of the groups that have a position in any topic.
    pub(crate) fn groups_with_positions(&self) -> BTreeSet<String> {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        let positions = partitions.flat_map(|partition| &partition.positions);
        positions.map(|position| position.group.clone()).collect()
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&TopicPoint> {
        self.topics.iter().find(|topic| topic.id == id)
    }

    /// One sentence for each partition that lacks records which the source still had.
    #[must_use]
    pub fn lacks(&self) -> Vec<String> {
        self.describe(|partition| Some(format!(" is {}", partition.lack()?)))
    }

    /// One sentence for each range of offsets that was deleted before this round could copy it.
    #[must_use]
    pub fn missed(&self) -> Vec<String> {
        self.describe(|partition| {
            let (from, to) = partition.missed?;
            let last = to.get().saturating_sub(1);
            Some(format!(
                ": offsets {from} to {last} were deleted before they were copied"
            ))
        })
    }

    fn describe(&self, text: impl Fn(&PartitionPoint) -> Option<String>) -> Vec<String> {
        let partitions = self.topics.iter().flat_map(|topic| {
            let numbered = topic.partitions.iter().enumerate();
            numbered.map(move |(number, partition)| (&topic.name, number, partition))
        });
        partitions
            .filter_map(|(name, number, partition)| {
                Some(format!("{name}/{number}{}", text(partition)?))
            })
            .collect()
    }
}

impl PositionPoint {
    /// The position of a group in the form of a point.
    #[must_use]
    pub fn of(group: String, position: &GroupPosition) -> Self {
        Self {
            group,
            committed: position.next(),
            cursor: position.to_bytes().to_vec(),
        }
    }

    /// The settled, failed and parked records.
    ///
    /// # Errors
    /// A later release has encoded them.
    pub fn decode(&self) -> Result<GroupPosition> {
        GroupPosition::from_bytes(&self.cursor).map_err(|error| {
            Error::refused(
                format!(
                    "cannot read the position of the group {}: {error}",
                    self.group
                ),
                "use the release of quorate that wrote the backup, or a later one",
            )
        })
    }
}

impl PartitionPoint {
    /// Whether the partition is incomplete or missing, and why.
    #[must_use]
    pub fn lack(&self) -> Option<String> {
        match (&self.incomplete, self.absent) {
            (Some(why), true) => Some(format!("missing: {why}")),
            (Some(why), false) => Some(format!("incomplete: {why}")),
            (None, absent) => absent.then(|| "missing".to_owned()),
        }
    }
}

mod all_settings {
    //! The settings of a topic, with the one that their layout on the wire lacks.

    use quorate_protocol::TopicSettings;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Stored {
        #[serde(flatten)]
        others: TopicSettings,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        store_publisher: bool,
    }

    pub(super) fn serialize<S: Serializer>(all: &TopicSettings, to: S) -> Result<S::Ok, S::Error> {
        let stored = Stored {
            others: *all,
            store_publisher: all.store_publisher,
        };
        stored.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<TopicSettings, D::Error> {
        let stored = Stored::deserialize(from)?;
        Ok(TopicSettings {
            store_publisher: stored.store_publisher,
            ..stored.others
        })
    }
}

pub(crate) mod as_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &impl Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(crate) fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

mod as_base64 {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(from)?;
        STANDARD.decode(text).map_err(serde::de::Error::custom)
    }
}
