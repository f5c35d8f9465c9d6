//! P19: an atomic batch is stored once and at consecutive offsets, or not at all.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate::{
    Client, End, ErrorCode, Message, MessageId, Offset, Outcome, Producer, Receipt, Start,
};
use tokio_util::sync::CancellationToken;

use crate::large_topic::run;
use crate::random::Random;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::world::World;

const TOPIC: &str = "atomic";
/// Two writers share each producer. The first timeout ends within a fault, and the second does not.
const DELIVERY_TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// An ordinary batch is full after seven messages, so it often ends inside an atomic one.
const BATCH_BYTES: usize = 4 << 10;
const VALUE_BYTES: usize = 500;
/// The time before and after each fault.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time in which the writers must end after the faults.
const ENDING: Duration = Duration::from_secs(120);

/// Racing atomic batches, with and without ids and `expect_end`, are stored whole or not at all
/// while brokers fail.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "atomic-batches",
    times: 1,
    steps: &[
        Step::AtomicBatches(&[
            Step::PowerCut(1),
            Step::Start(1),
            Step::Isolate(2),
            Step::Heal,
            Step::Kill(3),
            Step::Start(3),
            Step::PowerCutAll,
            Step::Reorder,
            Step::Stall(1, 2),
        ]),
        Step::Served,
    ],
    prepare: |plan| plan.pace = 100,
}];

/// One call of `publish_atomic`.
#[derive(Clone, Debug)]
struct Attempt {
    values: Vec<String>,
    has_ids: bool,
    expected_end: Option<u64>,
    result: quorate::Result<Vec<Receipt>>,
}

/// What a writer sends after a batch with ids that has its receipts.
#[derive(Debug)]
struct Repetitions {
    same: Attempt,
    /// With one new message.
    extended: Attempt,
}

type Written = (Attempt, Option<Repetitions>);
/// The offset of each value.
type Offsets = BTreeMap<String, u64>;

/// Lets writers race for one partition during these faults, and compares their results with it.
pub(crate) fn check(
    world: &mut World,
    client: &Client,
    seed: u64,
    faults: &[Step],
) -> Result<(), String> {
    let producers = run(world, "P19 no producer opens", open(client.clone()))?;
    let stop = CancellationToken::new();
    let mut writers = Vec::new();
    for (number, producer) in producers.iter().chain(&producers).enumerate() {
        writers.push(write(
            client.clone(),
            producer.clone(),
            number,
            seed,
            stop.clone(),
        ));
    }
    let writing = world.clients[PROBING].host.spawn(join_all(writers));
    for fault in faults {
        world.run_for(INTERVAL);
        fault.apply(world);
    }
    world.run_for(INTERVAL);
    stop.cancel();
    let written = world.wait(ENDING, &writing).ok_or("P19 a writer hangs")?;
    let written: Vec<_> = written.into_iter().flatten().collect();
    let log = run(world, "P19 the topic cannot be read", read(client.clone()))?;
    let offsets: Offsets = log.iter().cloned().collect();
    if offsets.len() < log.len() {
        return Err("P19 a message is stored twice".to_owned());
    }
    for (first, again) in &written {
        let problem = first.problem(&offsets);
        if let Some(problem) = problem.or_else(|| again.as_ref()?.problem(&offsets)) {
            return Err(format!("P19 {problem}: {first:?}, then {again:?}"));
        }
    }
    check_coverage(&written)
}

async fn open(client: Client) -> quorate::Result<Vec<Producer>> {
    let topic = client.admin().create_topic(TOPIC).partitions(1).replicas(3);
    topic.if_not_exists().await?;
    let opening = DELIVERY_TIMEOUTS.map(|timeout| {
        let producer = client.producer(TOPIC).delivery_timeout(timeout);
        producer.batch_bytes_max(BATCH_BYTES).into_future()
    });
    try_join_all(opening).await
}

async fn write(
    client: Client,
    producer: Producer,
    writer: usize,
    seed: u64,
    stop: CancellationToken,
) -> Vec<Written> {
    let mut random = Random::new(seed, &format!("atomic {writer}"));
    let mut written = Vec::new();
    while !stop.is_cancelled() {
        tokio::time::sleep(Duration::from_millis(random.within(1..150))).await;
        let name = format!("{writer}-{}", written.len());
        let mut values = Vec::new();
        for index in 0..random.within(2..6) {
            values.push(format!("{name}-{index}"));
        }
        let has_ids = random.chance(5_000);
        let mut expected_end = None;
        if random.chance(5_000) {
            // If the read fails, the condition does too.
            let page = client.read(TOPIC).last(1).await.ok();
            let last = page.and_then(|mut page| page.records.pop());
            expected_end = Some(last.map_or(0, |record| record.offset.get() + 1));
        } else {
            for index in 0..random.within(0..6) {
                let single = message(&format!("{name}-single-{index}"), has_ids);
                producer.try_send(single).unwrap().detach();
            }
        }
        let first = publish(&producer, values.clone(), has_ids, expected_end).await;
        let mut again = None;
        if has_ids && first.result.is_ok() {
            let same = publish(&producer, values.clone(), true, expected_end).await;
            values.push(format!("{name}-new"));
            let extended = publish(&producer, values, true, None).await;
            again = Some(Repetitions { same, extended });
        }
        written.push((first, again));
    }
    written
}

