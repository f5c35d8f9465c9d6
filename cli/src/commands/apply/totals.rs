//! Finds the quotas and limits that the changes of a file exceed only together.

use std::collections::BTreeMap;

use quorate::ErrorCode;
use quorate::admin::{Admin, TopicQuota};
use quorate_broker::quotas::owner;
use quorate_protocol::quantity::counted;
use quorate_protocol::{CheckGrowth, QUOTAS_MAX, TOPIC_QUOTA_PREFIX};

use crate::commands::apply::change::{DefinitionChange, TopicSize};
use crate::commands::apply::definition::{Definition, DefinitionKind};
use crate::commands::apply::quotas::limit;
use crate::failure::{Exit, Failure};

/// Returns the refusals, and marks the topics that must wait for a quota of the file. `listed` has
/// the topics and quotas of the cluster.
pub(super) async fn check(
    changes: &mut [DefinitionChange],
    listed: &[&Definition],
    admin: &Admin,
) -> Result<Vec<Failure>, Failure> {
    let mut refusals = Vec::new();
    if changes.iter().any(is_topic) {
        let present = QuotaAccounts::of(admin.quota_limits().await?.topic_quotas);
        let brokers = u32::try_from(admin.cluster().await?.brokers.len()).unwrap_or(u32::MAX);
        refusals = check_topic_quotas(changes, listed, present, brokers);
    }
    for kind in [DefinitionKind::PrincipalQuota, DefinitionKind::TopicQuota] {
        let present = listed.iter().filter(|present| present.kind == kind);
        let new = changes
            .iter()
            .filter(|change| change.wanted.kind == kind && change.before.is_none());
        let total = present.count() + new.count();
        if total > QUOTAS_MAX {
            let message = format!(
                "the cluster would have {total} of at most {QUOTAS_MAX} quotas of one kind"
            );
            refusals.push(exceeded(message).with_help("let several names share one quota"));
        }
    }
    let added = growth(changes);
    if added != CheckGrowth::default() {
        refusals.extend(admin.check_growth(&added).await.err().map(Failure::from));
    }
    Ok(refusals)
}

fn is_topic(change: &DefinitionChange) -> bool {
    change.wanted.kind == DefinitionKind::Topic
}

fn exceeded(message: String) -> Failure {
    Failure::new(ErrorCode::QUOTA_EXCEEDED, Exit::Failed, message)
}

/// Replicas that are removed make no room, because their removal takes time.
fn growth(changes: &[DefinitionChange]) -> CheckGrowth {
    let mut added = CheckGrowth::default();
    for change in changes {
        let new = u32::from(change.before.is_none());
        if change.wanted.kind == DefinitionKind::Group {
            added.groups += new;
        } else if is_topic(change) {
            let (before, after) = (change.size_before(), change.size);
            let partitions = after.partitions.saturating_sub(before.partitions);
            let replicas = after.all_replicas().saturating_sub(before.all_replicas());
            added.topics += new;
            added.partitions = added.partitions.saturating_add(partitions);
            added.replicas = added.replicas.saturating_add(replicas);
            if !after.is_in_memory {
                added.replicas_on_disk = added.replicas_on_disk.saturating_add(replicas);
            }
        }
    }
    added
}

/// Follows the order of the execution: the topics that fit, the quotas, and the other topics.
fn check_topic_quotas(
    changes: &mut [DefinitionChange],
    listed: &[&Definition],
    mut present: QuotaAccounts,
    brokers: u32,
) -> Vec<Failure> {
    let topics = listed
        .iter()
        .filter(|topic| topic.kind == DefinitionKind::Topic);
    let mut sizes: BTreeMap<_, _> = topics
        .map(|topic| {
            (
                topic.name.clone(),
                TopicSize::default().with(&topic.settings),
            )
        })
        .collect();
    for change in changes.iter_mut().filter(|change| is_topic(change)) {
        if change.needs_new_quota || present.admit(change, brokers).is_err() {
            change.needs_new_quota = true;
        } else {
            sizes.insert(change.wanted.name.clone(), change.size);
        }
    }
    let mut changed = present.changed_by(changes, &sizes);
    let waiting = changes.iter().filter(|change| change.needs_new_quota);
    let refusals = waiting.filter_map(|change| {
        let failure = exceeded(changed.admit(change, brokers).err()?).about(&change.wanted);
        Some(failure.with_help("change the file, or ask an administrator to change the quota"))
    });
    refusals.collect()
}

