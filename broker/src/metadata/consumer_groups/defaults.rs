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
//! record's first failure, and members, which count attempts themselves, would have to observe it.
//!
//! A group that is created with `dead_letter` is limited to 16 attempts, because its author wants
//! failing records to go there.

use quorate_protocol::{GroupSetting, GroupSettingError, GroupSettings};

/// With the default backoff, so many attempts last ten minutes.
const DEFAULT_ATTEMPTS_MAX: u32 = 16;

pub(super) fn with_defaults(named: &[GroupSetting]) -> Result<GroupSettings, GroupSettingError> {
    let mut settings = GroupSettings::default();
    settings.apply(named)?;

    if !named.iter().any(is_limit) {
        settings.retry_attempts_max = attempts_max(&settings);
    }
    Ok(settings)
}

/// Whether one setting of a group has a value that the group can have got without naming it.
pub(crate) fn is_default_setting(setting: &GroupSetting, group: &GroupSettings) -> bool {
    let plain = GroupSettings::default().get(setting.name.as_str());
    plain.as_deref() == Some(setting.value.as_str())
        || (is_limit(setting) && group.retry_attempts_max == attempts_max(group))
}

fn attempts_max(group: &GroupSettings) -> u32 {
    if group.dead_letter.is_empty() {
        GroupSettings::default().retry_attempts_max
    } else {
        DEFAULT_ATTEMPTS_MAX
    }
}

fn is_limit(setting: &GroupSetting) -> bool {
    setting.name.as_str() == "retry_attempts_max"
}
