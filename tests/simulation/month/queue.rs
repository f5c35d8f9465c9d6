//! A cluster with one group, its producer, and workers that are restarted after each crash.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Message, Producer};
use quorate_protocol::FEATURE_LEVELS;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::month::MINUTE;
use crate::month::jobs::{JobHandler, JobHistory, JobKind, TIMEOUT};
use crate::month::manual::{FIRST_BACKOFF, RETRY_PARTS};
use crate::month::workers::{NAME, TakeMember, WorkerKind, run_member};
use crate::outage::call;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);
/// All workers together could do this many good jobs in a second, and get a tenth of that.
const CAPACITY: u32 = 20;
const JOBS_PER_SECOND: usize = 2;
/// Good jobs have this many keys. Each bad or very slow job has its own. The outage reaches all of them, and the
/// responses of two crashed callers of `take` hold less than a tenth.
const KEYS: usize = 199;
/// In partition order, bad jobs have partitions of their own. The last is for those that crash.
const BLOCKED_PARTITIONS: usize = 13;
/// How often each job of the pile has failed when the workers start.
const PILE_ATTEMPTS: u32 = 5;

#[derive(Debug, Clone, Copy)]
pub(super) struct QueueShape {
    pub(super) order: &'static str,
    pub(super) worker: WorkerKind,
    /// The number of brokers, of workers, and of partitions with good jobs.
    pub(super) size: usize,
    /// The jobs that each worker handles at a time.
    pub(super) slots: usize,
}

impl QueueShape {
    pub(super) const fn handlers(self) -> u32 {
        (self.size * self.slots) as u32
    }

    /// G6: "In their turn, bad jobs can occupy all handlers, or a whole batch, for one attempt
    /// each."
    pub(super) fn turn_of_bad_jobs(self) -> Duration {
        TIMEOUT * self.worker.batch_size()
    }

    /// G6: a first retry waits for its backoff, for a handler that is in a turn of bad jobs, and
    /// for those that were leased before it. Most batches are mixed, so a minute has to be enough.
    pub(super) fn first_retry_time_max(self) -> Duration {
        (FIRST_BACKOFF + 2 * self.turn_of_bad_jobs()).min(MINUTE)
    }

    /// G6: the time in which all handlers do this work, if it gets half of their time.
    pub(super) fn time_in_half(self, work: Duration) -> Duration {
        work * RETRY_PARTS / self.handlers()
    }
}

pub(super) struct SimulatedQueue {
    pub(super) world: World,
    pub(super) handler: Arc<JobHandler>,
    pub(super) shape: QueueShape,
    client: Client,
    producer: Producer,
    gateway: Option<Arc<TakeMember>>,
    /// The workers that start in the next second.
    stopped: Vec<usize>,
    /// Ends the callers of `take`, which have no hosts of their own.
    callers: CancellationToken,
    pub(super) has_steady_load: bool,
}

impl SimulatedQueue {
    pub(super) fn new(shape: QueueShape, seed: u64, dir: &Path) -> Self {
        let mut world = World::new(seed, dir, shape.size as u16, 0, 0, shape.size as u8 + 1);
        let connecting = world.clients[0].start(&world.network);
        let client = call(&mut world, async move { Ok(connecting.connect().await) });
        let producer = call(&mut world, create(client.clone(), shape));
        let gateway = (shape.worker == WorkerKind::Take)
            .then(|| call(&mut world, TakeMember::join(client.clone())));

        let handler = JobHandler {
            work_time: SECOND * shape.handlers() / CAPACITY,
            seen: Default::default(),
        };
        Self {
            world,
            handler: Arc::new(handler),
            shape,
            client,
            producer,
            gateway,
            stopped: (1..=shape.size).collect(),
            callers: CancellationToken::new(),
            has_steady_load: true,
        }
    }

    pub(super) fn published(&self) -> usize {
        self.handler.seen.lock().jobs.len()
    }

