//! Creates, marks, lists and promotes copies of topics, and restores the consumer groups of their
//! source.

use quorate_protocol::{
    Bounded, ClusterChanged, CopyList, CopyMarks, CopyPromoted, CreateCopy, DefinedGroup,
    DefinedGroups, ErrorCode, GroupOwner, GroupOwners, GroupPauses, GroupSet, GroupSetting,
    GroupSettings, ListedCopy, MarkCopies, PauseTimes, PromoteCopy, RestoreGroup,
    RestoreGroupOwner, Text, TopicCreated,
};

use crate::metadata::consumer_groups::state::{ConsumerGroup, GroupCommand, unknown_group};
use crate::metadata::copies::marks::MarkCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::Topic;
use crate::metadata::topics::validate;

impl Metadata {
    /// Creates a topic that only COPY streams write.
    pub(crate) async fn create_copy(
        &self,
        request: &CreateCopy,
    ) -> Result<TopicCreated, MetadataError> {
        // A broker that is behind would take a promoted copy for a read-only one.
        self.shared.proposer.catch_up().await?;
        let source = request.source;
        let wrap = |topic| Command::CreateCopy {
            source,
            topic: Box::new(topic),
        };
        let topic = self.create_topic_as(&request.topic, wrap).await?;
        let what = match self.topology().copies.get(&topic.id) {
            _ if topic.created || request.topic.dry_run => return Ok(topic),
            Some(copy) if copy.source != source => "is a copy of another topic",
            Some(copy) if copy.promoted => "is a copy that was promoted",
            Some(_) => return Ok(topic),
            None => "is no copy",
        };
        let detail = format!(
            "topic {} already exists and {what}: delete it, or use another name",
            request.topic.name
        );
        Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail))
    }

    /// Ends the read-only state of a copy in the metadata. Its partitions follow.
    pub(crate) async fn promote_copy(
        &self,
        request: &PromoteCopy,
    ) -> Result<CopyPromoted, MetadataError> {
        self.shared.proposer.catch_up().await?;
        let name = validate::topic_name(request.name.as_str())?;
        let topic = self.topology().topic_named(&name).cloned();
        let topic = topic.ok_or_else(|| MetadataError::unknown_topic(name.as_str()))?;
        if topic.id != request.id {
            let detail = format!("topic {name} was deleted and created again");
            return Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
        }
        self.propose(Command::PromoteCopy(topic.id)).await?;
        let partitions = topic.partition_count();
        Ok(CopyPromoted { partitions })
    }

    /// Stores up to when copies are complete.
    pub(crate) async fn mark_copies(
        &self,
        request: &MarkCopies,
    ) -> Result<ClusterChanged, MetadataError> {
        let command = MarkCommand {
            copies: request.copies.to_vec(),
            mark: request.mark,
        };
        self.propose(Command::MarkCopies(command)).await?;
        Ok(ClusterChanged {
            changed: true,
            detail: Text::default(),
        })
    }

    /// The marks of these copies.
    pub(crate) fn copy_marks(&self, copies: &[ListedCopy]) -> CopyMarks {
        let state = self.shared.applied.state.read();
        let marks = copies
            .iter()
            .filter_map(|copy| Some((copy.id, *state.copy_marks.get(&copy.id)?)));
        CopyMarks::new(Bounded::clipped(marks), state.topology.fenced)
    }

    /// One page of the copies that pass a filter.
    pub(crate) fn list_copies(&self, after: &str, is_shown: impl Fn(&Topic) -> bool) -> CopyList {
        let topology = self.topology();
        let topics = topology.copies.keys().filter_map(|id| topology.topic(*id));
        let mut topics: Vec<_> = topics.filter(|topic| topic.name.as_str() > after).collect();
        topics.sort_by(|left, right| left.name.cmp(&right.name));
        let mut all = topics.into_iter().filter_map(|topic| {
            let copy = topology.copies.get(&topic.id).filter(|_| is_shown(topic))?;
            Some(ListedCopy {
                name: topic.name.to_text(),
                id: topic.id,
                source: copy.source,
                read_only: !copy.promoted,
            })
        });
        let copies = Bounded::clipped(&mut all);
        CopyList {
            copies,
            more: all.next().is_some(),
        }
    }

    /// One page of the consumer groups.
    pub(crate) fn defined_groups(&self, after: &str) -> DefinedGroups {
        let topology = self.topology();
        let groups = topology
            .consumer_groups()
            .filter(|group| group.name.as_str() > after);
        let mut all = groups.map(|group| definition(group));
        let groups = Bounded::clipped(&mut all);
        DefinedGroups {
            groups,
            more: all.next().is_some(),
        }
    }

    /// The owners of a page of groups. One that has just been deleted counts as unclaimed, which
    /// opens it to nobody.
    pub(crate) fn group_owners(&self, page: &DefinedGroups) -> GroupOwners {
        let topology = self.topology();
        let owners = page.groups.iter().map(|listed| {
            let group = topology.consumer_group(listed.name.as_str());
            group.map_or(GroupOwner::Unclaimed, |group| group.owner.clone())
        });
        GroupOwners {
            owners: Bounded::clipped(owners.map(Into::into)),
        }
    }

    /// The pauses of a page of groups.
    pub(crate) fn group_pauses(&self, page: &DefinedGroups) -> GroupPauses {
        let topology = self.topology();
        let now_us = self.shared.clock.now_micros();
        let pauses = page.groups.iter().map(|listed| {
            let group = topology.consumer_group(listed.name.as_str())?;
            let pause = topology.pause_of(group.id)?;
            pause.is_active(now_us).then(|| PauseTimes::from(pause))
        });
        GroupPauses {
            pauses: Bounded::clipped(pauses),
        }
    }

    /// Gives a consumer group the owner that it has in another cluster.
    pub(crate) async fn restore_group_owner(
        &self,
        request: &RestoreGroupOwner,
    ) -> Result<ClusterChanged, MetadataError> {
        // A broker that is behind would take an earlier owner for the present one.
        self.shared.proposer.catch_up().await?;
        let name = request.name.as_str();
        let known = self.topology().consumer_group(name).cloned();
        let mut group = known.ok_or_else(|| unknown_group(name))?;

        let wanted = GroupOwner::from(request.owner.clone());
        let changed = group.owner != wanted;
        // A client can claim the group in between, but only once.
        while group.owner != wanted {
            group = self.set_group_owner(&group, wanted.clone()).await?;
        }
        Ok(ClusterChanged {
            changed,
            detail: Text::default(),
        })
    }

    /// Creates a consumer group as another cluster has it. The administrator does not become the
    /// author of its settings: they would take effect with rights that their authors do not have.
    pub(crate) async fn restore_group(
        &self,
        request: &RestoreGroup,
    ) -> Result<GroupSet, MetadataError> {
        let wanted = &request.group;
        let name = request.group.name.as_str();
        validate::topic_name(name)?;
        let mut settings = GroupSettings::default();
        let applied = settings.apply(&wanted.settings);
        applied.map_err(|error| MetadataError::invalid(error.to_string()))?;
        let known = || self.topology().consumer_group(name).cloned();
        let before = known();
        if before.is_none() {
            let create = GroupCommand::Create {
                name: name.to_owned(),
                created_us: wanted.created_us,
                settings: settings.clone(),
                author: author(&wanted.creator),
                owner: GroupOwner::Shared,
            };
            self.propose_and_apply(Command::Group(create)).await?;
        }
        let group = known().ok_or_else(|| unknown_group(name))?;
        if group.settings.order != settings.order {
            let has = group.settings.order;
            let wants = settings.order;
            let detail = format!(
                "the consumer group {name} has order = {has}, not {wants}: delete it first"
            );
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
        // An earlier attempt may have created the group, and ended before it had stored all
        // authors.
        let is_same = group.created_us == wanted.created_us && group.settings == settings;
        let may_change = request.overwrite || is_same;
        for change in changes(&group, wanted, &settings)
            .into_iter()
            .filter(|_| may_change)
        {
            self.propose_and_apply(Command::Group(change)).await?;
        }
        let after = known().ok_or_else(|| unknown_group(name))?;
        Ok(GroupSet {
            changed: before.as_ref() != Some(&after),
            settings: after.settings.to_texts(),
        })
    }
}

