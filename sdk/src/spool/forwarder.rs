//! The task that forwards a spool: asks the partitions for its positions, runs a round, and begins
//! again after a failure, as it does after a crash.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_protocol::internal::Backoff;
use quorate_protocol::{ErrorCode, FindSpool, PartitionId, SpoolFound, TopicId, TopicInfo, rpc};
use tokio::time::timeout;

use crate::connection::{Link, Rejected};
use crate::error::{Error, Result};
use crate::producer::Compressor;
use crate::routing::leadership::LeaderAttempts;
use crate::runtime::random::random;
use crate::spool::ledger::{PositionCheck, SpoolLedger, blocks};
use crate::spool::reader::SpoolReader;
use crate::spool::reconcile::{ForwardPlan, PositionSurvey};
use crate::spool::round;
use crate::spool::router::{KnownRefusals, SpoolRouter};
use crate::spool::shared::SpoolShared;
use crate::spool::store::SpoolStore;
use crate::spool::stream::{ForwardStop, TriedPartition, with_leader};
use crate::topology::PartitionRef;

/// The first wait of a blocked spool between two attempts.
const BLOCKED_WAIT_MIN: Duration = Duration::from_secs(1);
/// The longest one. Only a person can remove the cause, and `drain` ends the wait at once.
const BLOCKED_WAIT_MAX: Duration = Duration::from_secs(60);
/// The first wait before the spool notes why it has no connection. It is short, so that the status
/// has the cause early.
const OFFLINE_WAIT_MIN: Duration = Duration::from_millis(100);
/// The longest one. A spool can be offline for days, and the cause seldom changes.
const OFFLINE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a broker may be behind with the number of partitions. After that, the cluster counts as
/// restored from a backup.
const STALE_WAIT: Duration = Duration::from_secs(10);
/// Requests for positions at a time, so that a topic with many partitions does not delay other
/// requests of the client.
const REQUESTS_MAX: usize = 16;

pub(super) struct SpoolForwarder<'a> {
    shared: &'a SpoolShared,
    /// The messages below this number were in the directory when it was opened.
    inherited: u64,
    /// The spool may move to another cluster.
    to_this_cluster: bool,
    /// Since when the topic has fewer partitions than it had.
    shrunk_since: Option<Duration>,
    /// The number of partitions by which no more batches can be routed.
    refused_spread: Option<u32>,
    refusals: KnownRefusals,
    attempts: LeaderAttempts,
    blocked: Backoff,
}

