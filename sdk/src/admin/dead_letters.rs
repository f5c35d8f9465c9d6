//! Publishes the dead letters of a consumer group to the topics that they came from.
//!
//! The position of the last dead letter handled in each partition is stored in a compacted topic. A
//! consumer group would work too, but its lag would raise alerts, and its position would keep
//! `group.release` from deleting dead letters.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;

use quorate_protocol::internal::micros_of;
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    ErrorCode, ORIGINAL_PUBLISHER_HEADER, Offset, REDRIVE_TOPIC_PREFIX, TopicInfo, TopicName,
};

use crate::admin::group_changes::partly;
use crate::admin::{Admin, RecordAddress};
use crate::config::{Partitioner, Storage};
use crate::error::{Error, Result};
use crate::group::{dead_letter, group_name};
use crate::message::Message;
use crate::position::Start;
use crate::producer::{Delivery, Producer, ProducerBuilder};
use crate::reader::Read;
use crate::reader::get::Get;
use crate::record::Record;
use crate::record::level::AckLevel;
use crate::record::redriven::{ORIGINAL_HEADER, REDRIVE_HEADER, redrive_header};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;

/// How many dead letters are published between two stored positions.
const PAGE: u32 = 500;
/// For [`Record::derived_id`]: applications count from 0. The id needs no author, because only
/// the group that has published a dead letter moves it.
const ID_NUMBER: u32 = u32::MAX;

/// Decides whether dead letters may be published to a topic, and says why not.
type TopicCheck = Arc<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

impl Admin {
    /// Returns the dead-letter topic of a consumer group, if it has one.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, no broker answers within `client.request_timeout_ms`, or this client
    /// is not authorized.
    pub async fn dead_letter_topic(&self, name: &str) -> Result<Option<String>> {
        let name = group_name(name)?;
        let link = self.handle.core.pool.any_in_time().await?;
        let mut group = self.group_at(&link, &name).await?;
        Ok(group.settings.remove("dead_letter"))
    }

    /// Publishes the dead letters of a consumer group to the topics that they came from. Await the
    /// returned builder.
    pub fn redrive_dead_letters(&self, name: &str) -> RedriveDeadLetters {
        RedriveDeadLetters {
            admin: self.clone(),
            name: name.to_owned(),
            dry_run: false,
            check: None,
        }
    }
}

/// Moves dead letters back when awaited, and returns their number.
///
/// Each dead letter of the group that is in its dead-letter topic at the start, and was not moved
/// before, is published to its original topic and partition. The copy has the result ids of the
/// original, and other groups skip it. Subscribers, and all groups of a
/// compacted topic do get it. The dead letters stay where they are; the compacted topic
/// `quorate.redrives.DEAD_LETTER_TOPIC`, which is created at first use, stores how far they were
/// moved.
///
/// A dead letter of a compacted topic is skipped, with a warning, if its key has changed since.
///
/// Fails if the group has no dead-letter topic, or a dead letter cannot be read or published; the
/// error says how many were moved. After a failure, or if the future is dropped, a retry within the
/// deduplication window of the original topic publishes no dead letter twice.
#[derive(Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct RedriveDeadLetters {
    admin: Admin,
    name: String,
    dry_run: bool,
    check: Option<TopicCheck>,
}

impl fmt::Debug for RedriveDeadLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedriveDeadLetters")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The time and offset of a dead letter. The time comes first, because the offsets of a topic in
/// memory restart after a restart.
type DeadLetterPosition = (u64, u64);

fn place(letter: &Record) -> DeadLetterPosition {
    (micros_of(letter.timestamp), letter.offset.get())
}

/// What one run has done.
#[derive(Default)]
struct Redriven {
    letters: usize,
    /// The dead letters of compacted topics whose keys have changed since.
    outdated: usize,
    /// By partition, the positions from before a restore or a failover.
    inherited: BTreeMap<u32, DeadLetterPosition>,
    /// The producer for the topic of positions.
    positions: Option<Producer>,
    /// The producer for each original topic, and the topic.
    producers: BTreeMap<String, (Producer, Arc<TopicInfo>)>,
}

impl RedriveDeadLetters {
    /// Only counts the dead letters, and checks their original topics.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// For the gateway in a broker, whose caller may not be allowed to publish to every topic.
    #[doc(hidden)]
    pub fn check_topics(
        mut self,
        check: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.check = Some(Arc::new(check));
        self
    }

