//! The settings that a new consumer group gets where its creator names none.
//!
//! The broker that gets the request decides, and the command has the result. So an existing,
//! restored or mirrored group never depends on these rules.
//!
//! # Why attempts have no limit by default
//!
//! Suppose that a database is down for a quarter of an hour. With a limit of 16 attempts, the group
//! parks good records after ten minutes. Any limit does that in an outage that is long enough, and
//! a broker cannot tell an outage from a bad record. A limit of time would also have to store each
//! record's first failure, and released clients, which count attempts themselves, would not observe
//! it. All of them know `retry_attempts_max = 0`.
//!
//! A group that is created with `dead_letter` is limited to 16 attempts, because its author wants
//! failing records to go there. So is each group of a client before 0.7, whose program relies on
//! that default.

use quorate_protocol::{GroupSetting, GroupSettingError, GroupSettings};

/// With the default backoff, so many attempts last ten minutes.
const DEFAULT_ATTEMPTS_MAX: u32 = 16;

/// The defaults that the client which creates a group was written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupDefaults {
    /// Before version 0.7, every group has a limit of attempts.
    AlwaysLimited,
    /// Only a group with a dead-letter topic has one, so that its failing records go there.
    LimitedWithDeadLetter,
}

impl GroupDefaults {
    /// `FEATURE_DELIVERIES` came with version 0.7.
    pub(crate) const fn of_client(knows_deliveries: bool) -> Self {
        if knows_deliveries {
            Self::LimitedWithDeadLetter
        } else {
            Self::AlwaysLimited
        }
    }

    pub(super) fn with(self, named: &[GroupSetting]) -> Result<GroupSettings, GroupSettingError> {
        let mut settings = GroupSettings::default();
        settings.apply(named)?;

        if !named.iter().any(is_limit) {
            settings.retry_attempts_max = self.attempts_max(&settings);
        }
        Ok(settings)
    }

    /// Whether one setting of a group has a value that the group can have got without naming it.
    pub(crate) fn includes(self, setting: &GroupSetting, group: &GroupSettings) -> bool {
        let plain = GroupSettings::default().get(setting.name.as_str());
        plain.as_deref() == Some(setting.value.as_str())
            || (is_limit(setting) && group.retry_attempts_max == self.attempts_max(group))
    }

    fn attempts_max(self, group: &GroupSettings) -> u32 {
        if self == Self::AlwaysLimited || !group.dead_letter.is_empty() {
            DEFAULT_ATTEMPTS_MAX
        } else {
            GroupSettings::default().retry_attempts_max
        }
    }
}

fn is_limit(setting: &GroupSetting) -> bool {
    setting.name.as_str() == "retry_attempts_max"
}
