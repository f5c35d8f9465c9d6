//! Reads the topics and consumer groups of a cluster as definitions.

use quorate::admin::Admin;
use quorate::copy::TopicDefinition;
use quorate::{Client, ErrorCode};
use quorate_copy::definitions::changeable;
use quorate_protocol::{GroupSettings, StorageMode};

use crate::commands::apply::definition::{Definition, DefinitionKind, flush_text, group_value};
use crate::commands::apply::group_topics;
use crate::failure::{Exit, Failure};

/// Requests that run at the same time: half of what a broker accepts from one connection.
pub(crate) const REQUESTS_MAX: usize = 32;

/// The topics that this client may see, ordered by name.
pub(crate) async fn topics(client: &Client) -> quorate::Result<Vec<Definition>> {
    let topics = client.copies().topics().await?;
    Ok(topics.into_iter().map(of_topic).collect())
}

/// A topic that is known to exist.
pub(super) async fn topic(client: &Client, name: &str) -> Result<Definition, Failure> {
    let found = topics(client)
        .await?
        .into_iter()
        .find(|topic| topic.name == name);
    found.ok_or_else(|| {
        let message = "it exists, but this client may not see its settings";
        Failure::new(ErrorCode::AUTHORIZATION_FAILED, Exit::Failed, message)
            .with_help("ask an administrator for the right `see`")
    })
}

fn of_topic(topic: TopicDefinition) -> Definition {
    let storage = match topic.settings.storage {
        StorageMode::MEMORY => "memory",
        StorageMode::COMPACTED => "compacted",
        _ => "file",
    };
    let others = [
        ("partitions", topic.partitions.to_string()),
        ("replicas", topic.replicas.to_string()),
        ("storage", storage.to_owned()),
        ("flush", flush_text(topic.settings.flush_interval_us)),
    ];
    let mut settings = changeable(&topic.settings);
    settings.extend(others.map(|(name, value)| (name.to_owned(), value)));
    Definition {
        kind: DefinitionKind::Topic,
        name: topic.name,
        settings,
    }
}

/// `None` if there is no such group. `topics` are those from the list of groups.
pub(crate) async fn group(
    admin: &Admin,
    name: &str,
    topics: &[String],
) -> Result<Option<Definition>, Failure> {
    let stored = match admin.group_settings(name).await {
        Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => return Ok(None),
        stored => stored?,
    };

    // A broker leaves out some settings that have their default.
    let mut all = GroupSettings::default();
    for (setting, value) in &stored {
        all.set(setting, value).map_err(|error| {
            Failure::local(format!(
                "cannot read the settings of the group {name}: {error}"
            ))
            .with_help("use the version of quorate that the brokers run")
        })?;
    }

    let settings = GroupSettings::NAMES.map(|name| (name.to_owned(), group_value(&all, name)));
    let mut settings = settings.into();
    group_topics::add(&mut settings, topics.iter().map(String::as_str));
    Ok(Some(Definition {
        kind: DefinitionKind::Group,
        name: name.to_owned(),
        settings,
    }))
}
