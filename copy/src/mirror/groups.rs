//! Decides what a mirror may do to a group that the target has under the name of one in the source.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::{ErrorCode, GroupOwner};
use tokio::sync::OnceCell;

use crate::definitions;
use crate::error::{Error, Result};
use crate::mirror::route::MirrorRoute;
use crate::mirror::standby::OwnTopics;
use crate::point::GroupPoint;

/// The groups of the target during one round.
pub(super) struct TargetGroups<'a> {
    route: &'a MirrorRoute,
    own_topics: &'a OwnTopics,
    present: BTreeMap<String, GroupPoint>,
    /// The groups with a position in one of the target's own topics.
    consumers: OnceCell<BTreeSet<String>>,
}

/// How a group of the target relates to the source's.
enum Relation<'a> {
    /// It can take the positions as it is.
    Equal,
    /// It is missing, or is a copy with other settings, another pause or another owner.
    Outdated,
    /// It is not, or not only, a copy, and differs; or it is no copy, and would get positions.
    Own(&'a GroupPoint),
}

impl<'a> TargetGroups<'a> {
    pub(super) async fn read(route: &'a MirrorRoute, own_topics: &'a OwnTopics) -> Result<Self> {
        Ok(Self {
            route,
            own_topics,
            present: route.target.groups().await?,
            consumers: OnceCell::new(),
        })
    }

    /// Deletes the copies of groups that the source has deleted and created again. Only a target
    /// without topics of its own is known to have no groups of its own.
    pub(super) async fn delete_predecessors(&mut self, groups: &[GroupPoint]) {
        let admin = self.route.target.client().admin();
        for group in groups.iter().filter(|_| self.own_topics.is_empty()) {
            if self
                .present
                .get(&group.name)
                .is_some_and(|own| !own.is_same_group(group))
            {
                match admin.delete_group(&group.name).await {
                    Err(error) if error.code() != ErrorCode::UNKNOWN_GROUP => {
                        // It counts as the target's own, and the round names it if it differs.
                        tracing::warn!(%error, "could not delete the earlier group {}", group.name);
                    }
                    _ => drop(self.present.remove(&group.name)),
                }
            }
        }
    }

    /// What [`Self::write`] would change in a group of the target's own, if it may.
    pub(super) async fn own_change(
        &self,
        group: &GroupPoint,
        adds_positions: bool,
    ) -> Result<Option<String>> {
        Ok(match self.relation(group, adds_positions).await? {
            Relation::Own(own) if own.starts_like(group) => Some(format!(
                "the group {} of {} gets {}",
                group.name,
                self.route.target_name,
                self.changes(group, own, adds_positions)
            )),
            _ => None,
        })
    }

    /// Makes the target have a group that can take the positions of `group`. With
    /// `adds_positions`, these are its first ones in the copies.
    pub(super) async fn write(
        &self,
        group: &GroupPoint,
        adds_positions: bool,
        may_change_own: bool,
    ) -> Result<()> {
        let target = &self.route.target_name;
        match self.relation(group, adds_positions).await? {
            Relation::Equal => Ok(()),
            Relation::Own(own) if !own.starts_like(group) => Err(Error::refused(
                format!("{target} has another group of this name, with another order or start"),
                format!("if no program there needs it, delete it in {target}"),
            )),
            Relation::Own(own) if !may_change_own => Err(Error::refused(
                format!(
                    "{target} may use it for its own topics, so it does not get {}",
                    self.changes(group, own, adds_positions)
                ),
                "to accept that, run one round with --once --adopt",
            )),
            Relation::Own(own) if own.settings == group.settings => self.follow(group).await,
            Relation::Outdated | Relation::Own(_) => {
                self.route
                    .target
                    .create_groups(std::slice::from_ref(group), true)
                    .await?;
                self.follow(group).await
            }
        }
    }

    /// Writes the owner and the pause, if they differ. A group of the target's own keeps its owner.
    async fn follow(&self, group: &GroupPoint) -> Result<()> {
        let created = GroupPoint {
            pause: None,
            owner: GroupOwner::Shared,
            ..group.clone()
        };
        let own = self.present.get(&group.name).unwrap_or(&created);

        if !own.pauses_like(group) {
            self.route.target.copy_pause(group).await?;
        }
        if own.lacks_owner_of(group) {
            self.route.target.copy_owner(group).await?;
        }
        Ok(())
    }

    /// Whether the target may have groups that the mirror did not create.
    pub(super) const fn may_have_own(&self) -> bool {
        !self.own_topics.is_empty()
    }

    fn changes(&self, group: &GroupPoint, own: &GroupPoint, adds_positions: bool) -> String {
        let mut changes = differences(group, own);
        if !own.pauses_like(group) {
            let change = group.pause.map_or("the end of its pause", |_| "a pause");
            changes.push(change.to_owned());
        }
        if adds_positions && !own.is_same_group(group) {
            changes.push(format!(
                "the positions of the group in {}, which later rounds move and remove",
                self.route.source_name
            ));
        }
        changes.join(", ")
    }

    async fn relation(&self, group: &GroupPoint, adds_positions: bool) -> Result<Relation<'_>> {
        let Some(own) = self.present.get(&group.name) else {
            return Ok(Relation::Outdated);
        };
        if adds_positions && !own.is_same_group(group) {
            return Ok(Relation::Own(own));
        }
        let is_equal =
            own.settings == group.settings && own.starts_like(group) && own.pauses_like(group);
        if is_equal && own.authors == group.authors && !own.lacks_owner_of(group) {
            return Ok(Relation::Equal);
        }
        if own.is_same_group(group) && !self.may_consume_own_topic(&own.name).await? {
            return Ok(Relation::Outdated);
        }
        Ok(if is_equal {
            Relation::Equal
        } else {
            Relation::Own(own)
        })
    }

    async fn may_consume_own_topic(&self, group: &str) -> Result<bool> {
        let find = async || {
            let (copies, mut names) = (self.route.target.client().copies(), BTreeSet::new());
            for topic in &self.own_topics.visible {
                for number in 0..topic.partitions {
                    let partition = copies.partition(&topic.name, topic.id, number);
                    names.extend(
                        partition
                            .state_with_positions()
                            .await?
                            .positions
                            .into_keys(),
                    );
                }
            }
            Result::<_>::Ok(names)
        };
        Ok(self.own_topics.has_hidden
            || Box::pin(self.consumers.get_or_try_init(find))
                .await?
                .contains(group))
    }
}

/// The settings of `group` that `own` lacks.
fn differences(group: &GroupPoint, own: &GroupPoint) -> Vec<String> {
    let changed = definitions::differences(&group.settings, &own.settings).into_iter();
    let texts = changed.map(|(name, value)| match (name.as_str(), value.as_str()) {
        ("release", "true") => {
            "release=true, which deletes the records that it has finished".to_owned()
        }
        _ => format!("{name}={value}"),
    });
    texts.collect()
}
