//! Events of a client.

use quorate::{Error, Event, InheritedSetting};
use serde::Serialize;

use crate::outcome::outcome_name;
use crate::time::timestamp;

/// An event, in the form of the C library: its name as `event`, and fields that depend on it.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct EventView(Body);

#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Body {
    Connected {
        address: String,
        broker: u16,
    },
    Disconnected {
        address: String,
        error: ErrorBody,
    },
    Reconnecting {
        attempt: u32,
        error: ErrorBody,
    },
    LeaderChanged {
        topic: String,
        partition: u32,
        broker: u16,
        term: u64,
    },
    TopicCreated {
        topic: String,
        partitions: usize,
        similar: Vec<String>,
    },
    Throttled {
        topic: String,
        partition: u32,
        error: ErrorBody,
    },
    QuotaReached {
        quota: String,
        limit: &'static str,
        bytes_per_second: u64,
    },
    DeliveryFailed {
        topic: String,
        partition: u32,
        messages: u64,
        error: ErrorBody,
    },
    Unavailable {
        topic: String,
        partition: u32,
        error: ErrorBody,
    },
    Lagging {
        topic: String,
        partition: u32,
        lag: u64,
    },
    SettingsInherited {
        group: String,
        settings: Vec<InheritedView>,
    },
    DeadLetterFailed {
        group: String,
        topic: String,
        error: ErrorBody,
    },
    CertificateExpiring {
        address: String,
    },
    CertificateRenewed {
        file: String,
        not_after: String,
    },
    Draining {
        address: String,
    },
    Closed,
    /// An event that this version of the crate does not know.
    Other,
}

/// A setting that a member inherits from its consumer group.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InheritedView {
    name: String,
    value: String,
    /// Why the setting has no effect for this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    ignored_because: Option<String>,
}

impl From<&InheritedSetting> for InheritedView {
    fn from(setting: &InheritedSetting) -> Self {
        Self {
            name: setting.name.clone(),
            value: setting.value.clone(),
            ignored_because: setting.ignored_because.clone(),
        }
    }
}

/// An error. Its fields are named like those that the `quorate` command prints.
#[derive(Debug, Serialize)]
pub(crate) struct ErrorBody {
    code: String,
    kind: &'static str,
    message: String,
    help: Option<String>,
    retryable: bool,
    outcome: &'static str,
}

impl From<&Error> for ErrorBody {
    fn from(error: &Error) -> Self {
        Self {
            code: error.code().to_string(),
            kind: error.code().name(),
            message: error.to_string(),
            help: error.help().map(str::to_owned),
            retryable: error.is_retryable(),
            outcome: outcome_name(error.outcome()),
        }
    }
}

impl From<&Event> for EventView {
    fn from(event: &Event) -> Self {
        Self(of_partition(event).unwrap_or_else(|| of_client(event)))
    }
}

/// An event that concerns one partition.
fn of_partition(event: &Event) -> Option<Body> {
    Some(match event {
        Event::LeaderChanged {
            topic,
            partition,
            broker,
            term,
        } => Body::LeaderChanged {
            topic: topic.to_string(),
            partition: partition.get(),
            broker: broker.get(),
            term: term.get(),
        },
        Event::Throttled {
            topic,
            partition,
            error,
        } => Body::Throttled {
            topic: topic.to_string(),
            partition: partition.get(),
            error: error.into(),
        },
        Event::DeliveryFailed {
            topic,
            partition,
            messages,
            error,
        } => Body::DeliveryFailed {
            topic: topic.to_string(),
            partition: partition.get(),
            messages: *messages,
            error: error.into(),
        },
        Event::Unavailable {
            topic,
            partition,
            error,
        } => Body::Unavailable {
            topic: topic.to_string(),
            partition: partition.get(),
            error: error.into(),
        },
        Event::Lagging {
            topic,
            partition,
            lag,
        } => Body::Lagging {
            topic: topic.to_string(),
            partition: partition.get(),
            lag: *lag,
        },
        _ => return None,
    })
}

fn of_client(event: &Event) -> Body {
    match event {
        Event::Connected { address, broker } => Body::Connected {
            address: address.to_string(),
            broker: broker.get(),
        },
        Event::Disconnected { address, error } => Body::Disconnected {
            address: address.to_string(),
            error: error.into(),
        },
        Event::Reconnecting { attempt, error } => Body::Reconnecting {
            attempt: *attempt,
            error: error.into(),
        },
        Event::TopicCreated {
            topic,
            partitions,
            similar,
        } => Body::TopicCreated {
            topic: topic.to_string(),
            partitions: *partitions,
            similar: similar.to_vec(),
        },
        Event::SettingsInherited { group, settings } => Body::SettingsInherited {
            group: group.to_string(),
            settings: settings.iter().map(InheritedView::from).collect(),
        },
        Event::DeadLetterFailed {
            group,
            topic,
            error,
            ..
        } => Body::DeadLetterFailed {
            group: group.to_string(),
            topic: topic.to_string(),
            error: error.into(),
        },
        Event::CertificateExpiring { address } => Body::CertificateExpiring {
            address: address.to_string(),
        },
        Event::CertificateRenewed { file, not_after } => Body::CertificateRenewed {
            file: file.display().to_string(),
            not_after: timestamp(*not_after),
        },
        Event::Draining { address } => Body::Draining {
            address: address.to_string(),
        },
        Event::QuotaReached {
            quota,
            limit,
            bytes_per_second,
            ..
        } => Body::QuotaReached {
            quota: quota.to_string(),
            limit: limit.name(),
            bytes_per_second: *bytes_per_second,
        },
        Event::Closed => Body::Closed,
        _ => Body::Other,
    }
}
