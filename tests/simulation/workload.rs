//! The simulated applications: they publish, subscribe and read while faults are injected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{
    AckLevel, Client, Delivery, Message, MessageId, OnTruncated, Outcome, Producer, Receipt, Start,
};
use quorate_tests::{Attempt, Content, History, NAME_HEADER, noise, text};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::counters::Counters;
use crate::handled::Handled;
use crate::operator::Task;
use crate::random::Random;
use crate::spools::SpoolRecord;
use crate::tombstones::KeyChanges;
use crate::topic_copies::Restored;
use crate::{clock, trace};

pub(crate) const TOPIC: &str = "orders";
/// The pause before a client retries a failed operation.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);
/// The time limit that a closing client gets for its open requests.
const CLOSING: Duration = Duration::from_secs(1);
/// How much longer closing may take because of the connections.
const DISCONNECTING: Duration = Duration::from_millis(1_500);
/// How often a message with an unknown outcome is resent.
const RESENDS_MAX: u32 = 20;
/// The producer numbers that each process reserves.
const PRODUCERS_MAX: u32 = 10;
/// How many keys the messages of a producer have.
const KEYS: u64 = 8;
/// After one in this many messages, a producer resends an old one.
const REPEATED: u64 = 50;

/// The workload of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// The number of initial brokers.
    pub(crate) brokers: u16,
    /// The number of spare machines, for brokers that are added later.
    pub(crate) spares: u16,
    /// The number of zones; 0: brokers and clients have none.
    pub(crate) zones: usize,
    pub(crate) partitions: u32,
    pub(crate) producers: u32,
    /// The maximum number of messages of a producer without a receipt.
    pub(crate) window: usize,
    /// Mean time between two messages of a producer, in milliseconds.
    pub(crate) pace: u64,
    /// The tasks of the operator.
    pub(crate) tasks: &'static [Task],
    /// Whether records are flushed before they are acknowledged.
    pub(crate) flushed: bool,
    /// The acknowledgement level of one of the producers, if it is weaker than that of the others.
    pub(crate) weak_ack: Option<AckLevel>,
    /// Replicas of each partition. With a single one, no other replica can hide a loss.
    pub(crate) replicas: u32,
    /// The retention limit of each partition, if there is one.
    pub(crate) retention_bytes: Option<u64>,
    /// The delivery timeout of the producers, after which the outcome is unknown.
    pub(crate) delivery_timeout: Duration,
    /// Whether the balancer acts within seconds. Otherwise it has its default settings.
    pub(crate) balancing: bool,
    /// Whether the brokers have so little memory that work waits for it.
    pub(crate) little_memory: bool,
}

impl Plan {
    pub(crate) fn draw(seed: u64, brokers: u16) -> Self {
        let mut random = Random::new(seed, "plan");
        let plan = Self {
            seed,
            brokers,
            spares: 0,
            zones: crate::zones::draw(seed),
            partitions: random.pick(&[1, 1, 2, 3]),
            producers: random.pick(&[2, 3, 4]),
            window: random.pick(&[1, 8, 64]),
            pace: random.pick(&[10, 30, 100]),
            tasks: random.pick(&[&[], &Task::ALL]),
            flushed: true,
            weak_ack: None,
            balancing: false,
            little_memory: false,
            replicas: random.pick(&[brokers.into(), 3, 3, 1]),
            retention_bytes: random.pick(&[None, None, Some(2 << 20)]),
            delivery_timeout: Duration::from_secs(random.pick(&[1, 3, 30])),
        };
        Self {
            spares: u16::from(!plan.tasks.is_empty() && random.chance(5_000)),
            flushed: random.chance(8_500),
            weak_ack: random
                .chance(3_000)
                .then(|| random.pick(&[AckLevel::Leader, AckLevel::None])),
            ..plan
        }
    }
}

