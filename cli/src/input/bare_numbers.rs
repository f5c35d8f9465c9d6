//! Finds durations and sizes without a unit in the options that lead to the deletion of records.
//! Such a number is valid, but `--retention-time 7` is more likely meant as days than as seconds.

use clap::ArgMatches;
use quorate_protocol::quantity;

/// What a number without a unit counts.
#[derive(Clone, Copy, Debug)]
enum BareUnit {
    Seconds,
    Milliseconds,
    Bytes,
}

/// The command and the id of each option.
const OPTIONS: [(&str, &str, BareUnit); 4] = [
    ("topic", "retention_time", BareUnit::Seconds),
    ("topic", "retention_bytes", BareUnit::Bytes),
    ("topic", "dedup_window", BareUnit::Seconds),
    ("pub", "ttl", BareUnit::Seconds),
];

/// The keys of `--set`.
const SETTINGS: [(&str, BareUnit); 4] = [
    ("topic.retention_time_ms", BareUnit::Milliseconds),
    ("topic.retention_bytes", BareUnit::Bytes),
    ("topic.dedup_window_ms", BareUnit::Milliseconds),
    ("spool.bytes_max", BareUnit::Bytes),
];

/// A warning and its help for each such number. `settings` are those of `--set`.
pub(crate) fn warnings(
    matches: &ArgMatches,
    settings: &[(String, String)],
) -> Vec<(String, String)> {
    let options = OPTIONS.into_iter().filter_map(|(command, id, unit)| {
        let outer = matches.subcommand_matches(command)?;
        let inner = outer.subcommand().map_or(outer, |(_, inner)| inner);
        let value = inner.try_get_raw(id).ok()??.next_back()?.to_str()?;
        warning(&format!("--{} ", id.replace('_', "-")), value, unit)
    });
    let settings = settings
        .iter()
        .filter_map(|(key, value)| setting_warning(key, value, &format!("{key}=")));
    options.chain(settings).collect()
}

/// The warning and its help for the value of a key of `--set`. `prefix` is shown before the value.
pub(crate) fn setting_warning(key: &str, value: &str, prefix: &str) -> Option<(String, String)> {
    let (_, unit) = SETTINGS.into_iter().find(|(known, _)| *known == key)?;
    warning(prefix, value, unit)
}

fn warning(option: &str, value: &str, unit: BareUnit) -> Option<(String, String)> {
    // 0 is the same in every unit.
    let number = quantity::scaled(value, 1, &[]).filter(|number| *number > 0)?;
    let (noun, meant, other) = match unit {
        BareUnit::Seconds => ("second", "s", "d"),
        BareUnit::Milliseconds => ("millisecond", "ms", "d"),
        BareUnit::Bytes => ("byte", "B", "GiB"),
    };
    Some((
        format!("{option}{value} means {}", quantity::counted(number, noun)),
        format!("write the unit, such as {number}{meant} or {number}{other}"),
    ))
}