    /// Publishes jobs to the first `partitions`, and returns their numbers.
    pub(super) fn publish(
        &self,
        count: usize,
        partitions: usize,
        kind_of: impl Fn(usize) -> JobKind,
    ) -> Range<usize> {
        let numbers = self.published()..self.published() + count;
        let mut messages = Vec::new();
        for number in numbers.clone() {
            let kind = kind_of(number);
            messages.push(self.message(number, kind, number % partitions));
            self.handler.seen.lock().jobs.push(JobHistory {
                kind,
                attempts: Vec::new(),
                failures: 0,
                is_done: false,
            });
        }

        let producer = self.producer.clone();
        self.world.clients[0].host.spawn(async move {
            for message in messages {
                drop(producer.send(message).await.unwrap());
            }
        });
        numbers
    }

    fn message(&self, number: usize, kind: JobKind, usual_partition: usize) -> Message {
        let last = BLOCKED_PARTITIONS - 1;
        let partition = match kind {
            _ if kind.can_succeed() || self.shape.order != "partition" => usual_partition,
            JobKind::KillsItsWorker => self.shape.size + last,
            _ => self.shape.size + number % last,
        };
        let is_slow = matches!(kind, JobKind::RateLimited | JobKind::TenMinutes);
        let key = if kind.can_succeed() && !is_slow {
            format!("{partition}-{}", number % KEYS)
        } else {
            number.to_string()
        };

        Message::new(number.to_string())
            .key(key)
            .partition(partition as u32)
    }

    /// Lets each job of a work queue fail several times, in place of the weeks before the test.
    pub(super) fn age_pile(&mut self) {
        let jobs = self.published();
        let client = self.client.clone();

        call(&mut self.world, async move {
            let mut group = client.group(NAME).topics([NAME]).await?;
            for _ in 0..PILE_ATTEMPTS {
                let mut held = Vec::new();
                while held.len() < jobs {
                    held.extend(group.next_batch(jobs).await?);
                }
                for job in held {
                    job.nack(Some(Duration::ZERO));
                }
            }
            group.close().await;
            Ok(())
        });
    }

    /// Runs the steady load for a time.
    pub(super) fn run_for(&mut self, time: Duration) {
        for _ in 0..time.as_secs() {
            self.run_a_second();
        }
    }

    /// Runs the steady load until `percent` of the good ones among these jobs are done. Returns how
    /// long that has taken, or gives up with a time that is longer than `limit`.
    pub(super) fn run_until_done(
        &mut self,
        jobs: &Range<usize>,
        percent: usize,
        limit: Duration,
    ) -> Duration {
        let began = clock::now();
        let allowed = self.unfinished(jobs) * (100 - percent) / 100;

        while self.unfinished(jobs) > allowed && clock::now() <= began + limit {
            self.run_a_second();
        }
        clock::now() - began
    }

    /// G6: the time in which the good ones of these jobs get done, if retries take half of the time
    /// and one more turn. The jobs are in so many partitions.
    pub(super) fn time_beside_retries(&self, jobs: &Range<usize>, partitions: usize) -> Duration {
        let has_partition_order = self.shape.order == "partition";
        let seen = self.handler.seen.lock();
        let open = seen.jobs[jobs.clone()].iter().filter(|job| !job.is_done);
        let work = open.map(|job| match job.kind {
            JobKind::Good | JobKind::FailsOnce => self.handler.work_time,
            JobKind::MayFail { work_ms, .. } => Duration::from_millis(work_ms),
            // "The first attempt of a bad job is no retry".
            JobKind::TimesOut if job.attempts.is_empty() && !has_partition_order => TIMEOUT,
            _ => Duration::ZERO,
        });
        let work: Duration = work.sum();

        let time = if has_partition_order {
            work * RETRY_PARTS / partitions as u32
        } else {
            self.shape.time_in_half(work)
        };
        time + self.shape.turn_of_bad_jobs()
    }

