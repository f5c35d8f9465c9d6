//! The metadata of a copy: topics, consumer groups and revocations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::internal::micros;
use quorate_protocol::{
    Body, Bounded, CopyMark, CopyMarks, CreateCopy, CreateTopic, DefinedGroup, ErrorCode,
    GroupOwner, GroupOwners, GroupPauses, GroupSetting, GrownTopic, Growths, ListCopies,
    ListDefinedGroups, ListedCopy, MarkCopies, Offset, PauseTimes, PromoteCopy, RestoreGroup,
    RestoreGroupOwner, RevocationText, Rpc, Text, TopicId, TopicList, TopicSettings, rpc,
};

use crate::admin::{Admin, CreatedTopic, LostAnswer, Repeat, malformed, valid};
use crate::client_handle::ClientHandle;
use crate::copy::partition::StoredPartition;
use crate::error::{Error, Result};
use crate::group::group_name;

/// Partitions whose promotion is awaited at the same time.
const AWAITED_MAX: usize = 16;

/// Reads and writes copies in one cluster. From [`Client::copies`](crate::Client::copies); clones
/// are cheap.
///
/// Every call retries while that may help, for at most `client.request_timeout_ms`. Every change
/// may be repeated.
#[derive(Debug, Clone)]
pub struct Copies {
    handle: Arc<ClientHandle>,
}

/// What is needed to create a topic again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDefinition {
    /// The name.
    pub name: String,
    /// The id.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: u32,
    /// Replicas of each partition. For [`Copies::create`], 0 is the default of the cluster.
    pub replicas: u32,
    /// The settings. They implement `serde`'s traits, and convert to
    /// [`TopicSettings`](crate::TopicSettings) with `From`.
    pub settings: TopicSettings,
}

/// A topic that was created as a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyOf {
    /// The name of the copy.
    pub name: String,
    /// The id of the copy.
    pub id: TopicId,
    /// The id of the topic that it is a copy of.
    pub source: TopicId,
    /// It was not promoted yet.
    pub read_only: bool,
}

/// The copies of a cluster, and what decides whether it can take over.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MarkedCopies {
    /// As from [`Copies::list`].
    pub copies: Vec<CopyOf>,
    /// By the id of the copy; one that was never complete has none.
    pub marks: BTreeMap<TopicId, CopyMark>,
    /// The cluster is [fenced](Admin::fence).
    pub fenced: bool,
}

/// What is needed to create a consumer group again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupDefinition {
    /// The name.
    pub name: String,
    /// When it was created, in microseconds since the Unix epoch. A group with `from = latest`
    /// begins there.
    pub created_us: u64,
    /// The settings, by the name of their `group.*` option without the prefix. A missing one has
    /// its default.
    pub settings: BTreeMap<String, String>,
    /// The principals that have created the group, set `release`, and set `dead_letter`; empty if
    /// unknown. Their rights decide whether these settings take effect.
    pub authors: [String; 3],
    /// `None` unless the group is paused now.
    pub pause: Option<PauseTimes>,
    /// To whom the group belongs.
    pub owner: GroupOwner,
}

impl Copies {
    pub(crate) fn new(handle: &Arc<ClientHandle>) -> Self {
        let handle = Arc::clone(handle);
        Self { handle }
    }

    /// One partition of the topic with this name and id. If the name has another id, its calls fail
    /// with `TopicMismatch`.
    #[must_use]
    pub fn partition(&self, topic: &str, id: TopicId, partition: u32) -> StoredPartition {
        StoredPartition::new(&self.handle, topic, id, partition)
    }