/// The state that all parts of a workload share.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    pub(crate) plan: Plan,
    pub(crate) history: Arc<History>,
    /// Violated guarantees that an application has noticed.
    pub(crate) violations: Arc<Mutex<Vec<String>>>,
    pub(crate) stop: watch::Receiver<bool>,
    /// Whether all faults have ended.
    pub(crate) healed: Arc<Mutex<bool>>,
    /// The offset after the last record with a receipt, by partition.
    pub(crate) acked: Arc<Mutex<BTreeMap<u32, u64>>>,
    /// The offset after the last record that the subscriber has received, by partition.
    pub(crate) followed: Arc<Mutex<BTreeMap<u32, u64>>>,
    /// The same of the subscriber that gets the records of several topics in order.
    pub(crate) merged: Arc<Mutex<BTreeMap<u32, u64>>>,
    /// What the members of the consumer group have done.
    pub(crate) handled: Arc<Mutex<Handled>>,
    pub(crate) counters: Counters,
    /// The keys of the compacted topic that are set and deleted.
    pub(crate) keys: Arc<Mutex<KeyChanges>>,
    /// The spool of the producing machine.
    pub(crate) spool: Arc<Mutex<SpoolRecord>>,
    pub(crate) restored: Arc<Mutex<Restored>>,
    /// The number of messages that each producer has started to send.
    sent: Arc<Mutex<BTreeMap<u32, u64>>>,
}

impl Shared {
    /// `faultless`: no fault will be injected.
    pub(crate) fn new(plan: Plan, stop: watch::Receiver<bool>, faultless: bool) -> Self {
        Self {
            handled: Arc::new(Mutex::new(Handled::new(&plan, faultless))),
            plan,
            history: Arc::new(History::new()),
            violations: Arc::default(),
            stop,
            healed: Arc::default(),
            acked: Arc::default(),
            followed: Arc::default(),
            merged: Arc::default(),
            keys: Arc::default(),
            restored: Arc::default(),
            counters: Counters::default(),
            spool: Arc::default(),
            sent: Arc::default(),
        }
    }

    /// Reports a violated guarantee.
    pub(crate) fn violated(&self, what: String) {
        trace::log("checker", &what);
        self.violations.lock().push(what);
    }

    /// Reports a violated guarantee, if there is one.
    pub(crate) fn violated_if(&self, what: Option<String>) {
        if let Some(what) = what {
            self.violated(what);
        }
    }

    /// Which subscriber has not received all stored records, given the first and the last offset of
    /// each partition.
    pub(crate) fn missing(&self, stored: &BTreeMap<u32, (u64, u64)>) -> Option<String> {
        let subscribers = [
            ("subscriber", &self.followed),
            ("ordered subscriber", &self.merged),
        ];
        let mut behind = subscribers.into_iter().filter_map(|(name, received)| {
            let received = received.lock();
            let mut ends = stored.iter().map(|(partition, (_, end))| (partition, end));
            let missing = ends.any(|(partition, end)| received.get(partition).unwrap_or(&0) < end);
            missing.then(|| format!("the {name} received up to {received:?} of {stored:?}"))
        });
        behind.next()
    }

    pub(crate) fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Sleeps, but not longer than until the workload stops.
    pub(crate) async fn pause(&self, time: Duration) {
        let mut stop = self.stop.clone();
        let ended = stop.wait_for(|stop| *stop);
        drop(tokio::time::timeout(time, ended).await);
    }
}

/// Publishes with all producers of a process until the workload stops, then waits for all outcomes.
pub(crate) async fn produce_all(client: &Client, life: u32, shared: &Shared) {
    let mut producing = JoinSet::new();
    for number in 0..shared.plan.producers {
        let number = life * PRODUCERS_MAX + number;
        producing.spawn(produce(client.clone(), number, shared.clone()));
    }
    producing.join_all().await;
}

/// I12: a client closes in time, even after network faults.
pub(crate) async fn close(client: &Client, shared: &Shared) {
    let began = clock::now();
    let closed = client.close(CLOSING).await;
    let took = clock::now() - began;
    // An error only says that messages were lost, which faults can cause.
    if took > CLOSING + DISCONNECTING {
        shared.violated(format!("I12 a client closed after {took:?}: {closed:?}"));
    }
}

async fn produce(client: Client, number: u32, shared: Shared) {
    let Some(producer) = open(&client, number, &shared).await else {
        return;
    };
    let (accepted, mut waiting) = mpsc::channel(shared.plan.window);
    let source = Source {
        producer,
        number,
        shared,
    };
    if let Some(former) = number.checked_sub(PRODUCERS_MAX) {
        source.take_over(former).await;
    }
    let settling = async {
        while let Some((number, delivery)) = waiting.recv().await {
            source.settle(number, delivery).await;
        }
    };
    tokio::join!(source.send_all(accepted), settling);
}