    /// In partition order, a job that fails once stops its partition for its backoff, and bad jobs
    /// may begin a turn meanwhile. Returns that time for these jobs in so many partitions.
    pub(super) fn time_of_stops(&self, jobs: &Range<usize>, partitions: usize) -> Duration {
        if self.shape.order != "partition" {
            return Duration::ZERO;
        }

        let seen = self.handler.seen.lock();
        let open = seen.jobs[jobs.clone()].iter().filter(|job| !job.is_done);
        let stops = open.filter(|job| job.kind == JobKind::FailsOnce).count();
        (FIRST_BACKOFF + self.shape.turn_of_bad_jobs()) * stops.div_ceil(partitions) as u32
    }

    pub(super) fn unfinished(&self, jobs: &Range<usize>) -> usize {
        let seen = self.handler.seen.lock();
        let jobs = seen.jobs[jobs.clone()].iter();
        jobs.filter(|job| job.kind.can_succeed() && !job.is_done)
            .count()
    }

    fn run_a_second(&mut self) {
        for worker in std::mem::take(&mut self.stopped) {
            self.start_worker(worker);
        }
        if self.has_steady_load {
            self.publish(JOBS_PER_SECOND, self.shape.size, usual_kind);
        }

        let end = clock::now() + SECOND;
        while clock::now() < end {
            self.world.tick(end);

            let crashed = std::mem::take(&mut self.handler.seen.lock().crashed);
            for worker in crashed {
                // A caller of `take` runs on the host of its gateway, and only stops answering.
                self.world.clients[worker].host.kill();
                self.stopped.push(worker);
            }
        }
    }

    /// Kills all workers. They start again in the next second.
    pub(super) fn restart_workers(&mut self) {
        std::mem::take(&mut self.callers).cancel();
        for worker in 1..=self.shape.size {
            self.world.clients[worker].host.kill();
            self.stopped.push(worker);
        }
    }

    /// Starts another gateway with one caller, on a host that callers of `take` leave unused.
    pub(super) fn start_second_gateway(&mut self) {
        let handler = Arc::clone(&self.handler);
        let connecting = self.world.clients[1].start(&self.world.network);
        self.world.clients[1].host.spawn(async move {
            let gateway = TakeMember::join(connecting.connect().await).await.unwrap();
            gateway.run_caller(handler, 1).await;
        });
    }

    pub(super) fn kill_second_gateway(&mut self) {
        self.world.clients[1].host.kill();
    }

    fn start_worker(&mut self, worker: usize) {
        let handler = Arc::clone(&self.handler);
        if let Some(gateway) = &self.gateway {
            let caller = Arc::clone(gateway).run_caller(handler, worker);
            let killed = self.callers.clone();
            self.world.clients[0].host.spawn(async move {
                killed.run_until_cancelled(caller).await;
            });
            return;
        }

        let shape = self.shape;
        let connecting = self.world.clients[worker].start(&self.world.network);
        self.world.clients[worker].host.spawn(async move {
            run_member(connecting.connect().await, handler, worker, shape).await;
        });
    }
}

/// One job in a hundred always fails, and about four fail once.
pub(super) const fn usual_kind(number: usize) -> JobKind {
    match (number % 200, number % 23) {
        (0, _) => JobKind::TimesOut,
        (100, _) => JobKind::FailsAtOnce,
        (_, 0) => JobKind::FailsOnce,
        _ => JobKind::Good,
    }
}

async fn create(client: Client, shape: QueueShape) -> quorate::Result<Producer> {
    let admin = client.admin();
    while !admin
        .cluster_status()
        .await
        .is_ok_and(|status| status.feature_level == *FEATURE_LEVELS.end())
    {
        tokio::time::sleep(SECOND).await;
    }

    let blocked = if shape.order == "partition" {
        BLOCKED_PARTITIONS
    } else {
        0
    };
    admin
        .create_topic(NAME)
        .partitions((shape.size + blocked) as _)
        .await?;
    admin.create_group(NAME).set("order", shape.order).await?;
    client.producer(NAME).await
}
