//! Authorizes the side effects of group settings: deleting records (`release`) and copying them to
//! another topic (`dead_letter`). No I/O.
//!
//! Group names are shared, so a member may inherit settings that another principal chose. Such a
//! setting takes effect only where both the member and the author of the setting are authorized.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{
    Bounded, ConsumerGroupId, GroupSetting, GroupSettings, Inherited, InheritedSetting, Permission,
    Text, TopicPatterns,
};

use crate::auth::{AccessRules, Principal};
use crate::metadata::{ConsumerGroup, is_default_setting};

/// A member's principal, and the topics and settings that it joined with.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemberProfile {
    pub(crate) principal: Principal,
    pub(crate) topics: TopicPatterns,
    pub(in crate::consumer_groups) named: Vec<GroupSetting>,
}

impl MemberProfile {
    /// Whether the member itself requested the value that the group has for this setting.
    fn has_named(&self, group: &ConsumerGroup, name: &str) -> bool {
        let mut asked = GroupSettings::default();
        let is_named = self
            .named
            .iter()
            .any(|setting| setting.name.as_str() == name);
        is_named && asked.apply(&self.named).is_ok() && asked.get(name) == group.settings.get(name)
    }

    /// Checks that the author of an inherited setting has a permission on a topic of this member.
    fn check_author(
        &self,
        rules: &AccessRules,
        group: &ConsumerGroup,
        setting: &str,
        permission: Permission,
        topic: &str,
    ) -> Result<(), String> {
        let author = match setting {
            "release" => &group.authors.release,
            _ => &group.authors.dead_letter,
        };
        let Some(author) = author
            .as_deref()
            .filter(|_| !self.has_named(group, setting))
        else {
            return Ok(());
        };
        let author = Principal::named(author, self.principal.trust_domain())
            .map_err(|error| error.to_string())?;
        let checked = rules.check(&author, permission, Some(topic));
        checked.map_err(|denied| format!("it was set by another identity, and {denied}"))
    }

    /// Checks that the group may delete the records of a topic that this member has finished.
    fn check_release(
        &self,
        rules: &AccessRules,
        group: &ConsumerGroup,
        topic: &str,
    ) -> Result<(), String> {
        let own = rules.check(&self.principal, Permission::Delete, Some(topic));
        own.map_err(|denied| denied.to_string())?;
        self.check_author(rules, group, "release", Permission::Delete, topic)
    }

    /// The settings that the member did not request, and those that are ignored for it.
    pub(crate) fn inherited(&self, rules: &AccessRules, group: &ConsumerGroup) -> Inherited {
        let topics = || self.topics.as_slice().iter();
        // The author may be able to read the dead-letter topic.
        let disclosure = topics().try_for_each(|topic| {
            self.check_author(rules, group, "dead_letter", Permission::Read, topic)
        });
        let inherited = |setting: GroupSetting| {
            let name = setting.name.as_str();
            let value = setting.value.as_str();
            let effect = match name {
                "release" => topics().try_for_each(|topic| self.check_release(rules, group, topic)),
                "dead_letter" => {
                    let own = rules.check(&self.principal, Permission::Publish, Some(value));
                    own.map_err(|denied| denied.to_string())
                        .and_then(|_| disclosure.clone())
                }
                _ => Ok(()),
            };
            let is_expected =
                is_default_setting(&setting, &group.settings) || self.has_named(group, name);
            (effect.is_err() || !is_expected).then(|| InheritedSetting {
                ignored_because: Text::clipped(&effect.err().unwrap_or_default()),
                setting,
            })
        };
        let settings = group.settings.to_texts().into_vec().into_iter();
        Inherited {
            settings: Bounded::clipped(settings.filter_map(inherited)),
            withholds_dead_letters: disclosure.is_err() && !group.settings.dead_letter.is_empty(),
        }
    }
}

/// Why a group with `release` deletes no records of a topic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoRelease {
    /// This broker has not seen a member for the topic.
    NoMember,
    /// A member or the author may not delete them.
    Forbidden(String),
}

/// Maximum former members remembered per group.
const FORMER_MAX: usize = 64;

/// The current and former members of each group. Among those that consume a topic, the most
/// recently seen decide whether its records may be released.
#[derive(Debug, Default)]
pub(crate) struct MemberHistory {
    groups: BTreeMap<ConsumerGroupId, Vec<SeenMember>>,
    /// Number of the last scan for current members.
    scans: u64,
}

