//! The names of all options, with their defaults and what they do.

use quorate_protocol::{TopicSetting, edit_distance};

use crate::config::client::ClientOptions;
use crate::config::group::GroupOptions;
use crate::config::option_key::OptionKey;
use crate::config::producer::ProducerOptions;
use crate::config::read::ReadOptions;
use crate::config::spool::SpoolOptions;
use crate::config::subscribe::SubscribeOptions;
use crate::error::Error;

/// Each section with its keys, except `topic`, whose keys are in [`TopicSetting::ALL`].
const SECTIONS: &[(&str, &[OptionKey])] = &[
    ("client", ClientOptions::KEYS),
    ("producer", ProducerOptions::KEYS),
    ("spool", SpoolOptions::KEYS),
    ("subscribe", SubscribeOptions::KEYS),
    ("group", GroupOptions::KEYS),
    ("read", ReadOptions::KEYS),
];

/// Every option, with its section.
pub(super) fn all_keys() -> impl Iterator<Item = (&'static str, OptionKey)> {
    let topic = TopicSetting::ALL
        .iter()
        .map(|setting| OptionKey::new(setting.name, setting.default, setting.about));
    SECTIONS
        .iter()
        .flat_map(|(section, keys)| keys.iter().map(|key| (*section, *key)))
        .chain(topic.map(|key| ("topic", key)))
}

/// Describes an option, for the error about an invalid value.
pub(super) fn help(name: &str) -> String {
    let wanted = name.split_once('.');
    match all_keys().find(|(section, key)| wanted == Some((*section, key.name))) {
        None => String::new(),
        Some((_, key)) if key.default.is_empty() => format!("{name}: {}", key.about),
        Some((_, key)) => format!("{name}: {} (default: {})", key.about, key.default),
    }
}

/// The error for an option that does not exist. Its help names the most similar one.
pub(super) fn unknown_key(name: &str) -> Error {
    let error = Error::invalid(format!("unknown option `{name}`"));
    let near = all_keys()
        .map(|(section, key)| format!("{section}.{}", key.name))
        .map(|known| (edit_distance(&known, name), known))
        .min()
        .filter(|(edits, _)| *edits <= 3);
    match near {
        Some((_, known)) => error.with_help(format!("did you mean `{known}`?")),
        None => error.with_help("options are `section.key`, such as `producer.linger_us`"),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;
    use std::fs;

    use quorate_protocol::GroupSettings;

    use super::*;
    use crate::config::Options;

    const PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/client-options.md"
    );
    const HEAD: &str = "# Options of a client\n\n\
        Rust, C, Python and the `quorate` command have the same options. `producer.linger_us` is set by\n\n\
        | where | how |\n|---|---|\n\
        | Rust | `Client::builder().set(\"producer.linger_us\", \"500\")`, or a method of the builder concerned |\n\
        | C | `quorate_config_set(config, \"producer.linger_us\", \"500\")` |\n\
        | Python | `quorate.Client(settings={\"producer.linger_us\": 500})` |\n\
        | command | `--set producer.linger_us=500` |\n\
        | environment | `QUORATE_PRODUCER__LINGER_US=500` |\n\
        | a context | `quorate ctx add NAME --set producer.linger_us=500` and its other arguments |\n\n\
        A number is in the unit that the name ends with; a value may have its own: `5s`, `1MiB`. Options of producers,\n\
        subscriptions, groups and reads that are set for the client are defaults for each of them.\n";

    const TOPIC: &str = "\n## `topic`\n\nSee [topic settings](topic-settings.md).\n";

    fn page() -> String {
        let mut page = HEAD.to_owned();
        for (section, keys) in SECTIONS {
            write!(
                page,
                "\n## `{section}`\n\n| option | default | |\n|---|---|---|\n"
            )
            .unwrap();
            for OptionKey {
                name,
                default,
                about,
            } in *keys
            {
                let default = match *default {
                    "" => String::new(),
                    default => format!("`{default}`"),
                };
                writeln!(page, "| `{section}.{name}` | {default} | {about} |").unwrap();
            }
        }
        page + TOPIC
    }

    #[test]
    fn client_options_page_is_fresh() {
        if std::env::var_os("QUORATE_GENERATE").is_some() {
            fs::write(PAGE, page()).unwrap();
        }
        let current = fs::read_to_string(PAGE).unwrap_or_default();
        assert!(
            current == page(),
            "docs/reference/client-options.md is stale: run cargo xtask generate client-options"
        );
    }

    #[test]
    fn documented_defaults_are_the_defaults() {
        let defaults = Options::default();
        for (section, key) in all_keys().filter(|(_, key)| !key.default.is_empty()) {
            let name = format!("{section}.{}", key.name);
            // What all members of a group share is sent only if it was set.
            let unset = match name.as_str() {
                "producer.delivery_timeout_ms" => {
                    Some(ProducerOptions::DELIVERY_TIMEOUT.as_millis().to_string())
                }
                "group.in_flight_max" => Some(defaults.group.in_flight_max().to_string()),
                name if name.starts_with("group.") => GroupSettings::default().get(key.name),
                _ => None,
            };
            if let Some(default) = unset {
                assert_eq!(default, key.default, "{name}");
                continue;
            }
            let mut options = Options::default();
            options.set(&name, key.default).unwrap();
            assert_eq!(format!("{options:?}"), format!("{defaults:?}"), "{name}");
        }
    }
}
