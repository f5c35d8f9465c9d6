//! Compares a file with a cluster, and checks every difference without changing anything.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use quorate::admin::{AccessRule, Admin};
use quorate::{Client, ErrorCode};
use quorate_broker::auth::Role;
use quorate_protocol::TOPIC_QUOTA_PREFIX;
use quorate_protocol::quantity::counted;

use crate::client::principal::own_principal;
use crate::commands::acl::{RulesDifference, WantedRule};
use crate::commands::apply::change::DefinitionChange;
use crate::commands::apply::definition::{Definition, DefinitionKind};
use crate::commands::apply::file::DefinitionsFile;
use crate::commands::apply::{group_topics, present, quotas, totals};
use crate::failure::{Exit, Failure};
use crate::output::Output;

const UNCHECKED: &str = "may delete records or move keys: the present quota prevents a preview";

/// All that `apply` would change.
#[derive(Debug, Default)]
pub(super) struct ApplyPlan {
    pub(super) changes: Vec<DefinitionChange>,
    /// The number of topics, groups and quotas that are as the file says.
    pub(super) unchanged: usize,
    /// `None` if the access rules stay.
    pub(super) rules: Option<RulesDifference>,
    pub(super) added_rules: Vec<AccessRule>,
}

impl ApplyPlan {
    /// Prints each change that is refused, and fails if there is one.
    pub(super) async fn of(
        file: &DefinitionsFile,
        client: &Client,
        output: &Output,
    ) -> Result<Self, Failure> {
        let checker = &ChangeChecker::new(file, client).await?;
        checker.warn_of_kept_topics(output);

        let checks = file.definitions.iter().map(|wanted| async move {
            checker
                .change_for(wanted)
                .await
                .map_err(|failure| failure.about(wanted))
        });
        let mut checks = stream::iter(checks).buffered(present::REQUESTS_MAX);
        let mut plan = Self::default();
        let mut refusals = Vec::new();
        while let Some(checked) = checks.next().await {
            match checked {
                Ok(Some(change)) => plan.changes.push(change),
                Ok(None) => plan.unchanged += 1,
                // Each further check would wait as long.
                Err(failure) if failure.exit() == Exit::TimedOut => return Err(failure),
                Err(failure) => refusals.push(failure),
            }
        }
        let listed = Vec::from_iter(checker.listed.values());
        refusals.extend(totals::check(&mut plan.changes, &listed, &client.admin()).await?);
        if let Some(wanted) = &file.rules
            && let Err(failure) = plan.add_rules(wanted, &client.admin(), output).await
        {
            refusals.push(failure.about("access rules"));
        }
        let Some(first) = refusals.first() else {
            return Ok(plan);
        };
        refusals.iter().for_each(|refusal| output.failure(refusal));
        let message = format!(
            "nothing was changed, because of {}",
            counted(refusals.len(), "error")
        );
        Err(Failure::new(first.code(), first.exit(), message))
    }

    async fn add_rules(
        &mut self,
        wanted: &[WantedRule],
        admin: &Admin,
        output: &Output,
    ) -> Result<(), Failure> {
        let difference = RulesDifference::of(admin, wanted).await?;
        if !difference.is_empty() {
            self.added_rules = difference.request(admin).dry_run().await?;
            self.rules = Some(difference);
        } else if let Some(until) = admin.access_trial().await? {
            let message = format!(
                "the access rules are on trial until {}",
                quorate_json::seconds(until)
            );
            output.remark(&message, "`quorate acl keep` keeps them");
        }
        Ok(())
    }

    /// The access rules are replaced in one change.
    pub(super) fn change_count(&self) -> usize {
        self.changes.len() + usize::from(self.rules.is_some())
    }
}

/// What the checks of all definitions share.
struct ChangeChecker<'a> {
    file: &'a DefinitionsFile,
    client: &'a Client,
    is_administrator: bool,
    /// The topics and quotas of the cluster.
    listed: BTreeMap<(DefinitionKind, String), Definition>,
    /// The topics of each group of the cluster. Empty unless the file names any.
    consumed: BTreeMap<String, Vec<String>>,
    /// Whether the file changes a topic quota, which can also make room in another one.
    changes_topic_quota: bool,
}