/// The limits of a topic quota, and what counts against them.
#[derive(Clone, Copy, Default)]
struct QuotaAccount {
    topics_max: Option<u32>,
    partitions_max: Option<u32>,
    min_replicas: Option<u32>,
    topics: u32,
    partitions: u32,
}

/// The topic quotas by their patterns.
struct QuotaAccounts(BTreeMap<String, QuotaAccount>);

impl QuotaAccounts {
    fn of(quotas: Vec<TopicQuota>) -> Self {
        let accounts = quotas.into_iter().map(|quota| {
            let account = QuotaAccount {
                topics_max: quota.topics,
                partitions_max: quota.partitions,
                min_replicas: quota.min_replicas,
                topics: quota.used.topics,
                partitions: quota.used.partitions,
            };
            (quota.pattern, account)
        });
        Self(accounts.collect())
    }

    fn of_topic(&mut self, name: &str) -> Option<(String, &mut QuotaAccount)> {
        let pattern = owner(&self.0, name)?.0.clone();
        let account = self.0.get_mut(&pattern)?;
        Some((pattern, account))
    }

    /// A new quota takes its topics from the quota that had them.
    fn changed_by(
        mut self,
        changes: &[DefinitionChange],
        sizes: &BTreeMap<String, TopicSize>,
    ) -> Self {
        for (name, size) in sizes {
            // Another client may have deleted the topic since it was listed.
            if let Some((_, account)) = self.of_topic(name) {
                account.topics = account.topics.saturating_sub(1);
                account.partitions = account.partitions.saturating_sub(size.partitions);
            }
        }
        for DefinitionChange { wanted, .. } in changes {
            if let Some(pattern) = wanted.name.strip_prefix(TOPIC_QUOTA_PREFIX) {
                let account = self.0.entry(pattern.to_owned()).or_default();
                account.topics_max = limit(wanted, "topics").unwrap_or(account.topics_max);
                account.partitions_max =
                    limit(wanted, "partitions").unwrap_or(account.partitions_max);
                account.min_replicas =
                    limit(wanted, "min_replicas").unwrap_or(account.min_replicas);
            }
        }
        for (name, size) in sizes {
            if let Some((_, account)) = self.of_topic(name) {
                account.topics += 1;
                account.partitions += size.partitions;
            }
        }
        self
    }

    /// Counts the change of a topic, or says why its quota refuses it.
    fn admit(&mut self, change: &DefinitionChange, brokers: u32) -> Result<(), String> {
        let Some((pattern, account)) = self.of_topic(&change.wanted.name) else {
            return Ok(());
        };
        let quota = format!("quota `{TOPIC_QUOTA_PREFIX}{pattern}`");
        let (before, after) = (change.size_before(), change.size);
        let is_new = change.before.is_none();
        // The default is raised to the minimum of the quota if there are enough brokers.
        let replicas = match after.replicas {
            0 => brokers,
            chosen => chosen,
        };
        if let Some(least) = account.min_replicas
            && replicas < least
            && (is_new || replicas < before.replicas)
        {
            return Err(format!("{quota} requires at least {least} replicas"));
        }
        let grown = |noun, most: Option<u32>, used: u32, added: u32| {
            let total = used.saturating_add(added);
            match most {
                Some(most) if added > 0 && total > most => Err(format!(
                    "{quota} allows {}, and would have {total} with the other changes of the file",
                    counted(most, noun)
                )),
                _ => Ok(total),
            }
        };
        let added = after.partitions.saturating_sub(before.partitions);
        let topics = grown(
            "topic",
            account.topics_max,
            account.topics,
            u32::from(is_new),
        )?;
        account.partitions = grown(
            "partition",
            account.partitions_max,
            account.partitions,
            added,
        )?;
        account.topics = topics;
        Ok(())
    }
}
