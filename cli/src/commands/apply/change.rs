//! One difference between a file and a cluster, with the requests that check and remove it.

use quorate::admin::{Admin, AlterTopic, ConfigureGroup, ConfiguredGroup, CreateTopic};
use quorate::{Client, ErrorCode};
use quorate_copy::definitions::{SettingTexts, differences};
use quorate_protocol::GroupSettings;

use crate::commands::apply::definition::{Definition, DefinitionKind};
use crate::commands::apply::{group_topics, present, quotas};
use crate::commands::topic::refuse_read_only;
use crate::failure::{Exit, Failure};
use crate::output::attempts::ATTEMPTS;

/// The creation or the change of a topic, a group or a quota.
#[derive(Debug)]
pub(super) struct DefinitionChange {
    /// Only the settings that differ.
    pub(super) wanted: Definition,
    /// `None` if it does not exist.
    pub(super) before: Option<SettingTexts>,
    /// The side effects, as sentences.
    pub(super) effects: Vec<String>,
    /// The size of a topic after the change.
    pub(super) size: TopicSize,
    /// Whether only a quota of the same file allows this change of a topic.
    pub(super) needs_new_quota: bool,
}

/// What a topic takes of quotas and limits. The default is that of a missing topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicSize {
    pub(super) partitions: u32,
    /// Of each partition; 0 if a broker has yet to choose the number.
    pub(super) replicas: u32,
    pub(super) is_in_memory: bool,
}

impl TopicSize {
    /// This size, changed by those of the settings that concern it.
    pub(super) fn with(self, settings: &SettingTexts) -> Self {
        let count = |name: &str| settings.get(name).and_then(|text| text.parse().ok());
        let storage = settings.get("storage");
        Self {
            partitions: count("partitions").unwrap_or(self.partitions),
            replicas: count("replicas").unwrap_or(self.replicas),
            is_in_memory: storage.map_or(self.is_in_memory, |storage| storage == "memory"),
        }
    }

    pub(super) fn all_replicas(self) -> u32 {
        self.partitions.saturating_mul(self.replicas.max(1))
    }
}

impl DefinitionChange {
    /// `None` if the cluster has all that is wanted.
    pub(super) fn between(wanted: &Definition, present: Option<Definition>) -> Option<Self> {
        let mut wanted = wanted.clone();
        let before = present.map(|present| present.settings);
        if let Some(before) = &before {
            if wanted.kind == DefinitionKind::Group {
                // A group keeps the topics that the file omits.
                group_topics::add(&mut wanted.settings, group_topics::names(before));
            }
            wanted.settings = differences(&wanted.settings, before);
            if wanted.settings.is_empty() {
                return None;
            }
        }
        Some(Self {
            wanted,
            before,
            effects: Vec::new(),
            size: TopicSize::default(),
            needs_new_quota: false,
        })
    }

    /// The topics that a group does not consume yet.
    pub(super) fn added_topics(&self) -> impl Iterator<Item = &str> {
        let known = self
            .before
            .as_ref()
            .map(group_topics::names)
            .unwrap_or_default();
        let wanted = group_topics::names(&self.wanted.settings).into_iter();
        wanted.filter(move |topic| !known.contains(topic))
    }

    pub(super) fn size_before(&self) -> TopicSize {
        let missing = TopicSize::default();
        self.before
            .as_ref()
            .map_or(missing, |before| missing.with(before))
    }

    /// Copying to new replicas is the only side effect that is known to be harmless.
    pub(super) fn needs_consent(&self) -> bool {
        self.effects
            .iter()
            .any(|effect| !effect.starts_with("copies "))
    }