async fn open(client: &Client, number: u32, shared: &Shared) -> Option<Producer> {
    let weak_ack = number.is_multiple_of(PRODUCERS_MAX);
    let level = shared
        .plan
        .weak_ack
        .filter(|_| weak_ack)
        .unwrap_or(AckLevel::Quorum);
    while !shared.stopped() {
        let producer = client.producer(TOPIC).ack(level);
        match producer
            .delivery_timeout(shared.plan.delivery_timeout)
            .await
        {
            Ok(producer) => return Some(producer),
            Err(error) => trace::log("producer", &format!("{number} does not open: {error}")),
        }
        shared.pause(PAUSE).await;
    }
    None
}

struct Source {
    producer: Producer,
    number: u32,
    shared: Shared,
}

impl Source {
    /// Resends the last messages of an earlier process, if they have ids and so cannot be
    /// duplicated.
    async fn take_over(&self, former: u32) {
        let former = Self {
            producer: self.producer.clone(),
            number: former,
            shared: self.shared.clone(),
        };
        let sent = former.shared.sent.lock().get(&former.number).copied();
        let end = sent.filter(|_| former.has_ids()).unwrap_or(0);
        let window = 2 * u64::try_from(former.shared.plan.window).unwrap();
        for number in end.saturating_sub(window)..end {
            let answer = former.send_again(number).await;
            former.is_open(number, &answer);
        }
    }

    async fn send_all(&self, accepted: mpsc::Sender<(u64, Delivery)>) {
        let mut random = Random::new(self.shared.plan.seed, &format!("producer {}", self.number));
        for number in 0.. {
            let pace = random.within(0..2 * self.shared.plan.pace);
            self.shared.pause(Duration::from_millis(pace)).await;
            if self.shared.stopped() {
                return;
            }
            let key = self.key(number);
            self.shared.history.invoke(&key, self.attempt(number));
            self.shared.sent.lock().insert(self.number, number + 1);
            match self.producer.send(self.message(number)).await {
                Ok(delivery) => drop(accepted.send((number, delivery)).await),
                Err(error) => {
                    trace::log("producer", &format!("{key} is not accepted: {error}"));
                    self.shared.history.answer(&key, &Err(error));
                }
            }
        }
    }

    /// Waits for the outcome of a message, and resends it while that is unknown.
    async fn settle(&self, number: u64, delivery: Delivery) {
        let mut answer = delivery.await;
        for _ in 0..RESENDS_MAX {
            if !self.is_open(number, &answer) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
            answer = self.send_again(number).await;
        }
        // A restarted application may resend messages that were acknowledged before.
        if self.has_ids() && number % REPEATED == REPEATED - 1 {
            let earlier = number / 2;
            let answer = self.send_again(earlier).await;
            self.is_open(earlier, &answer);
        }
    }

    /// Records an outcome; returns whether resending the message can settle it.
    fn is_open(&self, number: u64, answer: &quorate::Result<Receipt>) -> bool {
        let key = self.key(number);
        self.shared.history.answer(&key, answer);
        match answer {
            Ok(receipt) => {
                self.acked(receipt);
                false
            }
            Err(error) => {
                trace::log("producer", &format!("{key} {:?}: {error}", error.outcome()));
                error.outcome() == Outcome::Unknown && self.has_ids()
            }
        }
    }

    async fn send_again(&self, number: u64) -> quorate::Result<Receipt> {
        self.producer.send(self.message(number)).await?.await
    }

    fn acked(&self, receipt: &Receipt) {
        let held = receipt.level >= AckLevel::QuorumMemory;
        if let Some(offset) = receipt.offset.filter(|_| held) {
            advance(
                &self.shared.acked,
                receipt.partition.get(),
                offset.get() + 1,
            );
        }
    }

    /// Every second producer sets message ids.
    fn has_ids(&self) -> bool {
        self.number % 2 == 1
    }

    fn key(&self, number: u64) -> String {
        format!("{}-{number}", self.number)
    }

