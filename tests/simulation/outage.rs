//! A long outage of the workers' database, for groups with default settings in every order.
//!
//! Meanwhile the brokers lose power, the operator pauses the groups, a second group redrives a
//! dead letter, and a delayed job is removed. One job runs throughout, and one key has half of all
//! jobs. In the end each job was done once, and in its order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, Group, GroupRecord, Message, Start};
use quorate_protocol::{DELIVER_AT_HEADER, FEATURE_LEVELS};

use crate::command::Batch;
use crate::world::{World, world_directory};
use crate::{clock, interpose, trace};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const FEW_JOBS: u64 = 12;
const KEYS: u64 = 1_000;
/// G6, "Outages": "work is back at its full rate at most two minutes after the outage".
const RECOVERY: Duration = Duration::from_secs(120);
/// The failures of a group, besides two for each second: those until the breaker is at its slowest.
const FIRST_FAILURES: u64 = 1_600;

/// What the handlers of one group have done.
#[derive(Default)]
struct Work {
    failures: u64,
    done: BTreeSet<u64>,
    /// The last job of each key, or of the partition.
    last: BTreeMap<Vec<u8>, u64>,
    violations: Vec<String>,
}

struct Worker {
    name: String,
    order: &'static str,
    jobs: u64,
    /// Whether it answers with receipts, as workers over HTTP do.
    by_receipt: bool,
    is_up: AtomicBool,
    work: Mutex<Work>,
}

impl Worker {
    async fn run(self: Arc<Self>, client: Client, mut group: Group) {
        let mut long_jobs = Vec::new();
        loop {
            let job = match group.next().await.unwrap() {
                Err(error) if error.gap().is_some() => continue,
                job => job.unwrap(),
            };

            match job.text() {
                Some("long") if self.order != "partition" => long_jobs.push(job),
                Some("long") => job.ack(),
                _ if self.is_up.load(Relaxed) => self.finish(job),
                _ => self.fail(&client, job).await,
            }
        }
    }

    async fn fail(&self, client: &Client, job: GroupRecord) {
        self.work.lock().failures += 1;
        if !self.by_receipt {
            return job.nack(None);
        }

        let receipt = job.into_receipt().unwrap();
        while client
            .settle(&self.name)
            .nack(receipt, "the database is down", None)
            .await
            .is_err()
        {
            tokio::time::sleep(SECOND).await;
        }
    }

    fn finish(&self, job: GroupRecord) {
        let number: u64 = job
            .text()
            .unwrap()
            .parse()
            .expect("a removed job is not delivered");
        let scope = job
            .key
            .as_deref()
            .filter(|_| self.order == "key")
            .unwrap_or_default();

        let mut work = self.work.lock();
        if !work.done.insert(number) {
            work.violations.push(format!("job {number} was done twice"));
        }
        if work.last.insert(scope.to_vec(), number) > Some(number) && self.order != "none" {
            work.violations.push(format!("job {number} was overtaken"));
        }
        job.ack();
    }
}

/// Returns whether all checks hold.
pub(crate) fn run(batch: &Batch, jobs: u64) -> bool {
    interpose::enable(0);
    std::thread::scope(|scope| {
        let simulation = std::thread::Builder::new().stack_size(crate::batch::STACK_BYTES);
        simulation
            .spawn_scoped(scope, || simulate(batch, jobs))
            .unwrap()
            .join()
            .is_ok()
    })
}

/// Runs a task on the first client, and waits for its success.
pub(crate) fn call<T: Send + 'static>(
    world: &mut World,
    task: impl Future<Output = quorate::Result<T>> + Send + 'static,
) -> T {
    let result = world.clients[0].host.spawn(task);
    world
        .wait(10 * MINUTE, &result)
        .expect("the cluster answers")
        .unwrap()
}

