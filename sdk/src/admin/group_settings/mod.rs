//! Creates consumer groups, and changes their settings.

mod release;

use std::collections::{BTreeMap, BTreeSet};
use std::future::IntoFuture;
use std::pin::Pin;

use quorate_protocol::{GroupSet, GroupSetting, GroupSettings, Outcome, SetGroup, rpc};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::config::Options;
use crate::error::{Error, Result};
use crate::group::group_name;
use crate::runtime::any_executor::on_any_executor;

/// A consumer group after [`Admin::create_group`] or [`Admin::alter_group`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfiguredGroup {
    /// Its name.
    pub name: String,
    /// Whether it was created or changed.
    pub changed: bool,
    /// The settings that all members share, by the name of their `group.*` option.
    pub settings: BTreeMap<String, String>,
}

impl Admin {
    /// Creates a consumer group before its first member joins. It gets the `group.*` options of
    /// this client and those that the returned builder names. A group that exists with these
    /// settings is left as it is. Await the builder.
    pub fn create_group(&self, name: &str) -> ConfigureGroup {
        ConfigureGroup {
            create: true,
            ..self.alter_group(name)
        }
    }

    /// Changes the settings of a consumer group that the returned builder names. Members that are
    /// connected continue with the new ones. `order` and `from` cannot change. Await the builder.
    pub fn alter_group(&self, name: &str) -> ConfigureGroup {
        ConfigureGroup {
            admin: self.clone(),
            name: name.to_owned(),
            settings: Vec::new(),
            topics: BTreeSet::new(),
            create: false,
        }
    }

    /// The settings of a consumer group. Unlike [`Self::group`], this asks only one broker.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// There is no such group, this client may not see it, or the broker does not answer.
    #[doc(hidden)]
    pub async fn group_settings(&self, name: &str) -> Result<BTreeMap<String, String>> {
        let link = self.handle.core.pool.any_in_time().await?;
        Ok(self.group_at(&link, &group_name(name)?).await?.settings)
    }
}

/// Creates or changes a consumer group when awaited.
///
/// Waits until the metadata leader has committed that. Fails if a setting is not valid or cannot
/// change, the group to change does not exist, the one to create exists with other settings, or
/// this client is not authorized. If no answer comes within `client.request_timeout_ms`, the
/// outcome of the error is `Unknown`. If the future is dropped, the change may still be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ConfigureGroup {
    admin: Admin,
    name: String,
    settings: Vec<(String, String)>,
    topics: BTreeSet<String>,
    create: bool,
}

impl ConfigureGroup {
    /// Sets a `group.*` option that all members share. An invalid name or value is reported when
    /// the builder is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let name = name.strip_prefix("group.").unwrap_or(name);
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds an existing topic to those that the group consumes. The group gets a position at its
    /// `from` in each partition where it has none. From then on it has a lag and holds back
    /// `release`, also without members.
    ///
    /// The settings are stored first, and stay if a topic cannot be added.
    pub fn topic(mut self, name: &str) -> Self {
        self.topics.insert(name.to_owned());
        self
    }

    /// Checks the settings, and says how many records they would delete, as sentences. Changes
    /// nothing. Only `release` deletes records. If their number cannot be determined, a sentence
    /// says so.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// A setting is not valid.
    pub async fn effects(&self) -> Result<Vec<String>> {
        let wanted = by_name(&self.request().await?.settings);
        Ok(
            if wanted.get("release").is_some_and(|value| value == "true") {
                self.admin.effects_of_release(&self.name, &wanted).await
            } else {
                Vec::new()
            },
        )
    }

    /// Checks the rights for the change.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// A setting is not valid, this client lacks a right, or no broker answers.
    #[doc(hidden)]
    pub async fn check_rights(&self) -> Result<()> {
        let request = self.request().await?;
        self.admin
            .ask(rpc::CHECK_GROUP_RIGHTS, &request)
            .await
            .map(drop)
    }

    async fn request(&self) -> Result<SetGroup> {
        let core = &self.admin.handle.core;
        let mut options = Options::default();
        if self.create {
            options.group = core.options.group.clone();
        }
        for (name, value) in &self.settings {
            options.set(&format!("group.{name}"), value)?;
            if !GroupSettings::has(name) {
                let message = format!(
                    "group.{name} belongs to a member, not to the group: set it where the member joins"
                );
                return Err(Error::invalid(message));
            }
        }
        if self.settings.is_empty() && self.topics.is_empty() && !self.create {
            let message = "no setting to change is named, such as retry_attempts_max";
            return Err(Error::invalid(message));
        }
        if let Some(from) = options.group.from {
            core.await_start(from).await?;
        }
        let now = core.cluster_clock.micros();
        Ok(SetGroup {
            name: group_name(&self.name)?,
            settings: options.group.expected(now),
            create: self.create,
        })
    }

    async fn configure(self) -> Result<ConfiguredGroup> {
        let request = self.request().await?;
        let lost_answer = LostAnswer {
            maybe_done: format!(
                "the settings of the group {} may have been stored",
                self.name
            ),
            check_with: format!("quorate group describe {}", self.name),
        };

        let admin = &self.admin;
        // A misspelt topic should not leave a group behind.
        for topic in &self.topics {
            admin.handle.core.topic_now(topic, false).await?;
        }

        let changing = admin.change(rpc::SET_GROUP, &request, Repeat::Allowed, &lost_answer);
        let GroupSet {
            mut changed,
            settings,
        } = changing.await?;

        for topic in &self.topics {
            let added = Box::pin(admin.add_group_topic(&self.name, topic)).await;
            changed |= added.map_err(|error| {
                let error = error.at(format_args!(
                    "the group has its settings, but adding {topic} has failed"
                ));
                if changed {
                    error.with_outcome(Outcome::Unknown)
                } else {
                    error
                }
            })?;
        }

        Ok(ConfiguredGroup {
            name: self.name,
            changed,
            settings: by_name(&settings),
        })
    }
}

pub(super) fn by_name(settings: &[GroupSetting]) -> BTreeMap<String, String> {
    let texts = |setting: &GroupSetting| {
        (
            setting.name.as_str().to_owned(),
            setting.value.as_str().to_owned(),
        )
    };
    settings.iter().map(texts).collect()
}

impl IntoFuture for ConfigureGroup {
    type Output = Result<ConfiguredGroup>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.configure()))
    }
}