/// The commands that give a group the wanted settings.
fn changes(
    group: &ConsumerGroup,
    wanted: &DefinedGroup,
    settings: &GroupSettings,
) -> Vec<GroupCommand> {
    let authors = &group.authors;
    let parts = [
        (
            &["retry_attempts_max", "retry_backoff_ms", "priority"][..],
            None,
            None,
        ),
        (
            &["release"],
            author(&wanted.release_author),
            authors.release.clone(),
        ),
        (
            &["dead_letter"],
            author(&wanted.dead_letter_author),
            authors.dead_letter.clone(),
        ),
    ];
    let differing = parts.into_iter().filter(|(names, author, known)| {
        let differs = names
            .iter()
            .any(|name| group.settings.get(name) != settings.get(name));
        differs || (author.is_some() && author != known)
    });
    let setting = |name: &&str| GroupSetting {
        name: Text::clipped(name),
        value: Text::clipped(&settings.get(name).expect("`parts` names settings")),
    };
    let alter = |(names, author, _): (&[&str], _, _)| GroupCommand::Alter {
        name: group.name.clone(),
        changes: names.iter().map(setting).collect(),
        author,
    };
    differing.map(alter).collect()
}

fn author(text: &Text<160>) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

/// A group as another cluster can create it again.
#[must_use]
pub fn definition(group: &ConsumerGroup) -> DefinedGroup {
    let text = |author: &Option<String>| Text::clipped(author.as_deref().unwrap_or_default());
    DefinedGroup {
        name: Text::clipped(&group.name),
        created_us: group.created_us,
        settings: group.settings.to_texts(),
        creator: text(&group.authors.group),
        release_author: text(&group.authors.release),
        dead_letter_author: text(&group.authors.dead_letter),
    }
}
