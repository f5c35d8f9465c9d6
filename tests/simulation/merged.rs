//! Subscribers that merge the records of two topics in timestamp order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, End, Gap, GapReason, HybridTime, Record, Start};

use crate::counters::COUNTERS;
use crate::tombstones::drops_tombstones;
use crate::trace;
use crate::workload::{PAUSE, Plan, Shared, TOPIC, advance};

const WITHIN: Duration = Duration::from_millis(50);
/// How many records of each partition the closed range has.
const RANGE: u64 = 2_000;
/// After this time, all brokers report a new leader.
const REPORTED: Duration = Duration::from_secs(3);

/// The topic, the partition and the offset of a record.
type RecordName = (Arc<str>, u32, u64);

fn name_of(record: &Record) -> RecordName {
    let topic = Arc::clone(&record.topic);
    (topic, record.partition.get(), record.offset.get())
}

/// What was received.
#[derive(Debug, Default)]
struct Received {
    /// The latest time of all records.
    latest: Option<HybridTime>,
    /// The time, partition and offset of the last record of each topic that was not late.
    last: BTreeMap<Arc<str>, (HybridTime, u32, u64)>,
    /// The next offset of each partition.
    next: BTreeMap<(Arc<str>, u32), u64>,
}

impl Received {
    /// For a subscription from the first record.
    fn from_start(plan: &Plan) -> Self {
        let whole = (0..plan.partitions).filter(|_| plan.retention_bytes.is_none());
        Self {
            next: whole.map(|at| ((Arc::from(TOPIC), at), 0)).collect(),
            ..Self::default()
        }
    }

    /// C12: adds a record, and returns the promise that it breaks.
    fn add(&mut self, record: &Record) -> Option<String> {
        let (topic, partition, offset) = name_of(record);
        let next = self
            .next
            .insert((Arc::clone(&topic), partition), offset + 1);
        let latest = self.latest;
        self.latest = latest.max(Some(record.hlc));
        let place = (record.hlc, partition, offset);
        let last = if record.late {
            None
        } else {
            self.last.insert(Arc::clone(&topic), place)
        };
        let problem = if next > Some(offset) {
            "was received before"
        } else if &*topic == TOPIC && next.is_some_and(|next| next < offset) {
            "follows missing records without a gap"
        } else if record.late && latest < Some(record.hlc) {
            "is later than all others, and marked as late"
        } else if !record.late && (latest > Some(record.hlc) || last >= Some(place)) {
            "is earlier than another one, and not marked as late"
        } else {
            return None;
        };
        Some(format!("C12 {topic}/{partition}@{offset} {problem}"))
    }

    /// C5 and C14: adds a gap, and returns the promise that it breaks.
    fn add_gap(&mut self, gap: &Gap, plan: &Plan) -> Option<String> {
        let partition = (Arc::clone(&gap.topic), gap.partition.get());
        let next = self.next.insert(partition, gap.to.get());
        let from = gap.from.get();
        let (removes, follows) = if &*gap.topic == TOPIC {
            let follows = next.is_none_or(|next| next == from);
            (plan.retention_bytes.is_some(), follows)
        } else {
            // Tombstones expire ahead of a client that is cut off for longer than they stay.
            // Compaction alone skips offsets without a gap.
            let expires = drops_tombstones(plan) && gap.reason == GapReason::Retention;
            (expires, next <= Some(from))
        };
        (!removes || !follows).then(|| format!("C5 in order, at offset {next:?}: {gap}"))
    }
}

/// Follows both topics from their first records, until the process ends.
pub(crate) async fn follow(client: Client, shared: Shared) {
    shared.merged.lock().clear();
    let topics = [TOPIC, COUNTERS];
    let mut subscription = loop {
        let subscribe = client.subscribe_topics(topics).from(Start::Earliest);
        let subscribe = subscribe.set("subscribe.on_truncated", "earliest");
        match subscribe.ordered_within(WITHIN).await {
            Ok(subscription) => break subscription,
            Err(error) => trace::log("merged", &format!("does not open: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    };
    let mut received = Received::from_start(&shared.plan);
    while let Some(record) = subscription.next().await {
        let broken = match record {
            Ok(record) => {
                if &*record.topic == TOPIC {
                    let end = record.offset.get() + 1;
                    advance(&shared.merged, record.partition.get(), end);
                }
                received.add(&record)
            }
            Err(error) => {
                let Some(gap) = error.gap() else {
                    return shared.violated(format!("C12 the ordered subscription fails: {error}"));
                };
                trace::log("merged", &error.to_string());
                received.add_gap(gap, &shared.plan)
            }
        };
        // A topic that is flushed later may lose records, and give their offsets to others.
        shared.violated_if(broken.filter(|_| shared.plan.flushed));
    }
    shared.violated("C12 the ordered subscription ended".to_owned());
}

/// C12: reads the last records of both topics once nothing is published any more, and returns their
/// order. None is late, unless a leader changes meanwhile: then they are read again.
pub(crate) async fn read_history(client: Client, shared: Shared) -> Vec<RecordName> {
    loop {
        match read_range(&client, &shared).await {
            Ok(Some(order)) => return order,
            Ok(None) => trace::log("merged", "a leader has changed while the range was read"),
            Err(error) => trace::log("merged", &format!("the range cannot be read: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn read_range(client: &Client, shared: &Shared) -> quorate::Result<Option<Vec<RecordName>>> {
    let before = terms(client).await?;
    let subscribe = client
        .subscribe_topics([TOPIC, COUNTERS])
        .from(Start::Last(RANGE))
        .until(End::Tail);
    let mut subscription = subscribe.ordered_within(WITHIN).await?;
    let mut received = Received::default();
    let mut order = Vec::new();
    let mut late = None;
    while let Some(record) = subscription.next().await {
        let record = record?;
        shared.violated_if(received.add(&record));
        late = late.or_else(|| record.late.then(|| name_of(&record)));
        order.push(name_of(&record));
    }
    for (partition, end) in shared.acked.lock().iter() {
        let next = received.next.get(&(Arc::from(TOPIC), *partition));
        if next < Some(end) && shared.plan.flushed {
            let what = format!("C12 a range ends at {next:?} in partition {partition}, not {end}");
            shared.violated(what);
        }
    }
    if let Some((topic, partition, offset)) = late {
        tokio::time::sleep(REPORTED).await;
        if terms(client).await? != before {
            return Ok(None);
        }
        shared.violated(format!(
            "C12 {topic}/{partition}@{offset} is late in a closed range"
        ));
    }
    Ok(Some(order))
}

/// The term of each partition.
async fn terms(client: &Client) -> quorate::Result<BTreeSet<(String, u32, u64)>> {
    let partitions = client.admin().cluster_partitions().await?.into_iter();
    let terms = partitions.map(|at| (at.topic, at.partition.get(), at.term.get()));
    Ok(terms.collect())
}

/// C12: the first difference in the order of two readers. Compaction may have removed records
/// between their reads.
pub(crate) fn difference(one: &[RecordName], other: &[RecordName]) -> Option<String> {
    let (of_one, of_other): (BTreeSet<_>, BTreeSet<_>) =
        (one.iter().collect(), other.iter().collect());
    let one = one.iter().filter(|name| of_other.contains(name));
    let other = other.iter().filter(|name| of_one.contains(name));
    let (one, other) = one.zip(other).find(|(one, other)| one != other)?;
    Some(format!(
        "C12 a client gets {one:?} where another one gets {other:?}"
    ))
}
