//! A topic gets more partitions several times, under load and while brokers and workers fail. Each
//! reader must get the messages of a key in their order, and the topic must have each once.
//!
//! Every fifth seed has no faults. There, no publish may wait longer than a second.

mod readers;
mod writers;

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::Client;
use quorate_checker::KeyOrderChecker;
use quorate_protocol::FEATURE_LEVELS;
use tokio::time::sleep;

use crate::batch::{SIMULATE, STACK_BYTES};
use crate::outage::call;
use crate::random::Random;
use crate::world::{World, world_directory};
use crate::{interpose, trace};

const TOPIC: &str = "orders";
/// The names of the groups are their orders.
const GROUPS: [&str; 2] = ["partition", "key"];
const SECOND: Duration = Duration::from_secs(1);
const GROWTHS: usize = 3;
/// The first client publishes and subscribes, and the others are members of both groups.
const CLIENTS: u8 = 3;
const FINISH_TIME_MAX: Duration = Duration::from_secs(180);

/// What the clients of a history have seen.
#[derive(Default)]
struct Observed {
    is_stopped: bool,
    /// The messages of each writer that has ended.
    written: Vec<u64>,
    readers: BTreeMap<&'static str, KeyOrderChecker>,
    longest_publish: Duration,
    repeated_ids: u64,
    violations: Vec<String>,
}

type Shared = Arc<Mutex<Observed>>;

/// Returns whether all checks hold.
pub(crate) fn run(seeds: Range<u64>, aloud: bool) -> bool {
    if seeds.end != seeds.start + 1 {
        return seeds.filter(|seed| !passes_in_a_process(*seed)).count() == 0;
    }
    interpose::enable(seeds.start);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let simulation = thread.spawn(move || simulate(seeds.start, aloud));
    simulation.unwrap().join().unwrap_or(false)
}

/// A process has one simulated clock.
fn passes_in_a_process(seed: u64) -> bool {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--growth", "--seed", &seed.to_string()]);
    let passes = command.status().unwrap().success();

    if !passes {
        println!("To repeat it: {SIMULATE} --growth --seed {seed} --aloud");
    }
    passes
}

fn simulate(seed: u64, aloud: bool) -> bool {
    let dir = world_directory();
    trace::begin(None, aloud);
    let mut history = GrowthHistory::begin(seed, World::new(seed, dir.path(), 3, 0, 0, CLIENTS));
    for _ in 0..GROWTHS {
        history.grow();
    }
    history.finish();

    let seen = history.shared.lock();
    println!(
        "--growth --seed {seed}: {:?} partitions, {} messages, {} repeated ids, the longest \
         publish took {} ms{}",
        history.counts,
        seen.written.iter().sum::<u64>(),
        seen.repeated_ids,
        seen.longest_publish.as_millis(),
        if history.has_faults {
            " with faults"
        } else {
            ""
        },
    );
    for violation in &seen.violations {
        println!("  FAILED: {violation}");
    }
    seen.violations.is_empty()
}

struct GrowthHistory {
    world: World,
    client: Client,
    shared: Shared,
    random: Random,
    has_faults: bool,
    /// The numbers of partitions so far.
    counts: Vec<u32>,
}

impl GrowthHistory {
    fn begin(seed: u64, mut world: World) -> Self {
        let mut random = Random::new(seed, "growth");
        let partitions = random.pick(&[1, 1, 2, 3]);
        let connecting = world.clients[0].start(&world.network);
        let client = call(&mut world, async move {
            create(connecting.connect().await, partitions).await
        });

        let shared = Shared::default();
        let host = &world.clients[0].host;
        host.spawn(writers::publish(client.clone(), seed, shared.clone()));
        host.spawn(writers::spool(client.clone(), seed, shared.clone()));
        for reader in ["subscription", "ordered subscription"] {
            host.spawn(readers::subscribe(client.clone(), reader, shared.clone()));
        }

        let mut history = Self {
            world,
            client,
            shared,
            random,
            has_faults: !seed.is_multiple_of(5),
            counts: vec![partitions],
        };
        (1..CLIENTS).for_each(|worker| history.start_worker(worker.into()));
        history.world.run_for(2 * SECOND);
        // The first receipts have waited for connections and elections.
        history.shared.lock().longest_publish = Duration::ZERO;
        history
    }

