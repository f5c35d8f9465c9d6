//! Bodies of requests about access rules.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::bodies;

/// One access rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRuleText {
    /// Number of the rule; ignored when it is added.
    pub id: u32,
    /// Whether the rule denies.
    pub denies: bool,
    /// The principals: `client/NAME`, a prefix followed by `*`, or `*`.
    pub principals: Text<160>,
    /// The actions, separated by commas.
    pub actions: Text<96>,
    /// The topics: a name, a prefix followed by `*`, or `*`.
    pub on: Text<128>,
    /// Note of the administrator.
    pub note: Text<128>,
}

/// Asks for the access rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAccessRules {
    /// Only rules that concern this principal; empty = all.
    pub principal: Text<160>,
}

/// The access rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRuleList {
    /// How often the rules have changed.
    pub version: u64,
    /// The rules, ordered by number.
    pub rules: Bounded<AccessRuleText, 1000>,
}

/// Asks to remove and add access rules in one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAccessRules {
    /// Change nothing if the rules have another version; 0 = any.
    pub version: u64,
    /// Numbers of the rules to remove.
    pub remove: Bounded<u32, 1000>,
    /// Rules to add.
    pub add: Bounded<AccessRuleText, 1000>,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`ChangeAccessRules`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRulesChanged {
    /// How often the rules have changed.
    pub version: u64,
    /// The added rules with their numbers.
    pub added: Bounded<AccessRuleText, 1000>,
}

/// Asks whether a principal may do something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestAccess {
    /// The principal, such as `client/billing`.
    pub principal: Text<160>,
    /// One action of a rule.
    pub action: Text<16>,
    /// A topic, or a pattern of topics.
    pub on: Text<128>,
}

/// The reply to [`TestAccess`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTested {
    /// Whether it may.
    pub allowed: bool,
    /// Why not, as human-readable text.
    pub reason: Text<512>,
}

/// Asks to change the access rules for a time. Then the earlier rules are restored, unless
/// [`EndAccessTrial`] keeps the new ones. The reply is that of [`ChangeAccessRules`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TryAccessRules {
    /// The change.
    pub change: ChangeAccessRules,
    /// How long, in seconds.
    pub trial_s: u32,
}

/// Asks to end the trial of access rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndAccessTrial {
    /// Keep the new rules. Otherwise the earlier ones are restored.
    pub keep: bool,
}

/// The reply to [`EndAccessTrial`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTrialEnded {
    /// How often the rules have changed.
    pub version: u64,
}

/// Asks whether access rules are on trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowAccessTrial {
    /// Answer only for this version of the rules; 0 = any.
    pub version: u64,
}

/// The reply to [`ShowAccessTrial`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTrial {
    /// When the earlier rules are restored, in microseconds since the Unix epoch; 0 = there is no
    /// trial.
    pub until_us: u64,
}

/// Asks what clients of the answering broker have done with topics since its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUsedAccess {
    /// Continue after this one.
    pub after: Option<UsedAccessText>,
}

/// Something that a client has done and was allowed to do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsedAccessText {
    /// The principal, such as `client/billing`.
    pub principal: Text<160>,
    /// A topic, or a prefix followed by `*`.
    pub on: Text<128>,
    /// One action of a rule.
    pub action: Text<16>,
}

/// The reply to [`ListUsedAccess`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedAccessList {
    /// In the order of their fields.
    pub used: Bounded<UsedAccessText, 2048>,
    /// There are more after the last one.
    pub more: bool,
}

bodies! {
    TryAccessRules,
    EndAccessTrial,
    AccessTrialEnded,
    ShowAccessTrial,
    AccessTrial,
    ListUsedAccess,
    UsedAccessList,
    ListAccessRules,
    AccessRuleList,
    ChangeAccessRules,
    AccessRulesChanged,
    TestAccess,
    AccessTested,
}
