//! Decides who has access after a restore. Revocations are only added, and rules come only from
//! intact metadata.

use std::collections::BTreeSet;

use quorate_protocol::ClusterId;

use crate::destination::TargetCluster;
use crate::error::{Error, Result};
use crate::point::{AccessPoint, RevocationPoint, RulePoint, TopicQuotaPoint};
use crate::restore::choice::ChosenPoints;
use crate::revocations;
use crate::widening::{Widening, of_topic, widenings, words};

/// The id of the rule with which a new cluster allows everything. Ids are never reused.
const OPEN_RULE: u32 = 1;
/// The actions of which a denial keeps an administrator from writing a copy.
const NEEDED_ACTIONS: [&str; 4] = ["all", "see", "consume", "backup"];
/// One attempt may lose its reply, and the next may ask a broker that has not applied the change
/// yet.
const ATTEMPTS_MAX: usize = 3;

/// The rules, quotas and revocations of a restore.
#[derive(Debug)]
pub(super) struct PlannedAccess {
    rules: PlannedRules,
    /// They are restored together with the rules.
    topic_quotas: Vec<TopicQuotaPoint>,
    /// Those of all sources; after [`Self::check`], those that the target lacks.
    pub(super) revocations: Vec<RevocationPoint>,
    /// The rules of the newest point of all sources.
    newest: Option<Vec<RulePoint>>,
    /// The denials of the newest point that were added to the rules of an earlier one.
    added: Vec<RulePoint>,
    source: Option<ClusterId>,
    is_forced: bool,
    /// Whether the target serves other topics, whose clients depend on its rules.
    is_in_use: bool,
}

#[derive(Debug)]
enum PlannedRules {
    /// Only some topics are restored.
    Unwanted(Option<AccessPoint>),
    /// Without revocations.
    Intact(AccessPoint),
    /// No source has them intact.
    Lost,
}

impl PlannedAccess {
    /// `sources` are ordered from the best. `wants_rules` is false if the target keeps its rules in
    /// any case.
    pub(super) fn of(sources: &[ChosenPoints], wants_rules: bool, is_forced: bool) -> Self {
        let intact = sources.iter().find(|source| source.has_intact_metadata());
        let mut access = intact.and_then(|source| source.state()?.access.clone());
        let notes = intact.and_then(ChosenPoints::state_notes);
        let newest = sources
            .iter()
            .filter_map(|source| source.newest_rules.as_ref());
        let newest = newest
            .max_by_key(|(time_us, _)| *time_us)
            .map(|(_, rules)| rules.clone());
        let mut added = Vec::new();
        if let Some(access) = &mut access {
            access.revocations.clear();
            for widening in widenings(newest.as_deref().unwrap_or_default(), &access.rules) {
                match widening {
                    Widening::Lifted(rule) if rule.denies && !is_forced => added.push(rule.clone()),
                    _ => {}
                }
            }
            access.rules.extend(added.iter().cloned());
        }
        let rules = match access {
            access if !wants_rules => PlannedRules::Unwanted(access),
            Some(access) => PlannedRules::Intact(access),
            None => PlannedRules::Lost,
        };
        let mut ids = sources
            .iter()
            .filter_map(|source| Some(source.backup.cluster()?.1));
        Self {
            rules,
            topic_quotas: notes.map_or_else(Vec::new, |notes| notes.topic_quotas.clone()),
            revocations: revocations::unite(sources.iter().flat_map(|source| &source.revocations)),
            newest,
            added,
            source: ids.find(|id| id.get() != 0),
            is_forced,
            is_in_use: false,
        }
    }

    pub(super) const fn is_lost(&self) -> bool {
        matches!(self.rules, PlannedRules::Lost)
    }

    pub(super) const fn replaces_rules(&self) -> bool {
        matches!(self.rules, PlannedRules::Intact(_)) && (self.is_forced || !self.is_in_use)
    }

    /// Keeps clients from the topics whose names are lost: the rules that denied them to some
    /// cannot apply.
    pub(super) fn deny_unnamed(&mut self) {
        if let PlannedRules::Intact(access) | PlannedRules::Unwanted(Some(access)) = &mut self.rules
        {
            access.rules.push(RulePoint {
                denies: true,
                principals: "client/*".to_owned(),
                actions: "all".to_owned(),
                on: "unnamed.*".to_owned(),
                note: "added by a restore: the names of these topics were lost".to_owned(),
            });
        }
    }

