//! Bodies of requests about the names of producers.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// Selects names of producers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectProducerNames {
    /// Only the names of this principal, such as `client/billing`; empty = those of all.
    pub principal: Text<160>,
    /// A name in which `*` stands for any characters.
    pub pattern: Text<128>,
}

/// Asks for a page of the names of producers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListProducerNames {
    /// The wanted names.
    pub names: SelectProducerNames,
    /// Only the names after this owner and name.
    pub after: Option<(u64, Text<128>)>,
}

/// The name of a producer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedProducerName {
    /// A number that identifies its principal.
    pub owner: u64,
    /// Its principal; empty if that has opened no named producer at feature level 5 or higher.
    pub principal: Text<160>,
    /// The name.
    pub name: Text<128>,
    /// When a producer with the name was last opened, in microseconds since the Unix epoch. `None`
    /// if that was below feature level 5.
    pub opened_us: Option<u64>,
}

/// The reply to [`ListProducerNames`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerNameList {
    /// The names, ordered by owner and name. The page after the last name is empty.
    pub names: Bounded<ListedProducerName, 1024>,
}

bodies! {
    SelectProducerNames,
    ListProducerNames,
    ProducerNameList,
}
