//! Counters in a compacted topic, which several programs increment while faults are injected: no
//! update may be lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, Message, Outcome};

use crate::random::Random;
use crate::trace;
use crate::workload::{PAUSE, Shared};

pub(crate) const COUNTERS: &str = "counters";
const KEYS: u64 = 3;
/// Segments are closed, and compacted, after about a hundred changes.
const PADDING: usize = 10_000;

/// What the programs know about each counter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    changes: Arc<Mutex<BTreeMap<u64, Changes>>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Changes {
    /// Changes that were sent.
    begun: u64,
    /// Changes that the cluster has refused.
    refused: u64,
    /// Changes with a receipt.
    acked: u64,
}

impl Counters {
    fn note(&self, key: u64, change: impl FnOnce(&mut Changes)) {
        change(self.changes.lock().entry(key).or_default());
    }

    fn of(&self, key: u64) -> Changes {
        self.changes.lock().get(&key).copied().unwrap_or_default()
    }
}

/// Increments counters until the workload stops.
pub(crate) async fn raise(client: Client, name: String, shared: Shared) {
    let mut random = Random::new(shared.plan.seed, &name);
    while !shared.stopped() {
        let pace = random.within(20..200);
        shared.pause(Duration::from_millis(pace)).await;
        let key = random.within(0..KEYS);
        let Some((value, offset)) = read(&client, key, &shared).await else {
            shared.pause(PAUSE).await;
            continue;
        };
        let text = format!("{:0width$}", value + 1, width = PADDING);
        let message = Message::new(text).key(key.to_string());
        shared.counters.note(key, |changes| changes.begun += 1);
        let publish = client.publish(COUNTERS, message.expect_newest(offset));
        match publish.timeout(shared.plan.delivery_timeout).await {
            Ok(_) => shared.counters.note(key, |changes| changes.acked += 1),
            Err(error) => {
                trace::log(&name, &format!("{key} {:?}: {error}", error.outcome()));
                let refused = u64::from(error.outcome() == Outcome::NotApplied);
                shared
                    .counters
                    .note(key, |changes| changes.refused += refused);
            }
        }
    }
}

/// The value of a counter, and where it is stored.
async fn read(client: &Client, key: u64, shared: &Shared) -> Option<(u64, Option<u64>)> {
    let before = shared.counters.of(key);
    let found = match client.get(COUNTERS, key.to_string()).await {
        Ok(found) => found,
        Err(error) => {
            trace::log("counter", &format!("{key} cannot be read: {error}"));
            return None;
        }
    };
    let value = found
        .as_ref()
        .map(|record| record.text().unwrap().parse().unwrap());
    let value: u64 = value.unwrap_or(0);
    let after = shared.counters.of(key);
    if value < before.acked || value > after.begun - before.refused {
        shared.violated(format!(
            "K1 counter {key} is {value}, after {before:?} and {after:?}"
        ));
    }
    Some((value, found.map(|record| record.offset.get())))
}

/// Checks all counters once nothing is published any more.
pub(crate) async fn check(client: Client, shared: Shared) {
    for key in 0..KEYS {
        while read(&client, key, &shared).await.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}