    /// Compares the plan with the target, and returns what the result will lack. `topics` has the
    /// name of each topic in the backup and in the target. `has_restored`: the target has topics of
    /// an earlier restore.
    pub(super) async fn check(
        &mut self,
        target: &TargetCluster,
        topics: &[(&str, &str)],
        has_other_topics: bool,
        has_restored: bool,
    ) -> Result<Vec<String>> {
        let present = AccessPoint::of(target.client()).await?;
        let admin = target.client().admin();
        // The source itself has every revocation that its administrators have not lifted.
        let is_source = self.source.is_some() && self.source == admin.cluster().await?.id;
        self.revocations = if is_source {
            Vec::new()
        } else {
            revocations::missing(&present.revocations, &self.revocations)
        };
        let rules = admin.access_rules().await?.rules;
        let has_own_rules = rules.iter().any(|rule| rule.id != OPEN_RULE);
        let is_open = rules.iter().any(|rule| rule.id == OPEN_RULE);
        self.is_in_use = has_other_topics || (has_restored && has_own_rules);
        let exposed = self.exposed(&present.rules, topics, is_source);
        let is_new = is_open && !(has_own_rules || has_other_topics || has_restored || is_source);
        if let PlannedRules::Unwanted(Some(access)) = &self.rules
            && is_new
            && !exposed.is_empty()
        {
            tracing::warn!(
                "the cluster is new and open, so it gets the access rules and quotas of the backup"
            );
            self.rules = PlannedRules::Intact(access.clone());
        }
        let mut lacks = Vec::new();
        if has_own_rules || is_source {
            lacks = self.keep_narrower(&present.rules);
        }
        let lack = match &self.rules {
            PlannedRules::Intact(access) if !self.replaces_rules() && lacks.is_empty() => {
                let is_same = target.apply_access(access, false).await?
                    && target.apply_topic_quotas(&self.topic_quotas, false).await?;
                (!is_same).then_some(
                    "the access rules and quotas were not restored, because the cluster has other topics; --rules replaces them",
                )
            }
            PlannedRules::Lost if is_open && self.is_in_use => Some(
                "the cluster has other topics and stays open, so every client may read the restored ones; `quorate acl remove 1` closes it",
            ),
            PlannedRules::Lost if is_open => Some(
                "the restore closes the cluster, because its rules are not known; admit its clients with `quorate acl allow`",
            ),
            _ => None,
        };
        lacks.extend(lack.map(str::to_owned));
        if self.replaces_rules() {
            lacks.extend(self.compare_with_newest());
        } else {
            lacks.extend(exposed);
        }
        Ok(lacks)
    }

    /// Leaves the target its `present` rules if those of the backup allow more, and returns the
    /// differences.
    fn keep_narrower(&mut self, present: &[RulePoint]) -> Vec<String> {
        let mut lacks = Vec::new();
        if let PlannedRules::Intact(access) = &self.rules
            && self.replaces_rules()
        {
            for widening in widenings(present, &access.rules) {
                if self.is_forced {
                    tracing::warn!(
                        "unlike the rules of the cluster, those of the backup {widening}"
                    );
                } else {
                    lacks.push(format!(
                        "the cluster keeps its access rules and quotas, because those of the backup {widening}; --rules replaces them"
                    ));
                }
            }
        }
        self.is_in_use |= !lacks.is_empty();
        lacks
    }

    /// What the restored rules allow, and those of the newest point do not.
    fn compare_with_newest(&self) -> Vec<String> {
        let (PlannedRules::Intact(access), Some(newest)) = (&self.rules, &self.newest) else {
            return Vec::new();
        };
        for rule in &self.added {
            tracing::warn!(
                "adding the rule `{}` of the newest point; --rules leaves it out",
                words(rule)
            );
        }
        let lacks = widenings(newest, &access.rules)
            .into_iter()
            .map(|widening| {
                format!(
                    "unlike those of the newest point, the restored rules {widening}; {}",
                    widening.remedy()
                )
            });
        lacks.collect()
    }

