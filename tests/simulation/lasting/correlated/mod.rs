//! Histories in which the disks of all replicas have the same fault, so that no repair can rely on
//! a healthy majority. `setup.rs` lists the kinds.
//!
//! * A1: A partition that took writes before an automatic action takes them afterwards, if the
//!   disks can store them. A broker exits only if a flush of changes has failed.
//! * A2: Nothing readable is given up before a better copy is proved. Each record keeps as many
//!   intact copies as the fault has left it, outside of quarantine. Clients read the records behind
//!   the faulty files. A receipt from [`NOTICED`] after a deletion survives a restart.
//! * A3: When the fault ends, health returns within [`HEALED`] without a restart, a move completes,
//!   and all records are read. A deleted segment ends as a fault when retention passes it. While a
//!   fault stays, a partition that takes no writes or lacks a replica has an alarm.
//!
//! Shared storage, or a script that runs on every host, causes such faults, and a repair that
//! relies on the other replicas can then do harm. The cluster has four brokers. Seeds 0 to 20 are
//! the kinds in their simplest form, and later seeds vary them.

mod clients;
mod files;
mod setup;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_tests::{Comparison, Verdict};
use tokio::time::{sleep, timeout};

use self::clients::{Attempt, OLD_RECORDS, TARGET, User};
use self::setup::{Activity, Fault, Files, Log, PERMANENT, Setup};
use crate::lasting::findings::Findings;
use crate::lasting::service::SERVED;
use crate::lasting::slow_disks::USUAL;
use crate::random::Random;
use crate::run::{Options, Outcome, PROBING, PRODUCING};
use crate::scenario::FOREVER;
use crate::world::{Connecting, World};
use crate::{balancer, clock, coverage, large_topic, trace};

const BROKERS: u16 = TARGET as u16 + 1;
const CLIENTS: u8 = PROBING as u8 + 1;
/// After this time without records, the brokers have nothing left to write.
const IDLE: Duration = Duration::from_secs(35);
/// The time that a broker has to notice that a file which it writes was deleted.
const NOTICED: Duration = Duration::from_secs(10);
const HEALED: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Simulates one seed. The directory is for certificates; it is removed at the end.
pub(crate) fn run(options: &Options, dir: &Path) -> Outcome {
    trace::begin(options.trace.as_deref(), options.aloud);
    let setup = Setup::draw(options.seed);
    trace::log("plan", &format!("{setup:?}"));
    let findings = Findings::default();
    let world = World::new(options.seed, dir, BROKERS, 0, 0, CLIENTS);
    match History::prepare(world, setup.clone(), findings.clone()) {
        Ok(history) => history.check(&mut Random::new(options.seed, "places")),
        Err(what) => findings.report(what),
    }
    let mut violations = findings.all();
    violations.append(&mut balancer::findings().0);
    if let Some(first) = violations.first_mut() {
        *first = format!("{first}\n    with {setup:?}");
    }
    // A count of 0 demands the event of a batch, and most events need random faults.
    let seen = coverage::seen().filter(|(_, count)| *count > 0);
    Outcome {
        verdict: Verdict::default(),
        comparison: Comparison::default(),
        violations,
        reached: seen
            .map(|(event, count)| (event.to_owned(), count))
            .collect(),
        trace: trace::finish(),
        simulated: clock::now(),
    }
}

struct History {
    world: World,
    /// The client of the checks.
    user: User,
    connecting: Connecting,
    /// The directory of the partition, which has the same name on every broker.
    dir: PathBuf,
    /// The first offset of the partition before the fault.
    start: u64,
}

impl History {
    fn prepare(mut world: World, setup: Setup, findings: Findings) -> Result<Self, String> {
        let connecting = world.clients[PROBING].start(&world.network);
        let first = connecting.clone();
        let user = large_topic::run(&mut world, "L1 the topic is not filled", async move {
            let user = User {
                client: first.connect().await,
                setup,
                receipts: Arc::default(),
                keys: Arc::default(),
                findings,
            };
            user.clone().fill().await?;
            Ok(user)
        })?;
        world.run_for(IDLE);
        let records = files::intact_records(&world.brokers[0].disk);
        let (start, (path, _)) = records.first_key_value().unwrap();
        assert_eq!(records.len() as u64, OLD_RECORDS - start);
        Ok(Self {
            dir: path.parent().unwrap().to_owned(),
            start: *start,
            world,
            user,
            connecting,
        })
    }