    fn partition(&self, number: u64) -> u32 {
        u32::try_from(number / 3 % u64::from(self.shared.plan.partitions)).unwrap()
    }

    fn message(&self, number: u64) -> Message {
        let key = self.key(number);
        let message = Message::new(self.value(number))
            .key((number % KEYS).to_string())
            .header(NAME_HEADER, key.clone())
            .partition(self.partition(number));
        if self.has_ids() {
            message.id(MessageId::hash(&key))
        } else {
            message
        }
    }

    fn attempt(&self, number: u64) -> Attempt {
        Attempt {
            producer: self.number,
            partition: self.partition(number),
            number,
            content: Content::of(&self.value(number)),
            answers: Vec::new(),
        }
    }

    /// A value of 0 bytes up to several datagrams. Values of the same length differ.
    fn value(&self, number: u64) -> Vec<u8> {
        let seed = number.wrapping_mul(31).wrapping_add(self.number.into());
        // By producer: after a batch that does not shrink, it would not try the next ones.
        let is_compressible = self.number % 3 != 2;
        match (number % 16, is_compressible) {
            (0, _) => Vec::new(),
            (7, false) => noise(seed, 10_000),
            (7, true) => text(seed, 20_000),
            _ => noise(seed, 100),
        }
    }
}

/// Raises the end of a partition.
pub(crate) fn advance(ends: &Mutex<BTreeMap<u32, u64>>, partition: u32, to: u64) {
    let mut ends = ends.lock();
    let end = ends.entry(partition).or_default();
    *end = to.max(*end);
}

/// Subscribes from the first stored record, until the process ends.
pub(crate) async fn subscribe(client: Client, life: u32, shared: Shared) {
    shared.followed.lock().clear();
    let mut subscription = loop {
        let subscribe = client.subscribe(TOPIC).from(Start::Earliest);
        match subscribe.on_truncated(OnTruncated::Earliest).await {
            Ok(subscription) => break subscription,
            Err(error) => trace::log("reader", &format!("does not open: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    };
    // After a reported gap, the deliveries count as those of another subscriber.
    let mut gaps: BTreeMap<u32, u32> = BTreeMap::new();
    while let Some(record) = subscription.next().await {
        match record {
            Ok(record) => {
                let partition = record.partition.get();
                let gaps = gaps.get(&partition).unwrap_or(&0);
                let name = format!("subscriber {life} {partition} {gaps}");
                shared.history.deliver(&name, &record);
                advance(&shared.followed, partition, record.offset.get() + 1);
            }
            Err(error) => match error.gap() {
                Some(gap) if shared.plan.retention_bytes.is_some() => {
                    trace::log("reader", &format!("{error}"));
                    *gaps.entry(gap.partition.get()).or_default() += 1;
                }
                _ => return shared.violated(format!("I7 the subscription fails: {error}")),
            },
        }
    }
    shared.violated("I7 the subscription ended".to_owned());
}

/// Reads ranges of stored records, until the workload stops.
pub(crate) async fn read_back(client: Client, life: u32, shared: Shared) {
    let mut random = Random::new(shared.plan.seed, &format!("reader {life}"));
    for number in 0.. {
        let wait = Duration::from_millis(random.within(100..2_000));
        shared.pause(wait).await;
        if shared.stopped() {
            return;
        }
        let partition = random.within(0..shared.plan.partitions.into());
        let partition = u32::try_from(partition).unwrap();
        let acked = shared.acked.lock().get(&partition).copied().unwrap_or(0);
        let read = client.read(TOPIC).partition(partition);
        let mut records = read.last(random.within(1..100)).stream();
        let reader = format!("reader-{life}-{number}");
        let mut end = 0;
        loop {
            match records.next().await {
                Some(Ok(record)) => {
                    shared.history.deliver(&reader, &record);
                    end = record.offset.get() + 1;
                }
                Some(Err(error)) => {
                    trace::log(&reader, &error.to_string());
                    break;
                }
                None if end < acked => {
                    let what =
                        format!("{reader} reads partition {partition} up to {end}, not {acked}");
                    return shared.violated(format!("I10 {what}"));
                }
                None => break,
            }
        }
    }
}
