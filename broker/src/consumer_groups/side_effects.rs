//! Decides for which members a group deletes records (`release`) and copies them to another topic (`dead_letter`).
//!
//! Names of groups are shared, so a member may get settings that another principal chose. Such a setting takes effect only where both
//! may cause it: the member, and the group's author. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::Bounded;
use quorate_protocol::ConsumerGroupId;
use quorate_protocol::GroupSetting;
use quorate_protocol::GroupSettings;
use quorate_protocol::Inherited;
use quorate_protocol::InheritedSetting;
use quorate_protocol::Permission;
use quorate_protocol::Text;
use quorate_protocol::TopicPatterns;

use crate::auth::AccessRules;
use crate::auth::Principal;
use crate::metadata::ConsumerGroup;

/// What a member has asked for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Participant {
    pub(crate) principal: Principal,
    pub(crate) topics: TopicPatterns,
    pub(super) named: Vec<GroupSetting>,
}

impl Participant {
    /// Whether the member has asked for the value that the group has.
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
        (rules, group): (&AccessRules, &ConsumerGroup),
        setting: &str,
        (permission, topic): (Permission, &str),
    ) -> Result<(), String> {
        let Some(author) = group
            .author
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

    /// Checks that the group may delete the records of a topic that this member is done with.
    fn check_release(
        &self,
        rules: &AccessRules,
        group: &ConsumerGroup,
        topic: &str,
    ) -> Result<(), String> {
        let own = rules.check(&self.principal, Permission::Delete, Some(topic));
        own.map_err(|denied| denied.to_string())?;
        self.check_author((rules, group), "release", (Permission::Delete, topic))
    }

    /// The settings that the member has not asked for, and those that have no effect for it.
    pub(crate) fn inherited(&self, rules: &AccessRules, group: &ConsumerGroup) -> Inherited {
        let topics = || self.topics.as_slice().iter();
        // The author may be able to read the dead-letter topic.
        let disclosure = topics().try_for_each(|topic| {
            self.check_author((rules, group), "dead_letter", (Permission::Read, topic))
        });
        let defaults = GroupSettings::default();
        let inherited = |setting: GroupSetting| {
            let (name, value) = (setting.name.as_str(), setting.value.as_str());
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
                defaults.get(name).as_deref() == Some(value) || self.has_named(group, name);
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
pub(super) enum NoRelease {
    /// This broker has not seen a member for the topic.
    NoMember,
    /// A member or the author may not delete them.
    Forbidden(String),
}

/// For each group, those that are members now, or else those that were the last ones. A member holds a clone of its entry.
#[derive(Debug, Default)]
pub(super) struct Participants(BTreeMap<ConsumerGroupId, Vec<Arc<Participant>>>);

fn is_present(participant: &Arc<Participant>) -> bool {
    Arc::strong_count(participant) > 1
}

impl Participants {
    pub(super) fn add(&mut self, group: ConsumerGroupId, new: Participant) -> Arc<Participant> {
        let known = self.0.entry(group).or_default();
        known.retain(is_present);
        if let Some(equal) = known.iter().find(|known| ***known == new) {
            return Arc::clone(equal);
        }
        let new = Arc::new(new);
        known.push(Arc::clone(&new));
        new
    }

    /// Forgets deleted groups, and former members of groups that have others.
    pub(super) fn prune(&mut self, exists: impl Fn(ConsumerGroupId) -> bool) {
        self.0.retain(|group, known| {
            if known.iter().any(is_present) {
                known.retain(is_present);
            }
            exists(*group)
        });
    }

    /// Checks that a group with `release` may delete records of a topic.
    pub(super) fn check_release(
        &self,
        rules: &AccessRules,
        group: &ConsumerGroup,
        topic: &str,
    ) -> Result<(), NoRelease> {
        let known = self.0.get(&group.id).into_iter().flatten();
        let mut members = known
            .filter(|member| member.topics.match_topic(topic))
            .peekable();
        if members.peek().is_none() && !rules.allow_everyone(Permission::Delete, topic) {
            return Err(NoRelease::NoMember);
        }
        let checked = members.try_for_each(|member| member.check_release(rules, group, topic));
        checked.map_err(NoRelease::Forbidden)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::AccessRule;
    use crate::auth::Actions;
    use crate::auth::TrustDomain;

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
            author: Some("client/a".to_owned()),
        };
        group.settings.apply(&texts(settings)).unwrap();
        group
    }

    fn member(name: &str, topic: &str, named: &[(&str, &str)]) -> Participant {
        let domain = TrustDomain::parse("prod").unwrap();
        Participant {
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
        let mut known = Participants::default();
        let releases = |known: &mut Participants| {
            known.prune(|_| true);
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
        known.prune(|_| false);
        assert!(known.0.is_empty());
    }

    #[test]
    fn dead_letters_do_not_reach_an_author_that_may_not_read() {
        let letters = &[("dead_letter", "a.inbox")];
        let (rules, group) = (rules(), group_of_a(letters));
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
        let told = report.inherited(&rules(), &group).settings;
        let told: Vec<_> = told
            .iter()
            .map(|one| (one.setting.name.as_str(), one.ignored_because.as_str()))
            .collect();
        let forbidden = "client/report may not delete a.jobs: no rule allows it";
        assert_eq!(told, [("order", ""), ("release", forbidden)]);
    }
}
