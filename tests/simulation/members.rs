//! Members of a consumer group, which share the topic while faults are injected: its partitions,
//! its records, or its keys, depending on the seed. [`crate::handled`] checks what they get.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate::admin::GroupDescription;
use quorate::{Client, Group, GroupRecord};
use quorate_checker::Acknowledged;
use tokio::task::JoinSet;

use crate::handled::id_of;
use crate::random::Random;
use crate::workload::{PAUSE, Shared, TOPIC};
use crate::world::Connecting;
use crate::{clock, copies, trace};

pub(crate) const GROUP: &str = "workers";
/// The time limit for the group to handle half of what is left, once nothing is published any more.
pub(crate) const HALVED: Duration = Duration::from_secs(90);
const SESSION: Duration = Duration::from_secs(4);
/// The longest time that a member works on a record.
const WORK_MAX: Duration = Duration::from_secs(3);
/// Once all faults have ended, the group must get records of each partition within this time (L):
/// ten seconds for the cluster, the session of a member that is gone, the work on a record, two
/// elections and a back-off.
pub(crate) const RESUMED: Duration =
    Duration::from_secs(10 + SESSION.as_secs() + WORK_MAX.as_secs() + 2 + 1);
/// The group's back-off is below a second up to this attempt.
const BACKOFF_ATTEMPTS: u32 = 4;
/// `group.in_flight_max` of the members that sometimes collect records before they answer.
const IN_FLIGHT_MAX: usize = 8;
/// How long they wait for one more.
const COLLECTING: Duration = Duration::from_millis(30);
/// One record in this many is rejected.
const REJECTED: u64 = 199;
/// One record in this many always fails, if the group limits the attempts.
const FAILING: u64 = 701;
/// One record in this many crashes its member, if the group limits the attempts.
const DEADLY: u64 = 1_013;
/// Of each `BURST_EVERY` records, these are rejected one after the other: more than one request
/// holds.
const BURST: std::ops::Range<u64> = 300..600;
const BURST_EVERY: u64 = 2_000;
/// With every fourth seed no member runs during this part of the history, so that the group falls
/// behind, and behind retention.
const ABSENT: std::ops::Range<Duration> = Duration::from_secs(15)..Duration::from_secs(45);

/// A member from when it joins until it leaves.
struct Member<'a> {
    group: Group,
    name: Arc<str>,
    client: &'a Client,
    shared: &'a Shared,
    random: &'a mut Random,
    /// Whether it asks when its plain acknowledgements are stored. That makes it send them at once.
    watches: bool,
    watching: JoinSet<()>,
    /// How its program has crashed, if it has.
    crash: Option<Crash>,
    /// The records that the program had then.
    unanswered: Vec<Arc<GroupRecord>>,
}

/// How a member exits without closing its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crash {
    /// It notifies the brokers, as a gateway does whose caller has gone.
    Reported,
    /// Its connections end, and what it has not sent is lost.
    Killed,
}

/// Whether the member that handles a record fails with it every time.
const fn always_fails(offset: u64) -> bool {
    offset % FAILING == FAILING - 1
}

/// The absence is a fault, so it ends with the others in a short history.
fn is_absent(shared: &Shared) -> bool {
    shared.plan.seed % 4 == 1 && ABSENT.contains(&clock::now()) && !*shared.healed.lock()
}

/// How the handling of a record has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handling {
    /// It is delivered again, unless that was its last attempt.
    Failed,
    /// It is acknowledged or rejected.
    Passed,
    /// Its acknowledgement is stored.
    Confirmed,
}