    /// What the `present` rules of the target allow on the restored topics, and the rules of their
    /// source did not.
    fn exposed(
        &self,
        present: &[RulePoint],
        topics: &[(&str, &str)],
        is_source: bool,
    ) -> BTreeSet<String> {
        let sources: Vec<&[RulePoint]> = match &self.rules {
            // Its own rules are newer than any backup, but may not apply to a new name.
            _ if is_source => vec![present],
            PlannedRules::Intact(access) | PlannedRules::Unwanted(Some(access)) => self
                .newest
                .as_deref()
                .into_iter()
                .chain([access.rules.as_slice()])
                .collect(),
            _ => Vec::new(),
        };
        let mut lacks = BTreeSet::new();
        for (original, name) in topics {
            let new = of_topic(present, name, name);
            for rules in &sources {
                let old = of_topic(rules, original, name);
                lacks.extend(widenings(&old, &new).into_iter().map(|widening| {
                    format!("more clients may use {name} than its source: the rules of the cluster {widening}; {}", widening.remedy())
                }));
            }
        }
        lacks
    }

    /// Comes before the first record.
    pub(super) async fn begin(&self, target: &TargetCluster) -> Result<()> {
        target.add_revocations(&self.revocations).await?;
        match &self.rules {
            PlannedRules::Intact(access) if self.replaces_rules() => {
                target.apply_access(&for_writing(access), true).await?;
                target.apply_topic_quotas(&self.topic_quotas, true).await?;
            }
            PlannedRules::Lost if !self.is_in_use => close(target).await?,
            _ => {}
        }
        Ok(())
    }

    /// Lifts the denials that keep the administrator from the topics, or with `lifted` false puts
    /// them back.
    pub(super) async fn lift_denials(&self, target: &TargetCluster, lifted: bool) -> Result<()> {
        if let PlannedRules::Intact(access) = &self.rules
            && self.replaces_rules()
        {
            let without = for_writing(access);
            if without != *access {
                let wanted = if lifted { &without } else { access };
                replace_own_rules(target, wanted).await?;
            }
        }
        Ok(())
    }
}

/// A rule that denies a topic which this client has written ends its session, possibly before the
/// reply to the change.
async fn replace_own_rules(target: &TargetCluster, wanted: &AccessPoint) -> Result<()> {
    for _ in 1..ATTEMPTS_MAX {
        match target.apply_access(wanted, true).await {
            Err(Error::Cluster(error)) => {
                tracing::debug!(%error, "could not confirm the access rules; will retry");
            }
            result => return result.map(drop),
        }
    }
    target.apply_access(wanted, true).await.map(drop)
}

async fn close(target: &TargetCluster) -> Result<()> {
    let admin = target.client().admin();
    let rules = admin.access_rules().await?.rules;
    if rules.iter().any(|rule| rule.id == OPEN_RULE) {
        admin.change_access().remove(OPEN_RULE).await?;
    }
    Ok(())
}

/// The backup's access rules for all clients, but without the denials that would stop the restore.
/// An administrator can remove those in any case.
fn for_writing(access: &AccessPoint) -> AccessPoint {
    let mut access = access.clone();
    access.rules.retain_mut(|rule| {
        let mut actions = rule.actions.split(',');
        let is_in_the_way = rule.denies
            && !rule.on.starts_with("group:")
            && actions.any(|action| NEEDED_ACTIONS.contains(&action));
        if is_in_the_way && rule.principals == "*" {
            "client/*".clone_into(&mut rule.principals);
        }
        // Other principals begin with a part of `client` or of `admin`.
        !is_in_the_way || rule.principals.starts_with('c')
    });
    access
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(rules: &[&str]) -> AccessPoint {
        let rule = |text: &&str| {
            let words: Vec<_> = text.split(' ').collect();
            RulePoint {
                denies: words[0] == "deny",
                principals: words[1].to_owned(),
                actions: words[2].to_owned(),
                on: words[3].to_owned(),
                note: String::new(),
            }
        };
        AccessPoint {
            rules: rules.iter().map(rule).collect(),
            ..AccessPoint::default()
        }
    }

    #[test]
    fn only_denials_that_stop_the_administrator_are_lifted() {
        let kept = [
            "allow * all *",
            "deny * publish *",
            "deny * consume group:a",
            "deny client/a all orders",
        ];
        assert_eq!(for_writing(&access(&kept)), access(&kept));
        assert_eq!(
            for_writing(&access(&["deny * publish,consume a", "deny adm* see b"])),
            access(&["deny client/* publish,consume a"])
        );
    }
}
