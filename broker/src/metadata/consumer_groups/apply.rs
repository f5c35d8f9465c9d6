//! Applies changes of the consumer groups.

use std::sync::Arc;

use quorate_protocol::internal::levels::GROUP_ORIGIN_LEVEL;
use quorate_protocol::{ConsumerGroupId, ErrorCode, GroupId, GroupOwner};

use crate::metadata::consumer_groups::pause::GroupPause;
use crate::metadata::consumer_groups::state::{
    CONSUMER_GROUPS_MAX, ConsumerGroup, GroupAuthors, GroupCommand, unknown_group,
};
use crate::metadata::error::MetadataError;
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
    /// The Raft group id from which partitions count as created after a consumer group that is
    /// created now.
    fn later_partitions(&self) -> Option<GroupId> {
        (self.feature_level >= GROUP_ORIGIN_LEVEL).then_some(GroupId::new(self.next_group))
    }

    /// Fills in the fields that the current feature level stores for consumer groups created at an
    /// earlier level.
    pub(crate) fn upgrade_groups(&mut self) {
        let later = self.later_partitions();
        let lacks = |group: &Arc<ConsumerGroup>| group.later_partitions.is_none();
        if later.is_some() && self.topology.consumer_groups().any(lacks) {
            self.update_topology(|topology| {
                for group in topology.consumer_groups.clone().values() {
                    topology.put_consumer_group(Arc::new(ConsumerGroup {
                        later_partitions: later,
                        ..ConsumerGroup::clone(group)
                    }));
                }
            });
        }
    }

    fn set_pause(
        &mut self,
        name: &str,
        pause: Option<GroupPause>,
    ) -> Result<Effect, MetadataError> {
        let known = self.topology.consumer_group(name);
        let group = ConsumerGroup::clone(known.ok_or_else(|| unknown_group(name))?);
        let earlier = self.topology.pause_of(group.id);
        let pause = pause.map(|pause| pause.after(earlier));
        if pause == earlier {
            return Ok(self.unchanged());
        }

        let epoch = self.update_topology(|topology| {
            match pause {
                Some(pause) => topology.group_pauses.insert(group.id, pause),
                None => topology.group_pauses.remove(&group.id),
            };
            // A dispatcher is woken when the entry of its group is replaced.
            topology.put_consumer_group(Arc::new(group));
        });
        Ok(Effect::Applied { epoch })
    }

    fn set_owner(
        &mut self,
        name: &str,
        from: &GroupOwner,
        to: GroupOwner,
    ) -> Result<Effect, MetadataError> {
        let known = self.topology.consumer_group(name);
        let known = known.ok_or_else(|| unknown_group(name))?;
        if known.owner != *from {
            return Ok(self.unchanged());
        }

        let group = Arc::new(ConsumerGroup {
            owner: to,
            ..ConsumerGroup::clone(known)
        });
        let epoch = self.update_topology(|topology| topology.put_consumer_group(group));
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn apply_group(&mut self, command: GroupCommand) -> Result<Effect, MetadataError> {
        match command {
            GroupCommand::Create { name, .. }
                if self.topology.consumer_groups.contains_key(&name) =>
            {
                Ok(self.unchanged())
            }
            GroupCommand::Create {
                name,
                created_us,
                settings,
                author,
                owner,
            } => {
                if self.topology.consumer_groups.len() >= CONSUMER_GROUPS_MAX {
                    let detail = format!(
                        "the cluster has {CONSUMER_GROUPS_MAX} consumer groups: delete one with \
                         `quorate group delete`"
                    );
                    return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
                }

                self.last_consumer_group += 1;
                let group = Arc::new(ConsumerGroup {
                    id: ConsumerGroupId::new(self.last_consumer_group),
                    name,
                    created_us,
                    settings,
                    later_partitions: self.later_partitions(),
                    authors: GroupAuthors::of_new_group(author),
                    owner,
                });
                let epoch = self.update_topology(|topology| topology.put_consumer_group(group));
                Ok(Effect::Applied { epoch })
            }
            GroupCommand::Alter {
                name,
                changes,
                author,
            } => {
                let known = self
                    .topology
                    .consumer_groups
                    .get(&name)
                    .ok_or_else(|| unknown_group(&name))?;
                let settings = known.settings.changed(&changes);
                let group = Arc::new(ConsumerGroup {
                    settings: settings
                        .map_err(|error| MetadataError::invalid(error.to_string()))?,
                    authors: known.authors.changed(&changes, author.as_ref()),
                    ..ConsumerGroup::clone(known)
                });
                if group == *known {
                    return Ok(self.unchanged());
                }
                let epoch = self.update_topology(|topology| topology.put_consumer_group(group));
                Ok(Effect::Applied { epoch })
            }
            GroupCommand::SetOwner { name, from, to } => self.set_owner(&name, &from, to),
            GroupCommand::Pause { name, pause } => self.set_pause(&name, Some(pause)),
            GroupCommand::Resume { name } => self.set_pause(&name, None),
            GroupCommand::Use(mut uses) => {
                uses.retain(|group, _| self.topology.has_consumer_group(*group));
                Arc::make_mut(&mut self.group_uses).extend(uses);
                Ok(self.unchanged())
            }
            GroupCommand::Delete { name } => {
                let known = self.topology.consumer_group(&name);
                let id = known.ok_or_else(|| unknown_group(&name))?.id;
                Arc::make_mut(&mut self.group_uses).remove(&id);
                let epoch = self.update_topology(|topology| {
                    topology.consumer_groups.remove(&name);
                    topology.consumer_group_ids.remove(&id);
                    topology.group_pauses.remove(&id);
                });
                Ok(Effect::Applied { epoch })
            }
        }
    }
}