impl<'a> SpoolForwarder<'a> {
    pub(super) fn new(shared: &'a SpoolShared, inherited: u64, to_this_cluster: bool) -> Self {
        Self {
            shared,
            inherited,
            to_this_cluster,
            shrunk_since: None,
            refused_spread: None,
            refusals: KnownRefusals::default(),
            attempts: LeaderAttempts::new(&shared.core),
            blocked: Backoff::new(BLOCKED_WAIT_MIN, BLOCKED_WAIT_MAX),
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let shared = self.shared;
        let _user = shared.core.pool.register_user();
        loop {
            shared.until(SpoolLedger::needs_brokers).await;
            let before = shared.ledger.borrow().state.from;
            let since = shared.core.clock.monotonic();
            let ended = Box::pin(self.attempt()).await;
            let from = shared.ledger.borrow().state.from;
            self.attempts.stream_ended(since, from > before);
            if from > before {
                self.blocked.reset();
            }
            self.refusals.suspects.retain(|number| *number >= from);
            self.refusals.refused.retain(|number, _| *number >= from);
            if let Err(stop) = ended {
                self.recover(stop).await;
            }
        }
    }

    async fn attempt(&mut self) -> Result<(), ForwardStop> {
        let (shared, core) = (self.shared, &self.shared.core);
        shared.ledger.send_modify(|ledger| ledger.attempts += 1);
        let link = self.connect().await?;
        let moves = self.check_cluster(&link)?;
        let is_new = moves || shared.ledger.borrow().state.binding.is_none();
        // Only a new destination may be created: a topic that the spool has used and that is
        // missing blocks it.
        let topic = core.topic_now(&shared.topic, is_new).await?;
        self.check_partitions(&topic)?;
        let partitions = 0..u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        let asked = stream::iter(partitions).map(|partition| self.find(topic.id, partition));
        let survey = PositionSurvey {
            cluster: link.cluster.to_string(),
            cluster_id: core.pool.cluster_id(),
            moves,
            topic: topic.id,
            found: asked.buffered(REQUESTS_MAX).try_collect().await?,
        };
        let plan = self.reconcile(survey);
        // The epoch and the spread are saved before a batch depends on them.
        shared.with_store(SpoolStore::save_essentials).await?;
        let Some(plan) = plan else {
            return Ok(());
        };
        shared.ledger.send_modify(|ledger| {
            ledger.check = PositionCheck::Done;
            // Otherwise the first committed chunk ends it.
            if !ledger.waits_below(ledger.accepted) {
                ledger.state.obstacle = None;
            }
        });
        let compression = core.options.producer.compression;
        let compressor = Compressor::new(compression, topic.settings.is_compacted());
        let router = SpoolRouter {
            plan,
            topic,
            compressor,
            batch_bytes: core
                .options
                .producer
                .batch_bytes_max
                .min(link.batch_bytes_max()),
            broker_bytes_max: link.batch_bytes_max(),
            clock: core.cluster_clock.clone(),
            skipped: shared.ledger.borrow().state.skipped.clone(),
            refusals: self.refusals.clone(),
        };
        // Once the topic shows more partitions, all of them have their boundaries. So the positions
        // say for good which messages are stored.
        let spread = router.plan.binding.spread;
        if self.refused_spread.take() == Some(spread)
            && (spread as usize) < router.topic.partitions.len()
        {
            return Ok(self.route_again(router).await?);
        }
        round::forward(shared, router).await
    }

    async fn route_again(&self, router: SpoolRouter) -> Result<()> {
        let shared = self.shared;
        let (files, from, resume) = {
            let ledger = shared.ledger.borrow();
            (ledger.files.clone(), ledger.state.from, ledger.resume)
        };
        let mut reader = SpoolReader::new(shared.directory.clone(), resume);
        let find = move || router.find_stored(&mut reader, &files, from);
        let stored = shared.directory.run(&shared.core.executor, find).await?;

        let id = random().max(1);
        shared
            .ledger
            .send_modify(|ledger| ledger.state.route_again(&stored, id));
        shared.with_store(SpoolStore::save).await
    }

    /// Waits for a connection, and meanwhile notes why there is none.
    async fn connect(&self) -> Result<Arc<Link>> {
        let pool = &self.shared.core.pool;
        let mut connecting = std::pin::pin!(pool.any());
        let mut backoff = Backoff::new(OFFLINE_WAIT_MIN, OFFLINE_WAIT_MAX);
        let mut wait = backoff.next_wait();
        loop {
            if let Ok(link) = timeout(wait, &mut connecting).await {
                return link;
            }
            // A refusal is noted when `any` returns it.
            if let Some(error) = pool.no_broker().filter(|error| !blocks(error)) {
                self.note_failure(&error);
                wait = backoff.next_wait();
            }
        }
    }

    /// Returns whether the spool moves to another cluster.
    fn check_cluster(&self, link: &Link) -> Result<bool> {
        let id = self.shared.core.pool.cluster_id();
        let checked = self
            .shared
            .ledger
            .borrow()
            .state
            .check_cluster(&link.cluster, id);
        match checked {
            Err(_) if self.to_this_cluster => Ok(true),
            checked => checked.map(|()| false),
        }
    }

    fn check_partitions(&mut self, topic: &TopicInfo) -> Result<()> {
        let ledger = self.shared.ledger.borrow();
        let known = ledger
            .state
            .binding
            .as_ref()
            .filter(|known| known.topic == topic.id);
        let (had, has) = (
            known.map_or(0, |known| known.positions.len()),
            topic.partitions.len(),
        );
        let now = self.shared.core.clock.monotonic();
        self.shrunk_since = (has < had).then(|| self.shrunk_since.unwrap_or(now));
        if self
            .shrunk_since
            .is_some_and(|since| now < since + STALE_WAIT)
        {
            let message =
                format!("a broker reports {has} partitions of the topic, which had {had}");
            return Err(Error::new(ErrorCode::STALE_TOPOLOGY, message));
        }
        Ok(())
    }

    async fn find(&self, topic: TopicId, partition: u32) -> Result<SpoolFound, ForwardStop> {
        let core = &self.shared.core;
        let request = FindSpool {
            topic,
            partition: PartitionId::new(partition),
            spool: self.shared.ledger.borrow().state.spool,
        };
        let place = PartitionRef {
            name: &self.shared.topic,
            topic,
            partition: request.partition,
        };
        with_leader(core, place, async |leader| {
            let asking = async {
                let link = core.pool.connection_to(leader).await?;
                let limit = core.options.client.request_timeout;
                Ok(core
                    .request(&link, rpc::FIND_SPOOL, &request, limit)
                    .await?)
            };
            Ok(core.while_leader_unchanged(place, leader, asking).await?)
        })
        .await
    }

    fn reconcile(&self, survey: PositionSurvey) -> Option<ForwardPlan> {
        let mut plan = None;
        self.shared.ledger.send_modify(|ledger| {
            let before = ledger.state.exceptions;
            plan = ledger.state.reconcile(survey, self.inherited, random().max(1));
            let now = ledger.state.exceptions;
            if now != before {
                tracing::warn!(
                    directory = %self.shared.directory.path.display(),
                    maybe_repeated = now.maybe_repeated - before.maybe_repeated,
                    lost_by_cluster = now.lost_by_cluster - before.lost_by_cluster,
                    "the topic does not have the positions that a spool expects; sending its waiting messages again"
                );
            }
        });
        plan
    }

    fn note_failure(&self, error: &Error) {
        let mut is_new = false;
        self.shared
            .ledger
            .send_modify(|ledger| is_new = ledger.note_failure(error));
        if is_new && blocks(error) {
            let directory = self.shared.directory.path.display();
            tracing::warn!(%directory, %error, "a spool cannot forward its messages; will retry");
        }
    }

    /// Learns why forwarding has stopped. After a refusal the next attempt sends other batches, so
    /// it begins at once.
    async fn recover(&mut self, stop: ForwardStop) {
        match stop {
            ForwardStop::Duplicates { messages } => {
                self.shared
                    .ledger
                    .send_modify(|ledger| ledger.state.skip(&messages));
            }
            ForwardStop::Refused { message, reason } => {
                self.refusals.refused.insert(message, reason);
            }
            ForwardStop::Suspects { messages } => self.refusals.suspects.extend(messages),
            ForwardStop::Misrouted { topic, spread } => {
                self.refused_spread = Some(spread);
                let core = &self.shared.core;
                core.await_growth(&self.shared.topic, topic, spread as usize)
                    .await;
            }
            ForwardStop::Failed { rejected, tried } => self.wait_after(rejected, tried).await,
        }
    }

    /// Notes a failure, and waits until the next attempt may succeed.
    async fn wait_after(&mut self, rejected: Rejected, tried: Option<TriedPartition>) {
        let shared = self.shared;
        let error = match &tried {
            Some(tried) => rejected
                .error
                .at(format_args!("{}/{}", shared.topic, tried.partition)),
            None => rejected.error,
        };
        // A change of the leader is routine, and does not belong in the status.
        if error.code() != ErrorCode::NOT_LEADER {
            self.note_failure(&error);
        }
        if blocks(&error) {
            let woken = shared.retry_now.notified();
            let _ = timeout(self.blocked.next_wait(), woken).await;
        } else if let Some(tried) = tried {
            let place = PartitionRef {
                name: &shared.topic,
                topic: tried.topic,
                partition: tried.partition,
            };
            self.attempts.failed_at(tried.leader);
            self.attempts.wait(place, &error, rejected.leader).await;
        } else {
            self.attempts.back_off().await;
        }
    }
}