impl<'a> ChangeChecker<'a> {
    async fn new(file: &'a DefinitionsFile, client: &'a Client) -> Result<Self, Failure> {
        let mut listed = present::topics(client).await?;
        if file.definitions.iter().any(|wanted| wanted.kind.is_quota()) {
            listed.extend(quotas::present(&client.admin()).await?);
        }
        let listed = listed
            .into_iter()
            .map(|present| ((present.kind, present.name.clone()), present));

        let mut consumed = BTreeMap::new();
        if file.definitions.iter().any(|wanted| {
            wanted.kind == DefinitionKind::Group
                && wanted.settings.contains_key(group_topics::SETTING)
        }) {
            // A topic without any leader counts as missing, and adding it again does no harm.
            let groups = client.admin().partial_groups().await?.found;
            consumed.extend(groups.into_iter().map(|group| (group.name, group.topics)));
        }

        let mut checker = Self {
            file,
            consumed,
            client,
            is_administrator: own_principal(client).await?.role() == Role::Admin,
            listed: listed.collect(),
            changes_topic_quota: false,
        };
        checker.changes_topic_quota = file.definitions.iter().any(|wanted| {
            wanted.kind == DefinitionKind::TopicQuota
                && DefinitionChange::between(wanted, checker.listed(wanted)).is_some()
        });
        Ok(checker)
    }

    /// A topic that was taken out of a group's `topics` would otherwise look applied.
    fn warn_of_kept_topics(&self, output: &Output) {
        for group in self
            .file
            .definitions
            .iter()
            .filter(|wanted| wanted.kind == DefinitionKind::Group)
        {
            let named = group_topics::names(&group.settings);
            let consumed = self
                .consumed
                .get(&group.name)
                .into_iter()
                .flatten()
                .map(String::as_str);
            let kept: Vec<_> = consumed.filter(|topic| !named.contains(topic)).collect();

            if group.settings.contains_key(group_topics::SETTING) && !kept.is_empty() {
                output.remark(
                    &format!("{group} keeps its position in {}, which `topics` omits", kept.join(", ")),
                    "a single topic cannot be taken out of a group; name it, or delete the group and create it again",
                );
            }
        }
    }

    fn listed(&self, wanted: &Definition) -> Option<Definition> {
        self.listed
            .get(&(wanted.kind, wanted.name.clone()))
            .cloned()
    }

    async fn change_for(&self, wanted: &Definition) -> Result<Option<DefinitionChange>, Failure> {
        let admin = self.client.admin();
        let present = match wanted.kind {
            DefinitionKind::Group => {
                let topics = self.consumed.get(&wanted.name);
                present::group(&admin, &wanted.name, topics.map_or(&[], Vec::as_slice)).await?
            }
            _ => self.listed(wanted),
        };

        let Some(mut change) = DefinitionChange::between(wanted, present) else {
            return Ok(None);
        };
        match wanted.kind {
            DefinitionKind::Topic => return self.checked_topic(change).await,
            DefinitionKind::Group => {
                self.check_added_topics(&change)?;
                change.check_group(&admin).await?;
            }
            _ if self.is_administrator => {}
            _ => {
                let message = "only an administrator may change a quota";
                return Err(
                    Failure::new(ErrorCode::AUTHORIZATION_FAILED, Exit::Failed, message)
                        .with_help("leave it out of this file"),
                );
            }
        }
        Ok(Some(change))
    }

    /// No broker can check these topics, because the file may create them and their group.
    fn check_added_topics(&self, group: &DefinitionChange) -> Result<(), Failure> {
        let settings = group.before.as_ref().unwrap_or(&group.wanted.settings);
        let is_queue = settings
            .get("order")
            .is_some_and(|order| order != "partition");
        for name in group.added_topics() {
            let is_named =
                |topic: &&Definition| topic.kind == DefinitionKind::Topic && topic.name == name;
            let listed = self.listed.get(&(DefinitionKind::Topic, name.to_owned()));
            let Some(topic) = listed.or_else(|| self.file.definitions.iter().find(is_named)) else {
                return Err(Failure::usage(format!("there is no topic {name}"))
                    .with_help("add a [[topic]] for it, or correct `topics`"));
            };

            let storage = topic.settings.get("storage");
            if is_queue && storage.is_some_and(|storage| storage == "compacted") {
                let message = format!("a work queue cannot consume the compacted topic {name}");
                return Err(Failure::usage(message).with_help("use a group in partition order"));
            }
        }
        Ok(())
    }

    async fn checked_topic(
        &self,
        mut change: DefinitionChange,
    ) -> Result<Option<DefinitionChange>, Failure> {
        // The limits of the cluster have the same code, but name no quota.
        let is_of_quota = |failure: &Failure| {
            failure.code() == ErrorCode::QUOTA_EXCEEDED
                && failure.message().contains(TOPIC_QUOTA_PREFIX)
        };
        match change.check_topic(self.client).await {
            Ok(is_needed) => Ok(is_needed.then_some(change)),
            Err(failure) if self.changes_topic_quota && is_of_quota(&failure) => {
                change.needs_new_quota = true;
                if change.before.is_some() {
                    change.effects.push(UNCHECKED.to_owned());
                }
                Ok(Some(change))
            }
            Err(failure) => Err(failure),
        }
    }
}
