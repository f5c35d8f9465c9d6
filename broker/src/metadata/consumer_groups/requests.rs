//! Creates, changes and deletes consumer groups.

use std::sync::Arc;

use quorate_protocol::{
    ConsumerGroupId, ErrorCode, GroupOwner, GroupSet, GroupSetting, GroupSettings, MetadataEpoch,
    SetGroup, TopicName,
};

use crate::auth::Principal;
use crate::metadata::consumer_groups::defaults::with_defaults;
use crate::metadata::consumer_groups::pause::GroupPause;
use crate::metadata::consumer_groups::state::{
    ConsumerGroup, GroupCommand, LastUses, unknown_group,
};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::topics::validate;

/// Groups in one command that stores their last use. It must fit into a request between brokers.
const USES_PER_COMMAND_MAX: usize = 1_024;

impl Metadata {
    /// The stored time at which a consumer group was last used.
    #[must_use]
    pub fn last_use_of(&self, group: ConsumerGroupId) -> Option<u64> {
        let state = self.shared.applied.state.read();
        state.group_uses.get(&group).copied()
    }

    /// Stores when consumer groups were last used.
    pub(crate) async fn store_group_uses(
        &self,
        uses: &[(ConsumerGroupId, u64)],
    ) -> Result<(), MetadataError> {
        for part in uses.chunks(USES_PER_COMMAND_MAX) {
            let command = GroupCommand::Use(part.iter().copied().collect());
            self.propose(Command::Group(command)).await?;
        }
        Ok(())
    }

    /// Adds the entry of this handle to the history, for a change of positions. These are not in
    /// the metadata, so the entry is attached to a command without effect.
    pub(crate) async fn note_positions(&self, detail: String) -> Result<(), MetadataError> {
        if let Some(entry) = self.entry.as_deref() {
            let noting = self.noting(HistoryEntry {
                detail,
                ..entry.clone()
            });
            let command = Command::Group(GroupCommand::Use(LastUses::new()));
            noting.propose_and_apply(command).await?;
        }
        Ok(())
    }

    /// The consumer group of this name; creates it with these settings if there is none.
    ///
    /// # Errors
    /// The name or a setting is not valid, the group has another value of a setting, or the group
    /// could not be created.
    pub async fn consumer_group(
        &self,
        name: &str,
        expected: &[GroupSetting],
        by: &Principal,
    ) -> Result<Arc<ConsumerGroup>, MetadataError> {
        check_name(name)?;
        let settings =
            with_defaults(expected).map_err(|error| MetadataError::invalid(error.to_string()))?;

        let known = self.topology().consumer_group(name).cloned();
        let group = match known {
            Some(group) => group,
            None => self.create_consumer_group(name, settings, by).await?,
        };
        check_settings(&group, expected)?;
        Ok(group)
    }

    async fn create_consumer_group(
        &self,
        name: &str,
        settings: GroupSettings,
        by: &Principal,
    ) -> Result<Arc<ConsumerGroup>, MetadataError> {
        validate::new_name(name)?;
        let command = Command::Group(GroupCommand::Create {
            name: name.to_owned(),
            created_us: self.shared.clock.now_micros(),
            settings,
            author: Some(by.short_name()),
            owner: by.as_group_owner(),
        });

        let mut topology = self.watch();
        let created = async {
            // The sender lives as long as `self`, so the wait cannot fail.
            let created = topology.wait_for(|topology| topology.consumer_group(name).is_some());
            created.await.ok()?.consumer_group(name).cloned()
        };

        // Members start together, and a broker proposes one command at a time. Those that still
        // wait for their turn when the group exists must not delay other changes.
        tokio::select! {
            biased;
            group = created => group.ok_or_else(|| unknown_group(name)),
            Err(error) = self.propose(command) => Err(error),
        }
    }

    /// Creates a consumer group, or changes its settings.
    ///
    /// # Errors
    /// A setting is not valid or cannot change, the group to change does not exist, the one to
    /// create exists with other settings, or the change was not committed.
    pub(crate) async fn create_or_alter_group(
        &self,
        wanted: &SetGroup,
        by: &Principal,
    ) -> Result<GroupSet, MetadataError> {
        let name = wanted.name.as_str();
        let before = self.topology().consumer_group(name).cloned();
        let after = if wanted.create {
            self.consumer_group(name, &wanted.settings, by).await?
        } else {
            self.alter_consumer_group(name, &wanted.settings, by)
                .await?
        };
        Ok(GroupSet {
            changed: before.as_ref() != Some(&after),
            settings: after.settings.to_texts(),
        })
    }