fn message(value: &str, has_id: bool) -> Message {
    let message = Message::new(format!("{value:VALUE_BYTES$}"));
    if has_id {
        message.id(MessageId::hash(value))
    } else {
        message
    }
}

async fn publish(
    producer: &Producer,
    values: Vec<String>,
    has_ids: bool,
    expected_end: Option<u64>,
) -> Attempt {
    let mut messages: Vec<_> = values.iter().map(|value| message(value, has_ids)).collect();
    if let Some(end) = expected_end {
        messages[0] = message(&values[0], has_ids).expect_end(end);
    }
    let result = producer.publish_atomic(messages).await;
    Attempt {
        values,
        has_ids,
        expected_end,
        result,
    }
}

async fn read(client: Client) -> quorate::Result<Vec<(String, u64)>> {
    let subscribe = client.subscribe(TOPIC).from(Start::Earliest);
    let mut subscription = subscribe.until(End::Tail).await?;
    let mut log = Vec::new();
    while let Some(record) = subscription.next().await {
        let record = record?;
        log.push((
            record.text().unwrap().trim_end().to_owned(),
            record.offset.get(),
        ));
    }
    Ok(log)
}

impl Attempt {
    fn has_failed_with(&self, code: ErrorCode) -> bool {
        self.result
            .as_ref()
            .is_err_and(|error| error.code() == code)
    }

    fn problem(&self, offsets: &Offsets) -> Option<&'static str> {
        let found = self.values.iter().filter_map(|value| offsets.get(value));
        let found: Vec<u64> = found.copied().collect();
        let Some(&first) = found.first() else {
            return self
                .result
                .is_ok()
                .then_some("a batch with receipts is lost");
        };
        if found.len() < self.values.len() {
            return Some("a batch is stored in part");
        }
        if found.windows(2).any(|pair| pair[1] != pair[0] + 1) {
            return Some("a batch is not consecutive");
        }
        if self.expected_end.is_some_and(|end| end != first) {
            return Some("a batch is not at its expected offset");
        }
        match &self.result {
            Ok(receipts) => {
                let mut pairs = receipts.iter().zip(&found);
                // P5: the receipt of a batch that was sent again may have no offset.
                let agree = pairs.all(|(receipt, at)| {
                    receipt.offset == Some(Offset::new(*at))
                        || (receipt.duplicate && receipt.offset.is_none())
                });
                (!agree || receipts.len() != found.len()).then_some("a receipt is wrong")
            }
            Err(error) => {
                (error.outcome() == Outcome::NotApplied).then_some("a refused batch is stored")
            }
        }
    }
}

impl Repetitions {
    fn problem(&self, offsets: &Offsets) -> Option<&'static str> {
        let Self { same, extended } = self;
        if extended.result.is_ok() || offsets.contains_key(extended.values.last().unwrap()) {
            return Some("a batch with some known ids does not fail");
        }
        let is_refused = same.has_failed_with(ErrorCode::PARTIAL_DUPLICATE)
            || same.has_failed_with(ErrorCode::PRECONDITION_FAILED);
        match &same.result {
            Ok(receipts) if receipts.iter().all(|one| one.duplicate) => same.problem(offsets),
            Err(_) if !is_refused => None,
            _ => Some("a batch with known ids is no duplicate"),
        }
    }
}

/// A history without one of these results says nothing about it.
fn check_coverage(written: &[Written]) -> Result<(), String> {
    let firsts = || written.iter().map(|(first, _)| first);
    let repeated = || written.iter().filter_map(|(_, again)| again.as_ref());
    let stored = |kind: (bool, bool)| {
        firsts().any(|one| one.result.is_ok() && (one.has_ids, one.expected_end.is_some()) == kind)
    };
    let (conflict, partial) = (ErrorCode::PRECONDITION_FAILED, ErrorCode::PARTIAL_DUPLICATE);
    let cases = [
        ("plain batch", stored((false, false))),
        ("batch with ids", stored((true, false))),
        ("conditional batch", stored((false, true))),
        ("conditional batch with ids", stored((true, true))),
        (
            "lost race",
            firsts().any(|one| one.has_failed_with(conflict)),
        ),
        ("duplicate", repeated().any(|one| one.same.result.is_ok())),
        (
            "partial duplicate",
            repeated().any(|one| one.extended.has_failed_with(partial)),
        ),
    ];
    let missing = cases.into_iter().find(|(_, has_occurred)| !has_occurred);
    missing.map_or(Ok(()), |(case, _)| {
        Err(format!("P19 the history has no {case}"))
    })
}
