//! Tombstones: writers set and delete keys of the compacted topic, and readers that replay it from
//! the start must find what was acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::{Client, End, Message, Outcome, Record, Start};

use crate::counters::COUNTERS;
use crate::random::Random;
use crate::trace;
use crate::workload::{PAUSE, Plan, Shared};

/// The prefix of these keys. The others are counters, whose long values make the brokers compact.
const PREFIX: &str = "key of ";
/// A writer changes this many keys at a time, and begins a new one after every [`CHANGES`] changes.
/// So the messages of a key are spread over several passes, and its last one stays for many more.
const KEYS: u64 = 24;
const CHANGES: u64 = 4;

/// The number in a message; `None` for a tombstone.
type Value = Option<u64>;
/// The changes of each key.
pub(crate) type KeyChanges = BTreeMap<String, Changes>;

/// The changes of a key, which has one writer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// In order, without those that were refused.
    values: Vec<Value>,
    /// Whether the last one has no receipt. Then no other one follows, which it could overtake.
    open: bool,
}

/// How a topic is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    Table,
    /// It gets tombstones too.
    Subscription,
}

/// Whether tombstones are retained so briefly that passes remove them.
pub(crate) const fn drops_tombstones(plan: &Plan) -> bool {
    plan.seed % 2 == 1
}

/// `topic.retention_time_ms`: how long tombstones are retained.
pub(crate) const fn kept_ms(plan: &Plan) -> &'static str {
    if drops_tombstones(plan) {
        "5000"
    } else {
        "864000000"
    }
}

/// Sets and deletes keys until the workload stops.
pub(crate) async fn write(client: Client, name: String, shared: Shared) {
    let mut random = Random::new(shared.plan.seed, &name);
    for number in 0.. {
        let pace = random.within(50..300);
        shared.pause(Duration::from_millis(pace)).await;
        if shared.stopped() {
            return;
        }
        let key = number / CHANGES + random.within(0..KEYS);
        let key = format!("{PREFIX}{name} {key}");
        let value = random.chance(6_000).then_some(number);
        {
            let mut keys = shared.keys.lock();
            let changes = keys.entry(key.clone()).or_default();
            if std::mem::replace(&mut changes.open, true) {
                continue;
            }
            changes.values.push(value);
        }
        let message = value.map_or_else(Message::empty, |value| Message::new(value.to_string()));
        let publish = client.publish(COUNTERS, message.key(key.clone()));
        let answer = publish.timeout(shared.plan.delivery_timeout).await;
        let outcome = answer.map_or_else(|error| error.outcome(), |_| Outcome::Applied);
        let mut keys = shared.keys.lock();
        let changes = keys.entry(key).or_default();
        changes.open = outcome == Outcome::Unknown;
        if outcome == Outcome::NotApplied {
            changes.values.pop();
        }
    }
}

/// Replays the topic now and then, until the workload stops.
pub(crate) async fn replay(client: Client, name: String, shared: Shared) {
    let mut random = Random::new(shared.plan.seed, &name);
    loop {
        let wait = random.within(2_000..12_000);
        shared.pause(Duration::from_millis(wait)).await;
        if shared.stopped() {
            return;
        }
        let reader = random.pick(&[Reader::Table, Reader::Subscription]);
        compare(&client, reader, &shared, true).await;
    }
}

/// Replays the topic in both ways once nothing is published any more.
pub(crate) async fn check(client: Client, shared: Shared) {
    for reader in [Reader::Table, Reader::Subscription] {
        while !compare(&client, reader, &shared, false).await {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// C14: reads the topic, and compares each key with its changes. Returns whether the topic could be
/// read.
async fn compare(client: &Client, reader: Reader, shared: &Shared, under_faults: bool) -> bool {
    let before = shared.keys.lock().clone();
    let found = match read(client, reader).await {
        Ok(found) => found,
        Err(error) => {
            trace::log("replay", &format!("{reader:?} fails: {error}"));
            return false;
        }
    };
    let drops = drops_tombstones(&shared.plan);
    let after = shared.keys.lock().clone();
    let wrong = after.iter().find(|(key, changes)| {
        let found = found.get(*key);
        let values = &changes.values[..];
        // A change after the end of the replay lets a pass remove the messages that it would have
        // found.
        let changing = before.get(*key) != Some(changes) || (changes.open && under_faults);
        // A reader that takes longer than tombstones are retained may miss one.
        let missed = drops && under_faults && values.last() == Some(&None);
        let newest = if changing || missed {
            values.len() + 1
        } else {
            1 + usize::from(changes.open)
        };
        let allowed = &values[values.len().saturating_sub(newest)..];
        let shows_tombstones = reader == Reader::Subscription && !drops;
        let may_lack = newest > values.len() || (!shows_tombstones && allowed.contains(&None));
        !found.map_or(may_lack, |value| allowed.contains(value))
    });
    shared.violated_if(wrong.map(|(key, changes)| {
        let found = found.get(key);
        format!("C14 a {reader:?} finds {found:?} for the {key}, after {changes:?}")
    }));
    true
}

/// The newest value of each key.
async fn read(client: &Client, reader: Reader) -> quorate::Result<BTreeMap<String, Value>> {
    if reader == Reader::Table {
        let records = client.table(COUNTERS).await?.records();
        return Ok(records.iter().filter_map(change_of).collect());
    }
    let subscribe = client.subscribe(COUNTERS).from(Start::Earliest);
    let mut subscription = subscribe.until(End::Tail).await?;
    let mut found = BTreeMap::new();
    while let Some(record) = subscription.next().await {
        found.extend(change_of(&record?));
    }
    Ok(found)
}

fn change_of(record: &Record) -> Option<(String, Value)> {
    let key = std::str::from_utf8(record.key.as_ref()?).unwrap();
    let value = || record.text().unwrap().parse().unwrap();
    key.starts_with(PREFIX)
        .then(|| (key.to_owned(), record.value.is_some().then(value)))
}