#[derive(Debug)]
struct SeenMember {
    /// A current member holds a clone.
    profile: Arc<MemberProfile>,
    /// The last scan that found the member present.
    scan: u64,
}

/// Marks the current members, and forgets the oldest former ones.
fn scan_members(known: &mut Vec<SeenMember>, scan: u64) {
    for seen in known
        .iter_mut()
        .filter(|seen| Arc::strong_count(&seen.profile) > 1)
    {
        seen.scan = scan;
    }
    let mut former: Vec<_> = known
        .iter()
        .map(|seen| seen.scan)
        .filter(|seen| *seen < scan)
        .collect();
    former.sort_unstable_by_key(|seen| Reverse(*seen));
    // Members last seen in the same scan are forgotten together, or the rest would decide without
    // them.
    if let Some(too_old) = former.get(FORMER_MAX) {
        known.retain(|seen| seen.scan > *too_old);
    }
}

impl MemberHistory {
    pub(crate) fn add(&mut self, group: ConsumerGroupId, new: MemberProfile) -> Arc<MemberProfile> {
        self.scans += 1;
        let known = self.groups.entry(group).or_default();
        let equal = known.iter().find(|seen| *seen.profile == new);
        let profile = equal
            .map(|seen| Arc::clone(&seen.profile))
            .unwrap_or_else(|| {
                let profile = Arc::new(new);
                known.push(SeenMember {
                    profile: Arc::clone(&profile),
                    scan: 0,
                });
                profile
            });
        scan_members(known, self.scans);
        profile
    }

    /// Marks the current members, and forgets deleted groups.
    pub(crate) fn refresh(&mut self, exists: impl Fn(ConsumerGroupId) -> bool) {
        self.scans += 1;
        self.groups.retain(|group, known| {
            scan_members(known, self.scans);
            exists(*group)
        });
    }

