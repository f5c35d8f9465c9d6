//! The world of the stage: its start, its faults, the passing of time, and the final checks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, ErrorCode};
use quorate_protocol::FEATURE_LEVELS;
use tokio::time::{sleep, timeout};

use crate::broker::BrokerHost;
use crate::certificates::Identity;
use crate::clock::TICK;
use crate::random::Random;
use crate::run::{CALM, caught_up, drain_and_compare};
use crate::stage::bystander;
use crate::stage::bystander::Bystander;
use crate::stage::machine::{MACHINES_MAX, Machine, TIMEOUT, with_timeouts};
use crate::stage::reply::{Refusal, parsed};
use crate::world::World;
use crate::{clock, trace};

/// The indexes of the world's clients after the machines of applications.
const ADMINISTRATOR: usize = MACHINES_MAX;
const BYSTANDER: usize = MACHINES_MAX + 1;
/// Longer than any simulation.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// How long the administrator's client may take to close, in each of its two steps.
const CLOSING: Duration = Duration::from_secs(1);
/// The pause between two looks at a cluster that is starting.
const POLL: Duration = Duration::from_millis(100);
/// The violations in the reply to `finish`.
const REPORTED_MAX: usize = 5;

/// The fields of the command `cluster`.
pub(super) struct ClusterOptions {
    pub(super) seed: u64,
    brokers: u16,
    is_closed: bool,
    last_ahead_seconds: i32,
}

impl ClusterOptions {
    pub(super) fn parse(line: &str) -> Result<Self, Refusal> {
        let words: Vec<_> = line.split('\t').collect();
        let [
            "cluster",
            seed,
            brokers @ ("1" | "3"),
            access @ ("open" | "closed"),
            ahead,
        ] = *words
        else {
            let usage = "the first line is: cluster SEED 1|3 open|closed CLOCK_S";
            return Err(Refusal::new(usage));
        };
        Ok(Self {
            seed: parsed(seed)?,
            brokers: parsed(brokers)?,
            is_closed: access == "closed",
            last_ahead_seconds: parsed(ahead)?,
        })
    }
}

pub(super) struct Cluster {
    world: World,
    machines: BTreeMap<String, Machine>,
    /// By principal.
    identities: BTreeMap<String, Identity>,
    bystander: Arc<Bystander>,
    random: Random,
}

impl Cluster {
    pub(super) fn new(options: &ClusterOptions, dir: &Path) -> Self {
        let clients = BYSTANDER as u8 + 1;
        let mut world = World::new(options.seed, dir, options.brokers, 0, 0, clients);
        for broker in &mut world.brokers {
            broker.use_default_settings(options.is_closed);
        }
        let ahead_micros = i64::from(options.last_ahead_seconds) * 1_000_000;
        world.brokers.last().unwrap().clock.shift(ahead_micros);

        Self {
            world,
            machines: BTreeMap::new(),
            identities: BTreeMap::new(),
            bystander: Arc::default(),
            random: Random::new(options.seed, "stage"),
        }
    }

    /// Waits until the brokers serve with all features, and starts the bystander.
    pub(super) fn start(&mut self) -> Result<(), Refusal> {
        self.start_all_brokers()?;
        self.administer(|client| async move {
            let admin = client.admin();
            while admin.cluster_status().await?.feature_level < *FEATURE_LEVELS.end() {
                sleep(POLL).await;
            }
            admin.create_topic(bystander::TOPIC).await?;
            Ok(())
        })?;

        let client = &mut self.world.clients[BYSTANDER];
        let connecting = client.start(&self.world.network);
        let bystander = Arc::clone(&self.bystander);
        client.host.spawn(async move {
            let client = connecting.connect().await;
            bystander.run(client).await;
        });
        Ok(())
    }

    /// Lets time pass until a condition holds; returns whether it did within this time.
    pub(super) fn run_until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let end = clock::now() + limit;
        if holds(self) {
            return true;
        }