    fn check(mut self, random: &mut Random) {
        let setup = self.user.setup.clone();
        let spared = files::inject(&self.world, &setup, &self.dir, self.start, random);
        let copies = files::count_copies(&self.world);
        trace::log("checker", "the fault begins");
        self.start_activities(random);
        if setup.fault == Fault::DeletedUnderLearner {
            self.delete_under_learner();
        }
        let mut late_receipt = None;
        if setup.fault.deletes_written_files() {
            self.world.run_for(NOTICED);
            late_receipt = self.attempt(SERVED, User::write).ok();
            if late_receipt.is_none() {
                let what = format!("A1 no write is taken {NOTICED:?} after a deletion");
                self.user.findings.report(what);
            }
        }
        self.world.run_for(setup.time / 3);
        self.drop_caches();
        self.world.run_for(setup.time * 2 / 3);
        if setup.time == PERMANENT {
            self.check_during_fault(spared);
            self.check_copies(&copies);
        }
        let can_heal = self.end_fault();
        if can_heal {
            self.check_healed();
            self.check_copies(&copies);
        }
        self.check_exits();
        // Open handles and caches can hide that a repair has left files missing.
        if can_heal && self.user.findings.all().is_empty() {
            self.restart_all();
            self.require(
                "A2 the repaired cluster is not healthy after a restart",
                HEALED,
                User::check_healthy,
            );
            self.check_served("after a restart");
        }
        if let Some(offset) = late_receipt {
            self.restart_all();
            let what = format!("A2 a restart loses receipts from {NOTICED:?} after a deletion");
            self.require(&what, HEALED, move |user| user.read(offset));
        }
    }

    fn restart_all(&mut self) {
        trace::log("checker", "all brokers restart");
        self.world.clients[PRODUCING].host.kill();
        for at in self.world.running() {
            self.world.kill(at, false, Duration::ZERO);
        }
    }

    /// Each activity has its own connection, so that one which is stuck does not delay another.
    fn start_activities(&mut self, random: &mut Random) {
        let machine = &mut self.world.clients[PRODUCING];
        let connecting = machine.start(&self.world.network);
        for activity in self.user.setup.activities.clone() {
            let (connecting, user) = (connecting.clone(), self.user.clone());
            // A late retention meets the repairs that the other activities have started.
            let latest = if activity == Activity::Retention {
                15_000
            } else {
                2_000
            };
            let delay = Duration::from_millis(random.within(0..latest));
            drop(machine.host.spawn(async move {
                let client = connecting.connect().await;
                sleep(delay).await;
                User { client, ..user }.act(activity).await;
            }));
        }
    }

    fn delete_under_learner(&mut self) {
        let disk = Arc::clone(&self.world.brokers[TARGET].disk);
        let tables = || files::named(&disk, &self.dir, ".ids");
        let has_tables = self.world.wait_until(SERVED, |_| !tables().is_empty());
        assert!(has_tables, "the new replica gets no message ids");
        files::delete(&disk, &tables());
    }

    fn drop_caches(&self) {
        for broker in &self.world.brokers {
            broker.disk.device().release_all();
        }
    }

    fn check_during_fault(&mut self, spared: u64) {
        let fault = self.user.setup.fault;
        if !fault.leaves_brokers_working() {
            return;
        }
        self.require(
            "A1 another topic takes no writes",
            SERVED,
            User::write_other,
        );
        self.require(
            "A3 a stuck partition has no alarm",
            HEALED,
            User::check_reported,
        );
        self.require("A1 the partition takes no writes", SERVED, User::write);
        let what = format!("A2 the intact records from offset {spared} are not served");
        self.require(&what, HEALED, move |user| user.read(spared));
    }