    /// Checks that a group with `release` may delete records of a topic.
    pub(crate) fn check_release(
        &self,
        rules: &AccessRules,
        group: &ConsumerGroup,
        topic: &str,
    ) -> Result<(), NoRelease> {
        let known = self.groups.get(&group.id).into_iter().flatten();
        let of_topic = known.filter(|seen| seen.profile.topics.match_topic(topic));
        let last = of_topic.clone().map(|seen| seen.scan).max();
        if last.is_none() && !rules.allow_everyone(Permission::Delete, topic) {
            return Err(NoRelease::NoMember);
        }
        let mut deciding = of_topic.filter(|seen| Some(seen.scan) == last);
        let checked = deciding.try_for_each(|seen| seen.profile.check_release(rules, group, topic));
        checked.map_err(NoRelease::Forbidden)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{AccessRule, Actions, TrustDomain};
    use crate::metadata::GroupAuthors;

    fn rules() -> AccessRules {
        let rules = [
            ("client/a*", "all", "a.*"),
            ("client/b", "all", "b.*"),
            ("client/b", "publish", "a.inbox"),
            ("client/report", "consume", "a.*"),
        ];
        let rule = |(id, (principals, actions, on)): (u32, (&str, &str, &str))| AccessRule {
            id,
            denies: false,
            principals: principals.to_owned(),
            actions: Actions::parse(actions).unwrap(),
            on: on.to_owned(),
            note: String::new(),
        };
        AccessRules {
            version: 1,
            last_id: 4,
            rules: (1..).zip(rules).map(rule).collect(),
        }
    }

    fn texts(settings: &[(&str, &str)]) -> Vec<GroupSetting> {
        let text = |(name, value): &(&str, &str)| GroupSetting {
            name: Text::clipped(name),
            value: Text::clipped(value),
        };
        settings.iter().map(text).collect()
    }

    fn group_of_a(settings: &[(&str, &str)]) -> ConsumerGroup {
        let mut group = ConsumerGroup {
            id: ConsumerGroupId::new(1),
            name: "workers".to_owned(),
            created_us: 0,
            settings: GroupSettings::default(),
            later_partitions: None,
            authors: GroupAuthors::of_new_group(Some("client/a".to_owned())),
            owner: quorate_protocol::GroupOwner::Shared,
        };
        group.settings.apply(&texts(settings)).unwrap();
        group
    }

    fn member(name: &str, topic: &str, named: &[(&str, &str)]) -> MemberProfile {
        let domain = TrustDomain::parse("prod").unwrap();
        MemberProfile {
            principal: Principal::named(name, &domain).unwrap(),
            topics: TopicPatterns::new([topic].into_iter()).unwrap(),
            named: texts(named),
        }
    }

    const RELEASE: &[(&str, &str)] = &[("release", "true")];

    #[test]
    fn release_needs_delete_of_member_and_author() {
        let (rules, group) = (rules(), group_of_a(RELEASE));
        for (name, topic, named, expected) in [
            ("client/a2", "a.jobs", &[][..], true),
            ("client/report", "a.jobs", &[], false),
            ("client/report", "a.jobs", RELEASE, false),
            ("client/b", "b.orders", &[], false),
            ("client/b", "b.orders", RELEASE, true),
        ] {
            let checked = member(name, topic, named).check_release(&rules, &group, topic);
            assert_eq!(checked.is_ok(), expected, "{name} {named:?}");
        }
    }

    #[test]
    fn last_members_decide_until_others_come() {
        let (rules, group) = (rules(), group_of_a(RELEASE));
        let mut known = MemberHistory::default();
        let releases = |known: &mut MemberHistory| {
            known.refresh(|_| true);
            known.check_release(&rules, &group, "a.jobs")
        };
        assert_eq!(releases(&mut known), Err(NoRelease::NoMember));
        assert_eq!(
            known.check_release(&AccessRules::default(), &group, "a.jobs"),
            Ok(())
        );
        let owner = known.add(group.id, member("client/a", "a.jobs", &[]));
        let report = known.add(group.id, member("client/report", "a.*", &[]));
        assert!(matches!(releases(&mut known), Err(NoRelease::Forbidden(_))));
        drop((owner, report));
        assert!(matches!(releases(&mut known), Err(NoRelease::Forbidden(_))));
        drop(known.add(group.id, member("client/a", "a.jobs", &[])));
        assert_eq!(releases(&mut known), Ok(()));
        known.refresh(|_| false);
        assert!(known.groups.is_empty());
    }

    #[test]
    fn members_of_other_topics_change_nothing_up_to_a_limit() {
        let (rules, group) = (rules(), group_of_a(RELEASE));
        let mut known = MemberHistory::default();
        drop(known.add(group.id, member("client/a", "a.jobs", &[])));
        for visit in 0..=FORMER_MAX {
            assert_eq!(known.check_release(&rules, &group, "a.jobs"), Ok(()));
            drop(known.add(group.id, member("client/b", &format!("b.{visit}"), &[])));
        }
        assert_eq!(
            known.check_release(&rules, &group, "a.jobs"),
            Err(NoRelease::NoMember)
        );
    }

    #[test]
    fn dead_letters_do_not_reach_an_author_that_may_not_read() {
        let letters = &[("dead_letter", "a.inbox")];
        let (rules, mut group) = (rules(), group_of_a(letters));
        // An administrator that changes the other setting does not answer for this one.
        group.authors = group
            .authors
            .changed(&texts(RELEASE), Some(&"admin/root".to_owned()));
        let withholds = |name, topic, named| {
            member(name, topic, named)
                .inherited(&rules, &group)
                .withholds_dead_letters
        };
        assert!(withholds("client/b", "b.orders", &[]));
        assert!(!withholds("client/b", "b.orders", letters));
        assert!(!withholds("client/a2", "a.jobs", &[]));
    }

    #[test]
    fn member_is_told_what_it_has_not_asked_for() {
        let group = group_of_a(&[
            ("order", "none"),
            ("retry_attempts_max", "3"),
            ("release", "true"),
        ]);
        let report = member(
            "client/report",
            "a.jobs",
            &[("retry_attempts_max", "3"), ("release", "true")],
        );
        let assigned = report.inherited(&rules(), &group).settings;
        let assigned: Vec<_> = assigned
            .iter()
            .map(|inherited| {
                (
                    inherited.setting.name.as_str(),
                    inherited.ignored_because.as_str(),
                )
            })
            .collect();
        let forbidden = "client/report may not delete a.jobs: no rule allows it";
        assert_eq!(assigned, [("order", ""), ("release", forbidden)]);
    }
}
