//! To whom a consumer group belongs, and how a copy of the cluster keeps that.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// The clients that may join and change a consumer group with no more than the right to consume its
/// topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum GroupOwner {
    /// All of them: the group was created below feature level 10.
    #[default]
    Shared,
    /// None yet: an administrator has created the group, and no client has joined it.
    Unclaimed,
    /// A principal such as `client/billing`, and those below it.
    Application(Text<160>),
}

/// A [`GroupOwner`] on the wire, where a shared group has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOwnerText {
    /// `None` if the group is unclaimed.
    pub application: Option<Text<160>>,
}

impl From<GroupOwner> for Option<GroupOwnerText> {
    fn from(owner: GroupOwner) -> Self {
        let application = match owner {
            GroupOwner::Shared => return None,
            GroupOwner::Unclaimed => None,
            GroupOwner::Application(name) => Some(name),
        };
        Some(GroupOwnerText { application })
    }
}

impl From<Option<GroupOwnerText>> for GroupOwner {
    fn from(text: Option<GroupOwnerText>) -> Self {
        match text.map(|text| text.application) {
            None => Self::Shared,
            Some(None) => Self::Unclaimed,
            Some(Some(name)) => Self::Application(name),
        }
    }
}

/// The owners of a page of [`DefinedGroups`](crate::DefinedGroups).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOwners {
    /// In the order of the page.
    pub owners: Bounded<Option<GroupOwnerText>, 200>,
}

/// Asks to give a consumer group the owner that it has in another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreGroupOwner {
    /// Name of the group.
    pub name: Text<128>,
    /// Its owner.
    pub owner: Option<GroupOwnerText>,
}

bodies! {
    GroupOwners,
    RestoreGroupOwner,
}