    /// All topics, ordered by name.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn topics(&self) -> Result<Vec<TopicDefinition>> {
        let pages = Admin::new(&self.handle).topic_pages().await?;
        Ok(pages
            .iter()
            .flat_map(|(list, _)| TopicDefinition::all_of(list))
            .collect())
    }

    /// The topics that were created as copies and that this client may see, ordered by name. Any
    /// client may ask.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn list(&self) -> Result<Vec<CopyOf>> {
        Ok(self.list_with_marks().await?.copies)
    }

    /// The copies with their marks.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// As for [`Self::list`].
    pub async fn list_with_marks(&self) -> Result<MarkedCopies> {
        self.list_between(String::new(), None).await
    }

    /// Stores up to when the read-only copies with these ids are complete.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// This client is no administrator.
    pub async fn mark(&self, copies: &[TopicId], mark: CopyMark) -> Result<()> {
        for page in copies.chunks(MarkCopies::COPIES_MAX) {
            let request = MarkCopies::new(Bounded::clipped(page.iter().copied()), mark);
            let maybe_done = "the copies may have been marked as complete".to_owned();
            self.change(rpc::MARK_COPIES, &request, maybe_done).await?;
        }
        Ok(())
    }

    /// The growths of the topics that have any.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn growths(&self) -> Result<BTreeMap<TopicId, Growths>> {
        let topics = Admin::new(&self.handle).grown_topics().await?;
        Ok(topics
            .into_iter()
            .map(|one| (one.id, one.growths))
            .collect())
    }

    /// Gives a read-only copy the growths of its source.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// This client is no administrator.
    pub async fn restore_growths(&self, name: &str, id: TopicId, growths: Growths) -> Result<()> {
        let request = GrownTopic {
            name: valid(name)?.to_text(),
            id,
            growths,
        };
        let maybe_done = format!("the copy `{name}` may have got its boundaries");
        let changed = self
            .change(rpc::RESTORE_GROWTHS, &request, maybe_done)
            .await;
        changed.map(drop).map_err(|error| error.in_topic(name))
    }

    /// The copies after a name, at least up to `last`.
    async fn list_between(&self, after: String, last: Option<&str>) -> Result<MarkedCopies> {
        let (admin, mut listed) = (Admin::new(&self.handle), MarkedCopies::default());
        loop {
            let copies = &mut listed.copies;
            let after = Text::clipped(copies.last().map_or(&after, |last| &last.name));
            let (page, fields) = admin
                .ask_with_fields(rpc::LIST_COPIES, &ListCopies { after })
                .await?;
            if let Some(field) = fields.get::<CopyMarks>().map_err(malformed)? {
                listed.fenced = field.fenced;
                listed.marks.extend(field.marks);
            }
            copies.extend(page.copies.iter().map(CopyOf::listed));
            let has_last = copies
                .last()
                .zip(last)
                .is_some_and(|(copy, last)| *copy.name >= *last);
            if !page.more || has_last {
                return Ok(listed);
            }
        }
    }

    /// Creates `name` as a read-only copy of `source`, with its partitions, replicas and settings.
    /// If `name` is already a read-only copy of `source.id`, it is returned as it is, with
    /// `created` false. [`Admin::alter_topic`] changes a copy like any topic.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// Another topic or a promoted copy has the name (`AlreadyExists`), or as for
    /// [`Admin::create_topic`].
    pub async fn create(&self, name: &str, source: &TopicDefinition) -> Result<CreatedTopic> {
        let request = creation(name, source, false)?;

        let maybe_done = format!("the copy `{name}` may have been created");
        let created = self.change(rpc::CREATE_COPY, &request, maybe_done).await;
        let created = created.map_err(|error| error.in_topic(name))?;
        // The request has no field for it. Nothing is published to the copy before its promotion.
        if source.settings.store_publisher {
            let admin = Admin::new(&self.handle);
            admin.alter_topic(name).store_publisher(true).await?;
        }
        Ok(CreatedTopic {
            topic: name.to_owned(),
            id: created.id,
            partitions: created.partitions,
            replicas: created.replicas,
            created: created.created,
        })
    }

    /// Checks whether the cluster accepts the partitions, replicas and settings of such a copy, and
    /// creates nothing.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// As for [`Self::create`], except that the name may be taken.
    pub async fn check_create(&self, name: &str, source: &TopicDefinition) -> Result<()> {
        let request = creation(name, source, true)?;
        match self.ask(rpc::CREATE_COPY, &request).await {
            Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Ends the read-only state of a copy for good, and waits until every partition accepts
    /// publishers. Returns the offset at which each partition ended when it was promoted. From now
    /// on retention applies.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// The topic is no copy (`PreconditionFailed`), or a partition has no leader. That partition is
    /// promoted when it has one.
    pub async fn promote(&self, name: &str, id: TopicId) -> Result<Vec<Offset>> {
        let request = PromoteCopy {
            name: valid(name)?.to_text(),
            id,
        };
        let maybe_done = format!("the copy `{name}` may have been promoted");
        let promoted = self.change(rpc::PROMOTE_COPY, &request, maybe_done).await;
        let promoted = promoted.map_err(|error| error.in_topic(name))?;
        let partitions = (0..promoted.partitions).map(|number| self.partition(name, id, number));
        let waits: Vec<_> = partitions.map(StoredPartition::promoted).collect();
        stream::iter(waits)
            .buffered(AWAITED_MAX)
            .try_collect()
            .await
    }

    /// All consumer groups, ordered by name.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers, or this client may not make backups.
    pub async fn groups(&self) -> Result<Vec<GroupDefinition>> {
        let admin = Admin::new(&self.handle);
        let mut groups: Vec<GroupDefinition> = Vec::new();
        loop {
            let after = Text::clipped(groups.last().map_or("", |last| &last.name));
            let (page, fields) = admin
                .ask_with_fields(rpc::LIST_DEFINED_GROUPS, &ListDefinedGroups { after })
                .await?;

            let pauses: Option<GroupPauses> = fields.get().map_err(malformed)?;
            let mut pauses = pauses.unwrap_or_default().pauses.into_iter();
            let owners: Option<GroupOwners> = fields.get().map_err(malformed)?;
            let mut owners = owners.unwrap_or_default().owners.into_iter();
            groups.extend(page.groups.iter().map(|group| GroupDefinition {
                pause: pauses.next().flatten(),
                owner: owners.next().flatten().into(),
                ..group.into()
            }));
            if !page.more {
                return Ok(groups);
            }
        }
    }

    /// Creates a consumer group with its settings, authors and time of creation. If the name
    /// exists, the group keeps its time and its `from`; it gets the other settings only with
    /// `overwrite`. Returns whether anything has changed. [`Self::restore_group_owner`] and
    /// [`Admin::pause_group`] store the rest of the definition.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// A setting is not valid, or the group exists with another `order` (`AlreadyExists`).
    pub async fn restore_group(&self, group: &GroupDefinition, overwrite: bool) -> Result<bool> {
        let settings = group.settings.iter().map(|(name, value)| {
            Ok(GroupSetting {
                name: text(name, "name of a setting")?,
                value: text(value, "value of a setting")?,
            })
        });
        let settings = Bounded::new(settings.collect::<Result<_>>()?);
        let [creator, release, dead_letter] = &group.authors;
        let request = RestoreGroup {
            group: DefinedGroup {
                name: group_name(&group.name)?,
                created_us: group.created_us,
                settings: settings
                    .map_err(|_| Error::invalid("the group has too many settings"))?,
                creator: text(creator, "principal")?,
                release_author: text(release, "principal")?,
                dead_letter_author: text(dead_letter, "principal")?,
            },
            overwrite,
        };
        let maybe_done = format!("the group {} may have been stored", group.name);
        let set = self
            .change(rpc::RESTORE_GROUP, &request, maybe_done)
            .await?;
        Ok(set.changed)
    }

    /// Gives a consumer group the owner that it has in another cluster.
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// There is no such group.
    pub async fn restore_group_owner(&self, name: &str, owner: &GroupOwner) -> Result<()> {
        let request = RestoreGroupOwner {
            name: group_name(name)?,
            owner: owner.clone().into(),
        };
        let maybe_done = format!("the owner of the group {name} may have been stored");
        self.change(rpc::RESTORE_GROUP_OWNER, &request, maybe_done)
            .await
            .map(drop)
    }

    /// Stores a revocation of another cluster with its time, so that certificates which were issued
    /// after it stay valid. [`Admin::revoke`] would refuse all that were issued until now. Never
    /// accepts what is refused already. The arguments are the fields of a
    /// [`Revocation`](crate::admin::Revocation).
    ///
    /// If this future is dropped, the change may still be made.
    ///
    /// # Errors
    /// The principal is not valid, or this client is no administrator.
    pub async fn restore_revocation(
        &self,
        principal: &str,
        serial: Option<&str>,
        issued_until: SystemTime,
        banned: bool,
    ) -> Result<()> {
        let since = issued_until.duration_since(UNIX_EPOCH).unwrap_or_default();
        let request = RevocationText {
            principal: text(principal, "principal")?,
            serial: text(serial.unwrap_or_default(), "serial number")?,
            issued_until_us: micros(since),
            banned,
        };
        let maybe_done = format!("the certificates of {principal} may have been revoked");
        let stored = self.change(rpc::RESTORE_REVOCATION, &request, maybe_done);
        stored.await.map(drop)
    }

    async fn ask<Q: Body, A: Body>(&self, op: Rpc<Q, A>, question: &Q) -> Result<A> {
        Admin::new(&self.handle).ask(op, question).await
    }

    async fn change<Q: Body, A: Body>(
        &self,
        op: Rpc<Q, A>,
        request: &Q,
        maybe_done: String,
    ) -> Result<A> {
        let lost = LostAnswer {
            maybe_done,
            check_with: "run the same command again".to_owned(),
        };
        let admin = Admin::new(&self.handle);
        admin.change(op, request, Repeat::Allowed, &lost).await
    }
}

impl Admin {
    /// What a topic is a copy of; `None` for an ordinary topic. The future
    /// may be dropped at any time.
    ///
    /// # Errors
    /// No broker answers.
    #[doc(hidden)]
    pub async fn copy_of(&self, topic: &str) -> Result<Option<CopyOf>> {
        // The list begins after this name, which is just before the topic's.
        let mut before = topic.to_owned();
        before.pop();
        let copies = Copies::new(&self.handle)
            .list_between(before, Some(topic))
            .await;
        Ok(copies?.copies.into_iter().find(|copy| copy.name == topic))
    }
}

impl TopicDefinition {
    pub(super) fn all_of(list: &TopicList) -> Vec<Self> {
        let topics = list.topics.iter().map(|topic| Self {
            name: topic.name.to_string(),
            id: topic.id,
            partitions: topic.partitions,
            replicas: topic.replicas,
            settings: topic.settings,
        });
        topics.collect()
    }
}

impl CopyOf {
    pub(crate) fn listed(copy: &ListedCopy) -> Self {
        Self {
            name: copy.name.to_string(),
            id: copy.id,
            source: copy.source,
            read_only: copy.read_only,
        }
    }
}

impl From<&DefinedGroup> for GroupDefinition {
    fn from(group: &DefinedGroup) -> Self {
        let texts = |setting: &GroupSetting| (setting.name.to_string(), setting.value.to_string());
        let authors = [
            &group.creator,
            &group.release_author,
            &group.dead_letter_author,
        ];
        Self {
            name: group.name.to_string(),
            created_us: group.created_us,
            settings: group.settings.iter().map(texts).collect(),
            authors: authors.map(ToString::to_string),
            pause: None,
            owner: GroupOwner::Shared,
        }
    }
}

fn creation(name: &str, source: &TopicDefinition, dry_run: bool) -> Result<CreateCopy> {
    Ok(CreateCopy {
        topic: CreateTopic {
            name: valid(name)?.to_text(),
            partitions: source.partitions,
            replicas: source.replicas,
            settings: source.settings,
            if_not_exists: true,
            dry_run,
        },
        source: source.id,
    })
}

fn text<const N: usize>(text: &str, what: &str) -> Result<Text<N>> {
    Text::try_from(text.to_owned()).map_err(|_| {
        let message = format!("the {what} has more than {N} bytes");
        Error::new(ErrorCode::INVALID_ARGUMENT, message)
    })
}