fn simulate(batch: &Batch, many_jobs: u64) {
    let dir = world_directory();
    trace::begin(None, false);
    let mut world = World::new(0, dir.path(), batch.brokers, 0, 0, 1);
    let connecting = world.clients[0].start(&world.network);
    let client = call(&mut world, async move { Ok(connecting.connect().await) });
    let mut workers = Vec::new();
    for jobs in [FEW_JOBS, many_jobs] {
        call(&mut world, fill(client.clone(), jobs));
        workers.extend(call(&mut world, start_workers(client.clone(), jobs)));
    }

    let began = clock::now();
    let half = Duration::from_secs(batch.seconds) / 2;
    world.run_for(half);
    pause_over_a_power_cut(&mut world, &client, &workers);
    for jobs in [FEW_JOBS, many_jobs] {
        call(&mut world, remove_and_redrive(client.clone(), jobs));
    }
    world.run_for(half);

    let ended = clock::now();
    workers
        .iter()
        .for_each(|worker| worker.is_up.store(true, Relaxed));
    let have_done = |most: u64| {
        workers
            .iter()
            .all(|worker| worker.work.lock().done.len() as u64 >= worker.jobs.min(most))
    };
    let has_resumed = world.wait_until(RECOVERY, |_| have_done(KEYS));
    let resumed = clock::now() - ended;
    world.wait_until(10 * MINUTE, |_| have_done(u64::MAX));
    println!(
        "after an outage of {:.0?}: back in {resumed:.0?}, done in {:.0?}",
        ended - began,
        clock::now() - ended
    );
    world.run_for(10 * SECOND);

    for worker in &workers {
        let work = worker.work.lock();
        println!(
            "{}: {} failed attempts, {} done",
            worker.name,
            work.failures,
            work.done.len()
        );
        assert_eq!(work.violations.first(), None);
        assert_eq!(work.done.len() as u64, worker.jobs);
        assert!((1..FIRST_FAILURES + 2 * (ended - began).as_secs()).contains(&work.failures));
    }
    assert!(has_resumed);
}

fn topic(jobs: u64) -> String {
    format!("jobs-{jobs}")
}

async fn fill(client: Client, jobs: u64) -> quorate::Result<()> {
    let admin = client.admin();
    while !admin
        .cluster_status()
        .await
        .is_ok_and(|status| status.feature_level == *FEATURE_LEVELS.end())
    {
        tokio::time::sleep(SECOND).await;
    }
    admin.create_topic("failed").if_not_exists().await?;
    admin.create_topic(&topic(jobs)).await?;

    let producer = client.producer(&topic(jobs)).await?;
    let delayed = Message::new("delayed")
        .key("0")
        .header(DELIVER_AT_HEADER, u64::MAX.to_string());
    let numbered = (0..jobs).map(|number| {
        let key = if number % 2 == 0 { 0 } else { number % KEYS };
        Message::new(number.to_string()).key(key.to_string())
    });
    for message in [delayed, Message::new("long")].into_iter().chain(numbered) {
        drop(producer.send(message).await?);
    }
    producer.flush().await
}

async fn start_workers(client: Client, jobs: u64) -> quorate::Result<Vec<Arc<Worker>>> {
    let mut workers = Vec::new();
    for (order, by_receipt) in [
        ("partition", false),
        ("key", false),
        ("none", false),
        ("none", true),
    ] {
        let name = format!(
            "{order}-{jobs}{}",
            if by_receipt { "-receipts" } else { "" }
        );
        let group = client
            .group(&name)
            .topics([topic(jobs)])
            .set("group.order", order)
            .await?;
        let worker = Arc::new(Worker {
            name,
            order,
            jobs,
            by_receipt,
            is_up: AtomicBool::new(false),
            work: Mutex::default(),
        });

        tokio::spawn(Arc::clone(&worker).run(client.clone(), group));
        workers.push(worker);
    }
    Ok(workers)
}

fn pause_over_a_power_cut(world: &mut World, client: &Client, workers: &[Arc<Worker>]) {
    for worker in workers {
        let admin = client.admin();
        let name = worker.name.clone();
        call(world, async move {
            admin.pause_group(&name, Some(2 * MINUTE)).await
        });
    }
    world.run_for(5 * SECOND);
    let failures = || Vec::from_iter(workers.iter().map(|worker| worker.work.lock().failures));
    let before = failures();

    for at in world.running() {
        world.kill(at, true, SECOND);
    }
    world.run_for(30 * SECOND);
    let began = clock::now();
    assert!(world.restart_and_kill(20 * SECOND), "a restart has failed");
    world.run_for((began + MINUTE).saturating_sub(clock::now()));

    assert_eq!(failures(), before, "a paused group has used attempts");
}

async fn remove_and_redrive(client: Client, jobs: u64) -> quorate::Result<()> {
    let admin = client.admin();
    admin
        .delete_records(&topic(jobs), Start::Last(jobs + 1))
        .await?;

    let name = format!("mail-{jobs}");
    let mut mail = client
        .group(&name)
        .topics([topic(jobs)])
        .set("group.dead_letter", "failed")
        .await?;
    mail.next().await.unwrap()?.ack();
    mail.next().await.unwrap()?.reject("the sender is refused");
    mail.commit().await?;
    mail.close().await;

    assert_eq!(admin.redrive_dead_letters(&name).await?, 1);
    Ok(())
}