    /// Lets a broker check the change of a topic. Returns whether it is still needed: a topic has
    /// its old number of replicas while new ones are being copied.
    pub(super) async fn check_topic(&mut self, client: &Client) -> Result<bool, Failure> {
        let admin = client.admin();
        if self.before.is_none() {
            let creation = self.creation(&admin);
            self.size = TopicSize::default().with(&self.wanted.settings);
            (self.size.partitions, self.size.replicas) = creation.shape();
            match creation.dry_run().await {
                Ok(topic) => {
                    self.size.replicas = topic.replicas;
                    return Ok(true);
                }
                Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => {}
                Err(error) => return Err(error.into()),
            }
            // A request of an interrupted run may have been committed meanwhile.
            match self.rest_of_creation(client).await? {
                Some(rest) => *self = rest,
                None => return Ok(false),
            }
        }
        self.size = self.size_before().with(&self.wanted.settings);
        if self.wanted.settings.contains_key("partitions") {
            refuse_read_only(client, &self.wanted.name).await?;
        }
        let altered = self.alteration(&admin).dry_run().await?;
        self.effects = altered.effects;
        Ok(altered.changed)
    }

    pub(super) async fn check_group(&mut self, admin: &Admin) -> Result<(), Failure> {
        for (name, value) in self.before.iter().flatten() {
            if self.wanted.settings.contains_key(name) && !GroupSettings::can_change(name) {
                let message = format!("{name} is `{value}`, and cannot change");
                return Err(Failure::usage(message)
                    .with_help("leave the setting out, or use another name for the group"));
            }
        }
        let configuration = self.configuration(admin);
        configuration.check_rights().await?;
        self.effects = configuration.effects().await?;
        Ok(())
    }

    /// Returns the group, if this change creates one with the default limit of attempts.
    pub(super) async fn make(&self, client: &Client) -> Result<Option<ConfiguredGroup>, Failure> {
        let admin = client.admin();
        match self.wanted.kind {
            DefinitionKind::Topic if self.before.is_none() => {
                // With `if_not_exists`, the client repeats a request whose answer is lost.
                let topic = self.creation(&admin).if_not_exists().await?;
                if !topic.created && self.rest_of_creation(client).await?.is_some() {
                    let message = "another client has just created it with other settings";
                    return Err(Failure::new(
                        ErrorCode::ALREADY_EXISTS,
                        Exit::Failed,
                        message,
                    ));
                }
            }
            DefinitionKind::Topic => drop(self.alteration(&admin).await?),
            DefinitionKind::Group => {
                let group = self.configuration(&admin).await?;
                let names_limit = self.wanted.settings.contains_key(ATTEMPTS);
                return Ok((self.before.is_none() && !names_limit).then_some(group));
            }
            DefinitionKind::PrincipalQuota | DefinitionKind::TopicQuota => {
                quotas::set(&admin, &self.wanted).await?;
            }
        }
        Ok(None)
    }

    /// What remains to be changed in a new topic that turns out to exist.
    async fn rest_of_creation(&self, client: &Client) -> Result<Option<Self>, Failure> {
        let topic = present::topic(client, &self.wanted.name).await?;
        Ok(Self::between(&self.wanted, Some(topic)))
    }

    fn creation(&self, admin: &Admin) -> CreateTopic {
        let mut request = admin.create_topic(&self.wanted.name);
        for (name, value) in &self.wanted.settings {
            request = request.set(&format!("topic.{name}"), value);
        }
        request
    }

    fn alteration(&self, admin: &Admin) -> AlterTopic {
        let mut request = admin.alter_topic(&self.wanted.name);
        for (name, value) in &self.wanted.settings {
            request = request.set(name, value);
        }
        request
    }

    fn configuration(&self, admin: &Admin) -> ConfigureGroup {
        let mut request = match self.before {
            None => admin.create_group(&self.wanted.name),
            Some(_) => admin.alter_group(&self.wanted.name),
        };
        for (name, value) in &self.wanted.settings {
            if name != group_topics::SETTING {
                request = request.set(name, value);
            }
        }
        self.added_topics().fold(request, ConfigureGroup::topic)
    }
}
