//! A WebSocket's worker with one slot, together with its gateway.
//!
//! The simulator runs no gateway, so this file imitates one on top of the real member: it stores
//! the lease of each job, and takes jobs ahead for a fast worker. The connection takes no time.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::{Group, GroupRecord};
use quorate_protocol::HoldMode;
use tokio::time::sleep;

use crate::clock;
use crate::month::jobs::JobHandler;
use crate::month::manual::{AHEAD_TIME, AHEAD_WAIT_MAX, SESSION};
use crate::month::workers::{WorkerKind, handle, remote_worker};

/// How often the gateway measures the worker's rate.
const INTERVAL: Duration = Duration::from_millis(100);
/// After so many failures in a row, Node gives back the jobs that it has ahead.
const FAILURES_AHEAD_MAX: u32 = 2;

/// The jobs with stored leases that have not started, and how many there may be.
#[derive(Default)]
struct Window {
    /// Each with the time at which its lease was stored.
    waiting: VecDeque<(GroupRecord, Duration)>,
    ahead_max: usize,
    /// Those of this interval.
    answers: u32,
    failures_in_a_row: u32,
}

impl Window {
    fn note_answer(&mut self, is_done: bool) {
        self.answers += 1;
        self.failures_in_a_row = if is_done {
            0
        } else {
            self.failures_in_a_row + 1
        };
    }

    fn end_interval(&mut self) {
        let answers = std::mem::take(&mut self.answers);
        self.ahead_max = (AHEAD_TIME * answers).div_duration_f64(INTERVAL) as usize;
    }

    fn forget_rate(&mut self) {
        self.answers = 0;
        self.ahead_max = 0;
    }

    /// The next job that the member still holds.
    fn pop(&mut self) -> Option<GroupRecord> {
        let mut jobs = std::iter::from_fn(|| self.waiting.pop_front());
        jobs.find_map(|(job, _)| job.extend().then_some(job))
    }

    /// Gives back the jobs that the running one keeps waiting for too long. The gateway decides
    /// that by the rate, and Node by the time.
    fn give_back(&mut self, kind: WorkerKind) {
        let oldest = self.waiting.front();
        let is_stale = oldest.is_some_and(|(_, since)| clock::now() - *since >= AHEAD_WAIT_MAX);
        let kept = match kind {
            WorkerKind::Node if is_stale || self.failures_in_a_row >= FAILURES_AHEAD_MAX => 0,
            WorkerKind::Node => usize::MAX,
            _ => 2 * self.ahead_max,
        };

        let surplus = self.waiting.drain(kept.min(self.waiting.len())..);
        surplus.for_each(|(job, _)| job.requeue());
    }
}

/// Ends with the task, or never if there is none.
async fn finish<T>(task: &mut Option<Pin<Box<impl Future<Output = T> + ?Sized>>>) -> T {
    let Some(running) = task else {
        return pending().await;
    };
    let output = running.await;
    *task = None;
    output
}

pub(super) async fn run(mut group: Group, handler: &JobHandler, worker: usize, kind: WorkerKind) {
    let mut window = Window::default();
    let mut unstored = Vec::new();
    let mut storing = None;
    let mut being_stored = 0;
    let mut running = None;
    let mut interval_end = clock::now();

    loop {
        if running.is_none()
            && let Some(job) = window.pop()
        {
            handler.receive([&*job]);
            running = Some(handle(handler, worker, job).boxed());
        }
        if group.is_failing() {
            window.forget_rate();
        }
        window.give_back(kind);
        handler.note_ahead(window.waiting.len());

        if storing.is_none() && !unstored.is_empty() {
            being_stored = unstored.len();
            let jobs = std::mem::take(&mut unstored);
            let request = group.store_leases(jobs, HoldMode::KEEP, SESSION, &remote_worker());
            storing = Some(request.boxed());
        }
        let leased = window.waiting.len() + usize::from(running.is_some());
        let taken = unstored.len() + being_stored + leased;
        group.set_free_slots((1 + window.ahead_max).saturating_sub(taken));

        let is_idle = window.answers == 0 && window.ahead_max == 0 && window.waiting.is_empty();
        tokio::select! {
            biased;
            is_done = finish(&mut running) => {
                if is_idle {
                    interval_end = clock::now() + INTERVAL;
                }
                window.note_answer(is_done);
            }
            stored = finish(&mut storing) => {
                being_stored = 0;
                // After an error, the member has given the jobs back.
                let jobs = stored.into_iter().flatten();
                window.waiting.extend(jobs.map(|(job, _)| (job, clock::now())));
            }
            () = sleep(interval_end.saturating_sub(clock::now())), if !is_idle => {
                interval_end = clock::now() + INTERVAL;
                window.end_interval();
            }
            job = group.next_independent() => unstored.push(job.unwrap().unwrap()),
        }
    }
}