    /// Returns whether the cluster has all that it needs to become healthy.
    fn end_fault(&mut self) -> bool {
        trace::log("checker", "the fault ends, if it can");
        let setup = &mut self.user.setup;
        match setup.fault {
            Fault::Deleted(Files::OldRecords) if setup.log != Log::Compacted => {
                setup.activities.push(Activity::Retention);
                self.require(
                    "A3 retention is not changed",
                    SERVED,
                    User::shorten_retention,
                );
            }
            Fault::Deleted(Files::OldRecords | Files::Named(".ids" | ".keys")) => return false,
            // A broker restores these files or does without them, and the other replicas have what
            // a new one lacks.
            Fault::Deleted(_) | Fault::DeletedUnderLearner => {}
            Fault::Miswrite => self.drop_caches(),
            Fault::Sector(_) | Fault::Fails(_) | Fault::Hang | Fault::Slow | Fault::Full => {
                for broker in &self.world.brokers {
                    broker.disk.clear_faults();
                    broker.disk.set_pace(USUAL);
                }
            }
        }
        true
    }

    fn check_served(&mut self, when: &str) {
        let start = self.start;
        self.require(&format!("A1 no write is taken {when}"), SERVED, User::write);
        let read = move |user: User| user.read(start);
        self.require(&format!("A3 records are not served {when}"), SERVED, read);
        let repeat = |user: User| async move { Ok(user.repeat_id().await?) };
        self.require(&format!("A3 no id is checked {when}"), SERVED, repeat);
    }

    fn check_healed(&mut self) {
        self.require("A3 health does not return", HEALED, User::check_healthy);
        self.check_served("after the fault");
        // A repair that began late, or because of these reads, has to end too.
        self.world.run_for(NOTICED);
        self.require("A3 health does not stay", HEALED, User::check_healthy);
    }

    /// A2: compares the intact copies with those that the fault has left. A rebuild may be running.
    fn check_copies(&mut self, before: &BTreeMap<u64, usize>) {
        let end = clock::now() + SERVED;
        loop {
            let now = files::count_copies(&self.world);
            let mut start = self.start;
            if self.user.setup.activities.contains(&Activity::Retention) {
                let ask = |user: User| async move { Ok(user.start().await?) };
                // Without an answer, all records count.
                start = start.max(self.attempt(SERVED, ask).unwrap_or(0));
            }
            let left = |offset: &u64| now.get(offset).copied().unwrap_or(0);
            let lost = before
                .range(start..)
                .find(|(offset, had)| left(offset) < **had);
            let Some((offset, had)) = lost else { return };
            if clock::now() >= end {
                let left = left(offset);
                let what = format!("A2 offset {offset} had {had} intact copies, and has {left}");
                return self.user.findings.report(what);
            }
            self.world.run_for(SERVED / 3);
        }
    }

    fn check_exits(&self) {
        for broker in &self.world.brokers {
            if let Some(end) = &broker.first_end
                && !broker.disk.device().has_lost_changes
            {
                let name = &broker.host.name;
                let what = format!("A1 {name} exits although no receipt is in danger: {end:?}");
                self.user.findings.report(what);
            }
        }
    }

    /// Reports `what` unless an operation succeeds in time.
    fn require<T, F>(
        &mut self,
        what: &str,
        limit: Duration,
        operation: impl Fn(User) -> F + Send + Sync + 'static,
    ) where
        T: Send + 'static,
        F: Future<Output = Attempt<T>> + Send,
    {
        if let Err(why) = self.attempt(limit, operation) {
            self.user
                .findings
                .report(format!("{what} ({limit:?}): {why}"));
        }
    }

    /// Repeats an operation with a new client until it succeeds, or else returns its last error.
    fn attempt<T, F>(
        &mut self,
        limit: Duration,
        operation: impl Fn(User) -> F + Send + Sync + 'static,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Attempt<T>> + Send,
    {
        let (connecting, mut user) = (self.connecting.clone(), self.user.clone());
        let done = self.world.clients[PROBING].host.spawn(async move {
            let mut last = "no answer".to_owned();
            let attempts = async {
                user.client = connecting.connect().await;
                loop {
                    match operation(user.clone()).await {
                        Ok(done) => return done,
                        Err(error) => last = error.to_string(),
                    }
                    sleep(RETRY_PAUSE).await;
                }
            };
            let done = timeout(limit, attempts).await;
            done.map_err(|_| last)
        });
        self.world.wait(FOREVER, &done).unwrap()
    }
}