    async fn run(self) -> Result<u64> {
        let name = &self.name;
        let Some(topic) = self.admin.dead_letter_topic(name).await? else {
            let error = Error::invalid(format!("the group {name} has no dead-letter topic"));
            return Err(error.with_help(format!("quorate group redrive {name}")));
        };
        // The first dead letter may create the topic.
        let Some(topic) = self.topic(&topic).await? else {
            return Ok(0);
        };
        // Copies that fail again come after these ends.
        let mut ends = Vec::new();
        for at in &topic.partitions {
            let read = self.read(&topic, at.partition.get());
            ends.push(read.from(Start::Latest).await?.tail);
        }
        let mut done = Redriven {
            inherited: self.inherited(&topic).await?,
            ..Redriven::default()
        };
        for (partition, end) in (0..).zip(ends) {
            let moved = self.move_partition(&topic, partition, end, &mut done).await;
            moved.map_err(|error| {
                if self.dry_run {
                    error
                } else {
                    let moved = format!("{} moved", counted(done.letters, "dead letter"));
                    partly(error, done.letters > 0, &moved)
                }
            })?;
        }

        if done.outdated > 0 {
            let skipped = counted(done.outdated, "dead letter");
            tracing::warn!(
                group = name,
                "skipping {skipped}: a compacted topic has a newer value or a tombstone for the key"
            );
        }
        Ok(done.letters as u64)
    }

    async fn topic(&self, name: &str) -> Result<Option<Arc<TopicInfo>>> {
        let core = &self.admin.handle.core;
        let found = match core.caller {
            // The topology is looked up with the broker's rights, and a caller of its gateway may
            // not be allowed to know whether the topic exists.
            Some(_) => self.admin.topic(name).await.map(drop),
            None => Ok(()),
        };
        let found = match found {
            Ok(()) => core.topic_now(name, false).await,
            Err(error) => Err(error),
        };
        match found {
            Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC => Ok(None),
            found => found.map(Some),
        }
    }

    fn read(&self, topic: &TopicInfo, partition: u32) -> Read {
        let read = Read::new(&self.admin.handle, topic.name.as_str());
        read.partition(partition).offsets(..).limit(PAGE)
    }

    /// The newest position of each partition that was stored only under other ids of the topic. A
    /// copy of a topic has a new id, and the times and offsets of its source. The dead letters of a
    /// topic that was created again are later than all of these.
    async fn inherited(&self, topic: &TopicInfo) -> Result<BTreeMap<u32, DeadLetterPosition>> {
        let Some(positions) = self.topic(&positions_topic(topic)).await? else {
            return Ok(BTreeMap::new());
        };
        let mut stored = BTreeMap::new();
        for at in &positions.partitions {
            let mut next = Some(
                self.read(&positions, at.partition.get())
                    .from(Start::Earliest),
            );
            while let Some(read) = next {
                let page = read.clone().await?;
                next = page.next.map(|cursor| read.after(cursor));
                let records = page.records.into_iter();
                stored.extend(records.filter_map(|record| Some((self.key_of(&record)?, record))));
            }
        }
        let own = topic.id.to_string();
        let may_be_shared = positions.name.as_str().len() == TopicName::LEN_MAX;
        let mut inherited = BTreeMap::new();
        for ((_, partition), record) in &stored {
            if record.value.is_none() || stored.contains_key(&(own.clone(), *partition)) {
                continue;
            }
            let position = stored_place(record)?;
            if !may_be_shared || self.has_letter(topic, *partition, position).await? {
                let newest = inherited.entry(*partition).or_insert(position);
                *newest = position.max(*newest);
            }
        }
        Ok(inherited)
    }

    /// The id of the topic and the partition, if `stored` is a position of this group.
    fn key_of(&self, stored: &Record) -> Option<(String, u32)> {
        let key = std::str::from_utf8(stored.key.as_deref()?).ok()?;
        let rest = key.strip_prefix(&self.name)?.strip_prefix('/')?;
        let (id, partition) = rest.split_once('/')?;
        Some((id.to_owned(), partition.parse().ok()?))
    }

    async fn has_letter(
        &self,
        topic: &TopicInfo,
        partition: u32,
        position: DeadLetterPosition,
    ) -> Result<bool> {
        if partition as usize >= topic.partitions.len() {
            return Ok(false);
        }
        let read = self.read(topic, partition).limit(1);
        let page = read.from(Start::Time(time_of(position.0))).await?;
        Ok(page.records.first().map(|letter| place(letter).0) == Some(position.0))
    }

