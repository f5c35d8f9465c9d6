//! A consumer group with the processes of its members. These views repeat fields of those in
//! `group`, because a released struct that programs can construct must not gain any.

use quorate::{GroupDescription, Partial};
use serde::Serialize;

use crate::group::{GroupDescriptionView, GroupMemberView, GroupPartitionView};
use crate::group_status::{DeadLettersView, PauseView};

/// The output of `quorate group describe --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct GroupDetailsView {
    /// Its name.
    pub name: String,
    /// `active` if it has members, otherwise `empty`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["active", "empty"])))]
    pub state: &'static str,
    /// The highest generation of any partition.
    pub generation: u32,
    /// The settings that all members share.
    pub settings: std::collections::BTreeMap<String, String>,
    /// The members.
    pub members: Vec<MemberDetailsView>,
    /// The partitions that the group has consumed.
    pub partitions: Vec<GroupPartitionView>,
    /// Topic names and patterns of members that match no topic.
    pub unknown_topics: Vec<String>,
    /// Null unless the group is paused.
    pub paused: Option<PauseView>,
    /// Null if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLettersView>,
    /// Only in a partial result: which partitions are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// A member of a consumer group.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberDetailsView {
    /// The other fields.
    #[serde(flatten)]
    pub member: GroupMemberView,
    /// Its `group.member`.
    pub name: Option<String>,
    /// Its `client.client_id`.
    pub client_id: Option<String>,
    /// The IP address and port from which it has joined.
    pub address: Option<String>,
}

impl From<&GroupDescription> for GroupDetailsView {
    fn from(group: &GroupDescription) -> Self {
        let view = GroupDescriptionView::from(group);
        let members = view.members.into_iter().zip(&group.members);
        let members = members.map(|(member, described)| MemberDetailsView {
            member,
            name: described.name.clone(),
            client_id: described.client_id.clone(),
            address: described.address.clone(),
        });
        Self {
            name: view.name,
            state: view.state,
            generation: view.generation,
            settings: view.settings,
            members: members.collect(),
            partitions: view.partitions,
            unknown_topics: view.unknown_topics,
            paused: group.paused.map(PauseView::from),
            dead_letters: group.dead_letters.as_ref().map(DeadLettersView::from),
            incomplete: None,
        }
    }
}

impl From<&Partial<GroupDescription>> for GroupDetailsView {
    fn from(group: &Partial<GroupDescription>) -> Self {
        Self {
            incomplete: group.missing.as_ref().map(ToString::to_string),
            ..(&group.found).into()
        }
    }
}
