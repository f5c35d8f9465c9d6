//! The settings of a consumer group, as text for people. JSON has the plain values.

use std::collections::BTreeMap;

use quorate::admin::ConfiguredGroup;
use quorate_copy::clock::time_of;
use quorate_protocol::GroupStart;

use crate::failure::Failure;
use crate::output::Output;
use crate::output::attempts::{ATTEMPTS, shown};

pub(crate) fn print(settings: &BTreeMap<String, String>, output: &Output) -> Result<(), Failure> {
    for (name, value) in settings {
        let value = match GroupStart::parse(value) {
            Ok(GroupStart::Time(micros)) if name == "from" => {
                format!("time:{}", quorate_json::timestamp(time_of(micros)))
            }
            _ => shown(name, value).to_owned(),
        };
        output.line(format_args!("  {name:<18} {value}"))?;
    }
    Ok(())
}

/// Says which limit of attempts a new group has. The default depends on its other settings, and on
/// the version of the broker.
pub(crate) fn note_limit(group: &ConfiguredGroup, output: &Output) {
    if let Some(limit) = group.settings.get(ATTEMPTS) {
        output.note(format_args!(
            "group {} created with {ATTEMPTS}: {}",
            group.name,
            shown(ATTEMPTS, limit)
        ));
    }
}