    async fn move_partition(
        &self,
        topic: &TopicInfo,
        partition: u32,
        end: Offset,
        done: &mut Redriven,
    ) -> Result<()> {
        let key = format!("{}/{}/{partition}", self.name, topic.id);
        let positions = positions_topic(topic);
        let stored = match self.topic(&positions).await? {
            Some(_) => Get::new(&self.admin.handle, &positions, key.clone().into()).await?,
            None => None,
        };
        let passed = stored.as_ref().map(stored_place).transpose()?;
        let passed = passed.or_else(|| done.inherited.get(&partition).copied());
        let mut version = stored.map(|stored| stored.offset.get());
        let start = passed.map_or(Start::Earliest, |(time, _)| Start::Time(time_of(time)));
        let mut read = self.read(topic, partition).offsets(..end.get()).from(start);
        loop {
            let mut page = read.clone().await?;
            page.records.retain(|letter| Some(place(letter)) > passed);
            if self.dry_run {
                for letter in &page.records {
                    if let Some(origin) = dead_letter::origin(letter, &self.name) {
                        let (_, original) = self.destination(&origin, done).await?;
                        if original.settings.is_compacted()
                            && self.is_outdated(letter, &origin).await?
                        {
                            done.outdated += 1;
                        } else {
                            done.letters += 1;
                        }
                    }
                }
            } else if let Some(last) = page.records.last() {
                let positions = self.open_positions(&positions_topic(topic), done).await?;
                let (unmoved, moved) = self.move_page(&page.records, done).await;
                // The dead letters before a failure are not read again, however late the request is
                // repeated.
                let last = match unmoved {
                    Some(first) => page
                        .records
                        .iter()
                        .take_while(|letter| letter.offset < first)
                        .last(),
                    None => Some(last),
                };
                let stored = match last {
                    Some(last) => store(&positions, &key, place(last), version).await,
                    None => Ok(version),
                };
                version = moved.and(stored)?;
            }
            match page.next {
                Some(cursor) => read = read.after(cursor),
                None => return Ok(()),
            }
        }
    }

    /// Publishes the dead letters of the group. After a failure, also returns the offset of the
    /// first that may not be stored.
    async fn move_page(
        &self,
        letters: &[Record],
        done: &mut Redriven,
    ) -> (Option<Offset>, Result<()>) {
        let mut sent = Vec::new();
        let mut failure = None;
        for letter in letters {
            let Some(origin) = dead_letter::origin(letter, &self.name) else {
                continue;
            };
            match self.send(letter, &origin, done).await {
                Ok(delivery) => sent.push((letter, delivery)),
                Err(error) => {
                    failure = Some((letter, error));
                    break;
                }
            }
        }
        for (letter, delivery) in sent {
            match delivery.await {
                Ok(receipt) => done.letters += usize::from(!receipt.duplicate),
                Err(error) if error.code() == ErrorCode::PRECONDITION_FAILED => done.outdated += 1,
                Err(error) => {
                    failure.take_if(|(later, _)| later.offset > letter.offset);
                    failure.get_or_insert((letter, error));
                }
            }
        }
        failure.map_or((None, Ok(())), |(letter, error)| {
            let at = format!("{}/{}@{}", letter.topic, letter.partition, letter.offset);
            (Some(letter.offset), Err(error.at(at)))
        })
    }