/// Handles records until the process ends.
pub(crate) async fn work(connecting: Connecting, name: String, shared: Shared) {
    let mut client = connecting.clone().connect().await;
    let mut random = Random::new(shared.plan.seed, &name);
    let order = shared.handled.lock().order;
    let attempts_max = shared.handled.lock().attempts_max.to_string();
    // What these members have acknowledged must stay so, as if they were still running.
    let mut closed = Vec::new();
    for number in 0..=u32::MAX {
        while is_absent(&shared) {
            tokio::time::sleep(PAUSE).await;
        }
        let joining = client
            .group(GROUP)
            .topics([TOPIC])
            .session_timeout(SESSION)
            .set("group.retry_attempts_max", &attempts_max);
        let joining = joining.set("group.order", order);
        let collects = random.chance(3_000);
        let joining = if collects {
            joining.in_flight_max(IN_FLIGHT_MAX)
        } else {
            joining
        };
        match joining.set("group.retry_backoff_ms", "100").await {
            Ok(group) => {
                let mut member = Member {
                    group,
                    name: Arc::from(format!("{name}.{number}")),
                    client: &client,
                    shared: &shared,
                    watches: random.chance(5_000),
                    random: &mut random,
                    watching: JoinSet::new(),
                    crash: None,
                    unanswered: Vec::new(),
                };
                member.handle_some(collects).await;
                match member.crash {
                    Some(Crash::Reported) => member.group.abort(),
                    Some(Crash::Killed) => {
                        trace::log("member", &format!("{} is killed", member.name));
                        drop(client.clone().close(Duration::ZERO).await);
                        drop(member);
                        client = connecting.clone().connect().await;
                    }
                    None if member.random.chance(5_000) => {
                        member.group.close().await;
                        closed.push(member.name);
                    }
                    None => {}
                }
            }
            Err(error) => trace::log("member", &format!("{name} does not join: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Member<'_> {
    /// Returns when it is time to leave, or after an error.
    async fn handle_some(&mut self, collects: bool) -> Option<()> {
        for _ in 0..self.random.within(1..2_000) {
            let record = self.next().await?;
            // The group must catch up in a limited time once nothing is published any more.
            if collects && self.random.chance(100) && !self.shared.stopped() {
                self.collect(record).await;
            } else {
                let waits = self.random.chance(500);
                self.handle(record, waits).await;
            }
            while self.watching.try_join_next().is_some() {}
            if self.crash.is_some() || is_absent(self.shared) {
                break;
            }
        }
        Some(())
    }

    /// The next record; `None` if the member has ended. Cancel-safe.
    async fn next(&mut self) -> Option<Arc<GroupRecord>> {
        let ended = loop {
            let error = match self.group.next().await {
                Some(Ok(record)) => {
                    let record = Arc::new(record);
                    let broken = self.shared.handled.lock().deliver(&self.name, &record);
                    self.shared.violated_if(broken);
                    return Some(record);
                }
                Some(Err(error)) => error,
                None => break "without an error".to_owned(),
            };
            if error.to_string().contains("the cluster is fenced") {
                self.crash = Some(Crash::Reported);
                return None;
            }
            if error.gap().is_none() {
                break error.to_string();
            }
            trace::log("member", &format!("{}: {error}", self.name));
        };
        self.shared
            .violated(format!("G {} ended: {ended}", self.name));
        None
    }

    /// Takes as many records as it gets before it answers any.
    async fn collect(&mut self, first: Arc<GroupRecord>) {
        let mut others = Vec::new();
        while others.len() < IN_FLIGHT_MAX
            && let Ok(Some(record)) = tokio::time::timeout(COLLECTING, self.next()).await
        {
            others.push(record);
        }
        let all = others.iter().chain([&first]);
        if all.filter(|record| record.is_owned()).count() > IN_FLIGHT_MAX {
            let name = &self.name;
            let what = format!("G2 {name} has more than {IN_FLIGHT_MAX} records without an answer");
            self.shared.violated(what);
        }
        // The last record fails. That is stored once a later answer for the same partition is.
        let last = others.pop_if(|last| {
            last.partition == first.partition && last.is_owned() && first.is_owned()
        });
        let failed = last.map(|last| {
            let failed = (id_of(&last), last.attempt());
            take(last).nack(Some(PAUSE));
            failed
        });
        let mut handling = self.handle(first, true).await;
        if let (Handling::Confirmed, Some((id, attempts))) = (handling, failed) {
            self.shared
                .handled
                .lock()
                .checker
                .store_attempts(id, attempts);
        }
        for record in others {
            match handling {
                _ if self.crash.is_some() => self.unanswered.push(record),
                // Handling it would break the order of its partition.
                Handling::Failed => take(record).nack(Some(PAUSE)),
                _ => handling = self.handle(record, false).await,
            }
        }
    }

    /// `waits`: until the acknowledgement is stored.
    async fn handle(&mut self, record: Arc<GroupRecord>, waits: bool) -> Handling {
        let id = id_of(&record);
        let shared = self.shared;
        let is_calm = shared.stopped();
        if self.random.chance(20) && !is_calm {
            let time = self.random.within(0..WORK_MAX.as_millis() as u64);
            tokio::time::sleep(Duration::from_millis(time)).await;
        }
        let (has_limit, is_burst) = (
            shared.handled.lock().attempts_max > 0,
            BURST.contains(&(id.1 % BURST_EVERY)),
        );
        let is_deadly = has_limit && id.1 % DEADLY == DEADLY - 1;
        if is_deadly || (is_burst && !is_calm && self.random.chance(10)) {
            let is_killed = !is_deadly || (!is_calm && self.random.chance(2_500));
            self.crash = Some(if is_killed {
                Crash::Killed
            } else {
                Crash::Reported
            });
            self.unanswered.push(record);
            return Handling::Failed;
        }
        if is_burst || id.1 % REJECTED == REJECTED - 1 {
            shared.handled.lock().checker.reject(id);
            take(record).reject("it is invalid");
            return Handling::Passed;
        }
        let always_fails = has_limit && always_fails(id.1);
        if always_fails || (self.random.chance(100) && !is_calm) {
            let delay = (record.attempt() > BACKOFF_ATTEMPTS).then_some(PAUSE);
            take(record).nack(delay);
            return Handling::Failed;
        }
        if !copies::publish(self.client, &record, shared).await {
            // Without a delay, many failures in a row would make the member pause for longer than
            // the faults last.
            take(record).nack(Some(PAUSE));
            return Handling::Failed;
        }
        let acked = shared.handled.lock().acknowledge(&self.name, &record);
        if !waits {
            let watches = self.watches && record.is_owned();
            take(record).ack();
            if watches {
                self.watch(acked).await;
            }
        } else if take(record).ack_wait().await.is_ok() {
            confirm(shared, acked);
            return Handling::Confirmed;
        }
        Handling::Passed
    }

    /// Finds out in the background whether the member keeps its session until its last
    /// acknowledgement is stored.
    async fn watch(&mut self, acked: Acknowledged) {
        let mut commit = Box::pin(self.group.commit());
        // It must begin now: it knows nothing of a partition that was lost before.
        let begun = poll_fn(|cx| Poll::Ready(commit.as_mut().poll(cx))).await;
        let shared = self.shared.clone();
        self.watching.spawn(async move {
            let stored = match begun {
                Poll::Ready(stored) => stored,
                Poll::Pending => commit.await,
            };
            if stored.is_ok() {
                confirm(&shared, acked);
            }
        });
    }
}

/// The record, for its answer. The checker has only weak references.
fn take(record: Arc<GroupRecord>) -> GroupRecord {
    Arc::into_inner(record).unwrap()
}

fn confirm(shared: &Shared, acked: Acknowledged) {
    let broken = shared.handled.lock().checker.confirm(acked);
    shared.violated_if(broken);
}

/// Waits until the group has handled everything, and checks what became of each record. Returns
/// false if the group stays behind.
pub(crate) async fn check(client: Client, shared: Shared) -> bool {
    let Some(group) = catch_up(&client, &shared).await else {
        return false;
    };
    for at in &group.partitions {
        let partition = at.partition.get();
        let end = at.tail.get();
        // Retention may have removed a record before the group got it.
        let first = match shared.plan.retention_bytes {
            Some(_) => first_kept(&client, partition).await.unwrap_or(end),
            None => 0,
        };
        let broken =
            shared
                .handled
                .lock()
                .checker
                .check_end(partition, first..end, at.aside, always_fails);
        shared.violated_if(broken.into_iter().next());
    }
    true
}

/// The description of the group once it has no lag. An order of partitions allows one record at a
/// time, so a long backlog takes longer.
async fn catch_up(client: &Client, shared: &Shared) -> Option<GroupDescription> {
    let mut most = u64::MAX;
    let mut since = clock::now();
    while clock::now() <= since + HALVED {
        match client.admin().group(GROUP).await {
            Ok(group) => {
                let lag = group.partitions.iter().map(|at| at.lag).sum();
                trace::log("member", &format!("the group has {lag} records to handle"));
                let whole = group.partitions.len() == shared.plan.partitions as usize;
                match lag {
                    0 if whole => return Some(group),
                    lag if whole && lag <= most / 2 => {
                        most = lag;
                        since = clock::now();
                    }
                    _ => {}
                }
            }
            Err(error) => trace::log("member", &format!("no description: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    }
    None
}

/// The offset of the oldest record of a partition.
async fn first_kept(client: &Client, partition: u32) -> Option<u64> {
    loop {
        let mut records = client.read(TOPIC).partition(partition).stream();
        match records.next().await? {
            Ok(record) => return Some(record.offset.get()),
            Err(error) => trace::log("checker", &format!("no first record: {error}")),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