        while clock::now() < end {
            let next_tick = clock::now() + TICK;
            self.world.tick(end);
            for machine in self.machines.values_mut() {
                machine.reap(&mut self.world);
            }
            if holds(self) {
                // The tick has skipped to the next event, but the next command comes before that.
                clock::set(next_tick);
                return true;
            }
        }
        false
    }

    /// Does some work with a new client of the administrator.
    pub(super) fn administer<T, F>(
        &mut self,
        work: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T, Refusal>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Refusal>> + Send + 'static,
    {
        let client = &mut self.world.clients[ADMINISTRATOR];
        let connecting = client.start(&self.world.network);
        let builder = with_timeouts(connecting.with_wall(clock::wall_micros).builder());
        let result = client.host.spawn(async move {
            let end = clock::now() + TIMEOUT;
            let client = timeout(TIMEOUT, builder).await.map_err(|_| timed_out())??;
            let left = end.saturating_sub(clock::now());
            let result = timeout(left, Box::pin(work(client.clone()))).await;
            client.close(CLOSING).await?;
            result.map_err(|_| timed_out())?
        });

        self.run_until(TIMEOUT + 3 * CLOSING, |_| result.lock().is_some());
        self.world.clients[ADMINISTRATOR].host.kill();
        let result = result.lock().take();
        result.expect("a client closes in time")
    }

    pub(super) fn machine(&self, name: &str) -> Result<&Machine, Refusal> {
        self.machines.get(name).ok_or_else(|| no_machine(name))
    }

    pub(super) fn start_application(
        &mut self,
        name: &str,
        principal: &str,
        ahead_seconds: i64,
    ) -> Result<(), Refusal> {
        let Some((role, subject)) = principal.split_once('/') else {
            return Err(Refusal::new(format!("`{principal}` has no role")));
        };
        let count = self.machines.len();
        if count == MACHINES_MAX && !self.machines.contains_key(name) {
            return Err(Refusal::new(format!("all {count} machines have names")));
        }

        let identity = self.identities.entry(principal.to_owned());
        let identity = identity.or_insert_with(|| self.world.new_identity(0, role, subject));
        let machine = self.machines.entry(name.to_owned()).or_insert_with(|| {
            name.clone_into(&mut self.world.clients[count].host.name);
            Machine::new(count)
        });
        machine.start(&mut self.world, identity.clone(), ahead_seconds)
    }

    pub(super) fn write(&self, name: &str, fields: &[&str]) -> Result<(), Refusal> {
        self.machine(name)?.write(&self.world, fields)
    }

    pub(super) fn kill_application(&mut self, name: &str) -> Result<(), Refusal> {
        let machine = self.machines.get_mut(name);
        let machine = machine.ok_or_else(|| no_machine(name))?;
        machine.kill(&mut self.world);
        Ok(())
    }

    fn check_broker(&self, at: usize) -> Result<(), Refusal> {
        let exists = at < self.world.brokers.len();
        exists.ok_or_else(|| Refusal::new(format!("no broker has the index {at}")))
    }

    pub(super) fn kill_broker(&mut self, at: usize) -> Result<(), Refusal> {
        self.check_broker(at)?;

        let is_power_cut = self.random.pick(&[false, true]);
        if is_power_cut {
            trace::log(&self.world.brokers[at].host.name, "loses its power");
        }
        self.world.kill(at, is_power_cut, FOREVER);
        Ok(())
    }

    pub(super) fn start_broker(&mut self, at: usize) -> Result<(), Refusal> {
        self.check_broker(at)?;

        self.world.start(at);
        let serves = self.run_until(TIMEOUT, |cluster| cluster.world.brokers[at].is_ready());
        serves.ok_or_else(|| Refusal::new("the broker runs, but does not serve yet"))
    }

    fn start_all_brokers(&mut self) -> Result<(), Refusal> {
        self.world.restart_all();
        let all_serve = |cluster: &Self| cluster.world.members().all(BrokerHost::is_ready);
        let serve = self.run_until(CALM, all_serve);
        serve.ok_or_else(|| Refusal::new("L1 not all brokers become ready"))
    }

    pub(super) fn freeze(&mut self, time: Duration) {
        for broker in &mut self.world.brokers {
            broker.host.pause_at_least(time);
        }
    }

    pub(super) fn hibernate(&mut self, time: Duration) -> Result<(), Refusal> {
        for client in &mut self.world.clients {
            client.host.pause_at_least(FOREVER);
        }
        for at in self.world.running() {
            self.world.kill(at, false, FOREVER);
        }
        clock::jump_walls(time);

        let started = self.start_all_brokers();
        for client in &mut self.world.clients {
            client.host.resume();
        }
        started
    }

    /// Ends all faults, and returns the guarantees that are violated.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        for machine in self.machines.values_mut() {
            machine.kill(&mut self.world);
        }
        for broker in &mut self.world.brokers {
            broker.host.resume();
        }
        let started = self.start_all_brokers();

        // From here on brokers are drained, which counts as an end too.
        let ends = self.world.members().filter_map(|broker| {
            let end = broker.first_end.as_ref()?;
            Some(format!("{} has ended by itself: {end:?}", broker.host.name))
        });
        let mut violations: Vec<_> = ends.collect();
        match started.and_then(|()| self.check()) {
            Ok(found) => violations.extend(found),
            Err(refusal) => violations.push(refusal.text),
        }

        violations.truncate(REPORTED_MAX);
        violations.is_empty().ok_or_else(|| violations.join("; "))
    }

    fn check(&mut self) -> Result<Vec<String>, Refusal> {
        let has_lost_power = self.world.members().any(|broker| broker.has_lost_power);
        if has_lost_power && !self.world.restart_and_kill(CALM) {
            let what = "L1 after a power cut, the brokers do not survive a restart";
            return Err(Refusal::new(what));
        }

        self.bystander.stop();
        if !self.run_until(CALM, |cluster| cluster.bystander.has_stopped()) {
            return Err(Refusal::new("L1 the bystander gets no receipt"));
        }
        let log = self.administer(|client| async move {
            caught_up(&client).await;
            Ok(bystander::read_log(&client).await?)
        });
        let log = log.map_err(|Refusal { text, .. }| {
            Refusal::new(format!(
                "L2 the replicas do not catch up, or cannot be read: {text}"
            ))
        })?;
        // The checker reports the records that are still missing.
        self.run_until(CALM, |cluster| cluster.bystander.has_received(&log));
        let mut violations = self.bystander.violations(&log);

        match drain_and_compare(&mut self.world) {
            Ok(comparison) => violations.extend(comparison.differences),
            Err(what) => violations.push(what.to_owned()),
        }
        Ok(violations)
    }
}

fn no_machine(name: &str) -> Refusal {
    Refusal::new(format!("no machine has the name {name}"))
}

fn timed_out() -> Refusal {
    Refusal {
        code: Some(ErrorCode::TIMEOUT),
        text: format!("no result within {TIMEOUT:?}"),
    }
}
