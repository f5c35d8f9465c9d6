//! Tells the user why a command waits: for a quota, or for records that cannot be read.

use std::collections::BTreeSet;

use quorate::{Client, ErrorKind, Event};

use crate::failure::Failure;
use crate::output::Output;

/// Runs `work`, and meanwhile prints one note for each quota that delays the client, and one
/// warning for each partition whose records are unreadable.
pub(crate) async fn noting_delays<T>(
    client: &Client,
    output: &Output,
    work: impl Future<Output = T>,
) -> T {
    let mut events = client.events();
    let noting = async {
        let mut noted = BTreeSet::new();
        let mut unreadable = BTreeSet::new();
        while let Some(event) = events.next().await {
            if let Event::Unavailable {
                topic,
                partition,
                error,
            } = &event
                && error.kind() == ErrorKind::DataUnavailable
                && unreadable.insert((topic.clone(), *partition))
            {
                output.warning(&Failure::from(error.clone()));
            }
            if let Event::QuotaReached {
                quota,
                limit,
                bytes_per_second,
                ..
            } = event
                && noted.insert((quota.clone(), limit))
            {
                let limit = limit.name();
                let rate = rate_text(bytes_per_second);
                output.note(format_args!(
                    "waiting for quota `{quota}`: {limit} {rate} per broker; see `quorate quota list`"
                ));
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        done = work => done,
        never = noting => never,
    }
}

/// Bytes per second with a binary unit, such as `20MiB/s` or `19.7MiB/s`.
pub(crate) fn rate_text(bytes: u64) -> String {
    format!("{}/s", size_text(bytes))
}

/// Bytes with a binary unit, such as `20MiB` or `19.7MiB`.
pub(crate) fn size_text(bytes: u64) -> String {
    let units = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let fitting = units.into_iter().find(|(_, size)| bytes >= *size);
    match fitting.unwrap_or(("B", 1)) {
        (unit, size) if bytes.is_multiple_of(size) => format!("{}{unit}", bytes / size),
        (unit, size) => format!("{:.1}{unit}", bytes as f64 / size as f64),
    }
}