    fn start_worker(&mut self, worker: usize) {
        let (shared, seed) = (self.shared.clone(), self.random.next());
        let connecting = self.world.clients[worker].start(&self.world.network);
        self.world.clients[worker].host.spawn(async move {
            let client = connecting.connect().await;
            let [one, other] = GROUPS.map(|group| readers::work(&client, group, seed, &shared));
            tokio::join!(one, other);
        });
    }

    fn run_millis(&mut self, range: Range<u64>) {
        let time = Duration::from_millis(self.random.within(range));
        self.world.run_for(time);
    }

    fn grow(&mut self) {
        let before = *self.counts.last().unwrap();
        let count = self.random.pick(&[before * 2, before + 1, before + 2]);
        self.counts.push(count);

        let admin = self.client.admin();
        let changed = self.world.clients[0].host.spawn(async move {
            while let Err(error) = admin.alter_topic(TOPIC).partitions(count).await {
                trace::log("operator", &error.to_string());
                sleep(SECOND / 10).await;
            }
        });
        if self.has_faults {
            // A growth takes about a tenth of a second, so the fault meets any of its steps.
            self.run_millis(0..200);
            self.inject_fault();
        }
        self.world
            .wait(FINISH_TIME_MAX, &changed)
            .expect("the topic grows");

        // Half of the changes follow the last one directly.
        let pause = self.random.pick(&[1, 3_000]);
        self.run_millis(0..pause);
    }

    fn inject_fault(&mut self) {
        let broker = self.random.pick(&[0, 1, 2]);
        let down = Duration::from_millis(self.random.within(100..4_000));
        let is_power_cut = self.random.pick(&[false, true]);
        match self.random.within(0..6) {
            0..3 => self.world.kill(broker, is_power_cut, down),
            3 => (0..3).for_each(|broker| self.world.kill(broker, is_power_cut, down)),
            4 => self.world.isolate(broker),
            _ => {
                let worker = self.random.pick(&[1, 2]);
                self.world.clients[worker].host.kill();
                self.start_worker(worker);
            }
        }
        self.world.run_for(down);
        self.world.reunite();
    }

    fn finish(&mut self) {
        self.world.run_for(3 * SECOND);
        let shared = self.shared.clone();
        shared.lock().is_stopped = true;
        let has_written = |_: &World| shared.lock().written.len() == 2;
        let has_written = self.world.wait_until(FINISH_TIME_MAX, has_written);

        let late = readers::subscribe(self.client.clone(), "late subscription", shared.clone());
        self.world.clients[0].host.spawn(late);
        self.world.run_for(SECOND);
        let total: u64 = shared.lock().written.iter().sum();
        let is_done = |_: &World| {
            shared
                .lock()
                .readers
                .values()
                .all(|one| one.done() >= total)
        };
        self.world.wait_until(FINISH_TIME_MAX, is_done);
        // A message that is stored twice may be the last one.
        self.world.run_for(2 * SECOND);

        let client = self.client.clone();
        let topic = call(
            &mut self.world,
            async move { client.admin().topic(TOPIC).await },
        );
        let mut seen = shared.lock();
        let mut found = Vec::new();
        for (name, reader) in &seen.readers {
            let done = reader.done();
            found.extend(reader.violation().map(|what| format!("{name}: {what}")));
            found.extend((done != total).then(|| format!("{name}: {done} of {total} are done")));
        }
        let checks = [
            (has_written, "a writer has not finished"),
            (seen.readers.len() == 5, "a reader has not begun"),
            (
                self.counts.last() == Some(&(topic.partitions.len() as u32)),
                "partitions are missing",
            ),
            (
                self.has_faults || seen.longest_publish <= SECOND,
                "a publish has waited too long",
            ),
        ];
        let failed = checks.into_iter().filter(|(holds, _)| !holds);
        found.extend(failed.map(|(_, what)| what.to_owned()));
        seen.violations.extend(found);
    }
}

async fn create(client: Client, partitions: u32) -> quorate::Result<Client> {
    let admin = client.admin();
    let is_final = async || {
        let status = admin.cluster_status().await;
        status.is_ok_and(|status| status.feature_level == *FEATURE_LEVELS.end())
    };
    while !is_final().await {
        sleep(SECOND).await;
    }

    admin.create_topic(TOPIC).partitions(partitions).await?;
    for group in GROUPS {
        admin.create_group(group).set("order", group).await?;
    }
    Ok(client)
}