    async fn alter_consumer_group(
        &self,
        name: &str,
        changes: &[GroupSetting],
        by: &Principal,
    ) -> Result<Arc<ConsumerGroup>, MetadataError> {
        let command = Command::Group(GroupCommand::Alter {
            name: name.to_owned(),
            changes: changes.to_vec(),
            author: Some(by.short_name()),
        });
        if let Effect::Applied { epoch } = self.propose(command).await? {
            self.await_epoch(MetadataEpoch { epoch }).await;
        }
        let group = self.topology().consumer_group(name).cloned();
        group.ok_or_else(|| unknown_group(name))
    }

    /// Gives a consumer group another owner, unless its owner has changed meanwhile. Returns the
    /// group as it is then.
    pub(crate) async fn set_group_owner(
        &self,
        group: &ConsumerGroup,
        owner: GroupOwner,
    ) -> Result<Arc<ConsumerGroup>, MetadataError> {
        let command = GroupCommand::SetOwner {
            name: group.name.clone(),
            from: group.owner.clone(),
            to: owner,
        };
        self.propose_and_apply(Command::Group(command)).await?;
        let after = self.topology().consumer_group(&group.name).cloned();
        after.ok_or_else(|| unknown_group(&group.name))
    }

    /// Pauses a consumer group, or with `None` resumes it.
    pub(crate) async fn set_group_pause(
        &self,
        name: &str,
        pause: Option<GroupPause>,
    ) -> Result<MetadataEpoch, MetadataError> {
        let name = name.to_owned();
        let command = match pause {
            Some(pause) => GroupCommand::Pause { name, pause },
            None => GroupCommand::Resume { name },
        };
        match self.propose(Command::Group(command)).await? {
            Effect::Applied { epoch } => Ok(MetadataEpoch { epoch }),
            _ => Err(unexpected_effect()),
        }
    }

    /// Waits until this broker has applied a change.
    pub(crate) async fn await_epoch(&self, wanted: MetadataEpoch) -> MetadataEpoch {
        let mut topology = self.watch();
        // The sender lives as long as `self`, so the wait cannot fail.
        let applied = topology.wait_for(|topology| topology.epoch() >= wanted.epoch);
        drop(applied.await);
        wanted
    }

    /// Deletes a consumer group. Its positions are removed from the partitions afterwards.
    ///
    /// # Errors
    /// There is no such group, or the change was not committed.
    pub async fn delete_consumer_group(
        &self,
        name: &str,
        dry_run: bool,
    ) -> Result<(), MetadataError> {
        if self.topology().consumer_group(name).is_none() {
            return Err(unknown_group(name));
        }
        if !dry_run {
            let command = Command::Group(GroupCommand::Delete {
                name: name.to_owned(),
            });
            self.propose(command).await?;
        }
        Ok(())
    }
}

fn check_name(name: &str) -> Result<(), MetadataError> {
    // Groups are named by the rules of topics.
    let valid = TopicName::try_from(name);
    valid.map(drop).map_err(|error| {
        let detail = error.to_string().replace("topic", "consumer group");
        MetadataError::invalid(detail)
    })
}

/// Refuses a consumer that expects other settings than the group has.
fn check_settings(group: &ConsumerGroup, expected: &[GroupSetting]) -> Result<(), MetadataError> {
    // `from` matters only when the group is created.
    let lasting = expected
        .iter()
        .filter(|setting| setting.name.as_str() != "from");
    for GroupSetting { name, value } in lasting {
        let mut wanted = GroupSettings::default();
        wanted
            .set(name.as_str(), value.as_str())
            .map_err(|error| MetadataError::invalid(error.to_string()))?;
        let has = group.settings.get(name.as_str());
        let wants = wanted.get(name.as_str());
        if has != wants {
            let other_way = if GroupSettings::can_change(name.as_str()) {
                "change it with `quorate group set`"
            } else {
                "use another group"
            };
            let detail = format!(
                "the consumer group {} has {name} = {}, not {}: leave this setting out, or {other_way}",
                group.name,
                has.unwrap_or_default(),
                wants.unwrap_or_default()
            );
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
    }
    Ok(())
}
