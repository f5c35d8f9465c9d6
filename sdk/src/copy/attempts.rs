//! Repeats work with the leader of a partition until it succeeds, fails for good, or its time is
//! over.

use std::time::Duration;

use quorate_protocol::{BrokerId, ErrorCode};

use crate::connection::Rejected;
use crate::copy::partition::StoredPartition;
use crate::error::{Error, Result};
use crate::routing::leadership::LeaderAttempts;
use crate::runtime::timers::Timers;
use crate::timeouts::silence::SilenceTimer;
use crate::topology::partition;

/// The attempts of one call, until it has made no progress for `client.request_timeout_ms`.
pub(super) struct TimedAttempts<'a> {
    of: &'a StoredPartition,
    attempts: LeaderAttempts,
    silence: SilenceTimer,
    failure: Option<Error>,
}

impl<'a> TimedAttempts<'a> {
    pub(super) fn new(of: &'a StoredPartition) -> Self {
        let core = of.core();
        Self {
            of,
            attempts: LeaderAttempts::new(core),
            silence: core.silence_timer(),
            failure: None,
        }
    }

    /// The timer to which the work reports its progress.
    pub(super) fn silence(&self) -> SilenceTimer {
        self.silence.clone()
    }

    fn left(&self) -> Duration {
        self.silence.left(self.of.core().pool.request_timeout())
    }

    /// Waits until the partition has a leader.
    pub(super) async fn leader(&mut self) -> Result<BrokerId> {
        loop {
            let (executor, left) = (&self.of.core().executor, self.left());
            let found = executor.timeout(left, Box::pin(self.find_leader())).await;
            match found {
                Ok(Ok(leader)) => return Ok(leader),
                Ok(Err(error)) => self.failed(error.into()).await?,
                Err(_) => return Err(self.timeout()),
            }
        }
    }

    async fn find_leader(&mut self) -> Result<BrokerId> {
        let (core, place) = (self.of.core(), self.of.place());
        let mut topic = core
            .topic_with_id(place.name, place.topic, "the copy")
            .await?;
        if partition(&topic, place.partition).is_none() {
            topic = core.topic_now(place.name, false).await?;
        }
        let leader = self.attempts.leader(place);
        match partition(&topic, place.partition) {
            Some(_) => leader,
            None => Err(Error::new(
                ErrorCode::UNKNOWN_PARTITION,
                "the topic has no such partition",
            )),
        }
    }

    /// Makes one attempt. `None`: it has failed, and the next one may begin.
    pub(super) async fn run<T>(
        &mut self,
        leader: BrokerId,
        work: impl Future<Output = Result<T, Rejected>>,
    ) -> Result<Option<T>> {
        let core = self.of.core();
        let work = Box::pin(core.while_leader_unchanged(self.of.place(), leader, work));
        let limit = core.pool.request_timeout();
        match self.silence.within(&core.executor, limit, work).await {
            Some(Ok(done)) => Ok(Some(done)),
            Some(Err(rejected)) => self
                .failed(rejected.retry_if_topic_unknown())
                .await
                .map(|()| None),
            None => Err(self.timeout()),
        }
    }

    async fn failed(&mut self, Rejected { error, leader }: Rejected) -> Result<()> {
        self.silence.note_failed_attempt();
        let error = self.of.locate(error);
        let (core, left) = (self.of.core(), self.left());
        if !error.is_retryable() || left.is_zero() {
            return Err(error);
        }
        let wait = self.attempts.wait(self.of.place(), &error, leader);
        if core.executor.timeout(left, Box::pin(wait)).await.is_err() {
            return Err(error);
        }
        self.failure = Some(error);
        Ok(())
    }

    fn timeout(&mut self) -> Error {
        self.failure.take().unwrap_or_else(|| {
            let core = self.of.core();
            let limit = core.options.client.request_timeout;
            let message = format!("no answer within {limit:?} (client.request_timeout_ms)");
            let error = Error::new(ErrorCode::TIMEOUT, message);
            self.of
                .locate(error)
                .because(core.obstacle(self.of.place(), None))
        })
    }
}