    /// Predicts the condition with which a dead letter is published to a compacted topic.
    async fn is_outdated(&self, letter: &Record, origin: &RecordAddress) -> Result<bool> {
        let key = letter.key.clone().unwrap_or_default();
        match Get::new(&self.admin.handle, &origin.topic, key).await {
            Ok(newest) => {
                Ok(newest.map(|record| record.offset.get()) != unchanged_key(letter, origin))
            }
            // The redrive itself needs no permission to read that topic.
            Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The original topic of a dead letter, and its producer.
    async fn destination<'a>(
        &self,
        origin: &RecordAddress,
        done: &'a mut Redriven,
    ) -> Result<&'a mut (Producer, Arc<TopicInfo>)> {
        Ok(match done.producers.entry(origin.topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let checked = self
                    .check
                    .as_ref()
                    .map_or(Ok(()), |check| check(&origin.topic));
                checked.map_err(|why| Error::new(ErrorCode::AUTHORIZATION_FAILED, why))?;
                // A producer could create a topic that was deleted on purpose.
                let topic = self
                    .admin
                    .handle
                    .core
                    .topic_now(&origin.topic, false)
                    .await?;
                new.insert((self.producer(&origin.topic).await?, topic))
            }
        })
    }

    async fn send(
        &self,
        letter: &Record,
        origin: &RecordAddress,
        done: &mut Redriven,
    ) -> Result<Delivery> {
        let (producer, topic) = self.destination(origin, done).await?;

        // Compaction may keep only the copy, so a group that skipped it would miss its key.
        let group = (!topic.settings.is_compacted()).then_some(self.name.as_str());
        let mark = redrive_header(&origin.topic, letter.derived_id(ID_NUMBER), group);
        let mut copy = dead_letter::copy(letter)
            .derived(letter, ID_NUMBER)
            .header(REDRIVE_HEADER, mark);
        if let Some(publisher) = letter.headers.get(ORIGINAL_PUBLISHER_HEADER) {
            copy = copy.header_from(ORIGINAL_PUBLISHER_HEADER, publisher);
        }

        let exists = topic
            .partitions
            .iter()
            .any(|at| at.partition == origin.partition);
        let original = match letter.header_text(ORIGINAL_HEADER) {
            Some(original) => Some(original.to_owned()),
            None if exists => self.find_original(letter, origin, topic).await?,
            None => None,
        };
        match original {
            Some(original) => copy = copy.header(ORIGINAL_HEADER, original),
            None => tracing::warn!(
                group = self.name,
                %origin,
                "a dead letter from before version 0.7 gets new result ids, because its original cannot be read"
            ),
        }

        // In a compacted topic, lookups find a key only in the partition of its hash.
        let copy = if topic.settings.is_compacted() {
            copy.expect_newest(unchanged_key(letter, origin))
        } else if exists {
            copy.partition(origin.partition.get())
        } else {
            copy
        };
        producer.send(copy).await
    }

    /// The header that a dead letter from before version 0.7 lacks, if this client can read the
    /// original.
    async fn find_original(
        &self,
        letter: &Record,
        origin: &RecordAddress,
        topic: &TopicInfo,
    ) -> Result<Option<String>> {
        let offset = origin.offset.get();
        let read = self
            .read(topic, origin.partition.get())
            .offsets(offset..offset.saturating_add(1));
        let page = match read.await {
            Err(error)
                if matches!(
                    error.code(),
                    ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::AUTHORIZATION_FAILED
                ) =>
            {
                return Ok(None);
            }
            page => page?,
        };

        // The topic may have been created again.
        let is_original = |record: &&Record| {
            record.offset == origin.offset
                && record.key == letter.key
                && record.value == letter.value
        };
        Ok(page
            .records
            .iter()
            .find(is_original)
            .map(Record::original_header))
    }

    async fn producer(&self, topic: &str) -> Result<Producer> {
        // Without the name that the client's options may give its producers.
        let producer = ProducerBuilder::new(self.admin.handle.clone(), topic).kept_by_client();
        producer
            .partitioner(Partitioner::Hash)
            .ack(AckLevel::Quorum)
            .await
    }

    async fn open_positions(&self, name: &str, done: &mut Redriven) -> Result<Producer> {
        if let Some(producer) = &done.positions {
            return Ok(producer.clone());
        }
        if self.topic(name).await?.is_none() {
            let topic = self.admin.create_topic(name).partitions(1);
            topic.storage(Storage::Compacted).if_not_exists().await?;
        }
        let producer = self.producer(name).await?;
        Ok(done.positions.insert(producer).clone())
    }
}

/// The newest offset of a dead letter's key if it has not changed. A deleted key has none.
fn unchanged_key(letter: &Record, origin: &RecordAddress) -> Option<u64> {
    letter.value.is_some().then_some(origin.offset.get())
}

/// Dead-letter topics whose long names begin alike may share it: the keys have their ids.
fn positions_topic(letters: &TopicInfo) -> String {
    let name = REDRIVE_TOPIC_PREFIX
        .chars()
        .chain(letters.name.as_str().chars());
    name.take(TopicName::LEN_MAX).collect()
}

/// Stores a position unless another run has stored one since `version`. Returns the new version.
async fn store(
    positions: &Producer,
    key: &str,
    (time, offset): DeadLetterPosition,
    version: Option<u64>,
) -> Result<Option<u64>> {
    let position = Message::new(format!("{time} {offset}")).key_from(key);
    match positions.send(position.expect_newest(version)).await?.await {
        Ok(receipt) => Ok(receipt.offset.map(Offset::get)),
        Err(error) if error.code() == ErrorCode::PRECONDITION_FAILED => {
            let error = error.at("another client is moving the same dead letters");
            Err(error.with_help("repeat this when the other client has finished"))
        }
        Err(error) => Err(error),
    }
}

fn stored_place(stored: &Record) -> Result<DeadLetterPosition> {
    let parse = || {
        let (time, offset) = stored.text()?.split_once(' ')?;
        Some((time.parse().ok()?, offset.parse().ok()?))
    };
    parse().ok_or_else(|| {
        let at = format!("{}/{}@{}", stored.topic, stored.partition, stored.offset);
        Error::invalid(format!(
            "{at} is not a position: delete its key to move all dead letters again"
        ))
    })
}

impl IntoFuture for RedriveDeadLetters {
    type Output = Result<u64>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.run()))
    }
}
