//! Follows a partition's leader: decides when to retry, and when to ask other brokers for the
//! leader.
//!
//! When a leader's answer is late, the client asks a second broker who leads. While a fleet starts,
//! these requests would take the time that the handshakes need. So the client scales its wait with
//! the round trip that it measures, and does not ask while the leader refuses its attempts to
//! connect as busy.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{Bounded, BrokerId, ErrorCode, MetadataRequest, StreamOpen, Text, rpc};

use crate::connection::{Rejected, Stream};
use crate::core::{ANSWER_WAIT, Core, PROBE_LIMIT};
use crate::error::{Error, Result};
use crate::runtime::random::random;
use crate::runtime::timers::Timers;
use crate::timeouts::retry::Retry;
use crate::topology::{PartitionRef, Redirect, TriedLeader};

/// After a probe, the next one waits this many times as long as it took. Brokers that are late
/// because they are busy would otherwise get three more requests a second from every client.
const PROBE_PAUSE_FACTOR: u32 = 8;

/// A series of attempts to reach the leader of a partition. Each attempt calls [`Self::leader`].
/// The caller decides which errors are final, and calls [`Self::wait`] after the others.
#[derive(Debug)]
pub(crate) struct LeaderAttempts {
    core: Arc<Core>,
    retry: Retry,
    /// What the current attempt is based on.
    tried: TriedLeader,
}

impl TriedLeader {
    /// The leader, or a retryable error if none is known.
    pub(crate) fn broker(&self) -> Result<BrokerId> {
        self.leader
            .ok_or_else(|| Error::new(ErrorCode::LEADER_UNKNOWN, "the partition has no leader now"))
    }
}

impl LeaderAttempts {
    pub(crate) fn new(core: &Arc<Core>) -> Self {
        Self {
            core: Arc::clone(core),
            retry: Retry::new(core.options.client.reconnect_max),
            tried: TriedLeader::default(),
        }
    }

    /// Begins an attempt that can fail before it asks for the leader.
    pub(crate) fn begin(&mut self) {
        self.tried = TriedLeader::default();
    }

    /// The leader for this attempt.
    pub(crate) fn leader(&mut self, partition_ref: PartitionRef<'_>) -> Result<BrokerId> {
        self.tried = self.core.topology.attempt(partition_ref);
        self.tried.broker()
    }

    /// Whether this attempt has found a leader.
    pub(crate) fn has_leader(&self) -> bool {
        self.tried.leader.is_some()
    }

    /// Notes which leader has failed, for an attempt that uses several partitions at once.
    pub(crate) fn failed_at(&mut self, tried: TriedLeader) {
        self.tried = tried;
    }

    /// Notes the end of a stream that was opened at `since`. `progressed`: it had an answer or a
    /// record.
    pub(crate) fn stream_ended(&mut self, since: Duration, progressed: bool) {
        let lasted = self.core.clock.monotonic().saturating_sub(since);
        self.retry.ended(progressed, lasted);
    }

    /// Waits before the next attempt, after a failure that concerns no partition.
    pub(crate) async fn back_off(&mut self) {
        tokio::select! {
            () = self.core.executor.sleep(self.retry.wait(random())) => {}
            () = self.core.pool.reconnected() => {}
        }
    }

    /// Waits before the next attempt to reach a partition: for a connection, if there is none
    /// because every broker refuses this client. Otherwise returns at once if a leader of a new
    /// term is known, or if a refusal named another broker and the limit of redirects is not
    /// reached. Otherwise it returns after the retry wait, or earlier when the leader changes or
    /// an outage ends.
    pub(crate) async fn wait(
        &mut self,
        partition_ref: PartitionRef<'_>,
        error: &Error,
        named: Option<BrokerId>,
    ) {
        let Self { core, retry, tried } = self;
        if tried.leader.is_none() && core.pool.may_recover(error) {
            // No broker accepts this client, so knowing the leader does not help.
            let connected = core
                .executor
                .timeout(retry.wait(random()), core.pool.connected());
            let _ = connected.await;
            return;
        }

        let is_busy = tried.leader.is_some_and(|id| core.pool.can_wait_for(id));
        let elsewhere = core.topology.redirect(partition_ref, tried, named);
        match elsewhere {
            Redirect::NewTerm => return,
            Redirect::OtherLeader if retry.hop(core.clock.monotonic()) => return,
            Redirect::OtherLeader => {}
            Redirect::None if is_busy => {}
            Redirect::None => core.topology.mark_stale(partition_ref.name, tried.seen),
        }
        let wait = retry.wait(random());
        let time = core.executor.sleep(error.retry_after().unwrap_or(wait));
        let renewed = core.topology.new_term(partition_ref, tried.term);
        tokio::pin!(time, renewed);
        tokio::select! {
            () = &mut time => return,
            () = &mut renewed => return,
            () = core.pool.reconnected() => return,
            _ = core.topology.other_leader(partition_ref, tried.leader), if elsewhere == Redirect::None => {}
        }
        if !retry.hop(core.clock.monotonic()) {
            tokio::select! {
                () = time => {}
                () = renewed => {}
            }
        }
    }
}

impl Core {
    /// Opens a stream to the leader of a partition. Fails as soon as another broker is known to
    /// lead.
    pub(crate) async fn open_to_leader(
        self: &Arc<Self>,
        partition_ref: PartitionRef<'_>,
        leader: BrokerId,
        open: &StreamOpen,
        priority: i32,
    ) -> Result<Stream, Rejected> {
        let opening = self.pool.open(Some(leader), open, priority);
        let opened = self.while_leader_unchanged(partition_ref, leader, opening);
        opened.await.map_err(Rejected::retry_if_topic_unknown)
    }

    /// Why a partition cannot be used: the failure of the last attempt or, during the first one,
    /// that the leader has not answered yet.
    pub(crate) fn obstacle(
        &self,
        partition_ref: PartitionRef<'_>,
        last_failure: Option<Error>,
    ) -> Option<Error> {
        last_failure.or_else(|| {
            let (leader, _) = self.topology.leader(partition_ref)?;
            self.pool.missing_connection(leader)
        })
    }

    /// Runs `work`, which needs an answer of `leader`. Fails as soon as another broker is known to
    /// lead. While the answer is late, other brokers are asked, unless the leader says it is busy.
    pub(crate) async fn while_leader_unchanged<T>(
        self: &Arc<Self>,
        partition_ref: PartitionRef<'_>,
        leader: BrokerId,
        work: impl Future<Output = Result<T, Rejected>>,
    ) -> Result<T, Rejected> {
        let probing = async {
            loop {
                self.executor.sleep(self.pool.patience(ANSWER_WAIT)).await;
                if !self.pool.can_wait_for(leader) {
                    self.probe(partition_ref.name, leader);
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            now = self.topology.other_leader(partition_ref, Some(leader)) => Err(Rejected::moved(now)),
            () = probing => Err(Rejected::moved(leader)),
        }
    }

    /// Asks another broker whether `broker`, which does not answer, still leads the topic's
    /// partitions.
    pub(crate) fn probe(self: &Arc<Self>, name: &str, broker: BrokerId) {
        self.pool.suspect(broker);
        if !self.probing.lock().insert(name.to_owned()) {
            return;
        }
        let core = Arc::clone(self);
        let name = name.to_owned();
        self.spawn(async move {
            let cancel = core.cancel.clone();
            let asked = async {
                let began = core.clock.monotonic();
                // If no broker answers, the next call asks again.
                let _ = core
                    .executor
                    .timeout(PROBE_LIMIT, core.ask_another(&name, broker))
                    .await;
                let took = core.clock.monotonic().saturating_sub(began);
                core.executor.sleep(took * PROBE_PAUSE_FACTOR).await;
            };
            tokio::select! {
                () = asked => {}
                () = cancel.cancelled() => {}
            }
            core.probing.lock().remove(&name);
        });
    }

    async fn ask_another(&self, name: &str, broker: BrokerId) -> Result<()> {
        let Some(link) = self.pool.other_than(broker) else {
            return Ok(());
        };
        let request = MetadataRequest {
            topics: Bounded::clipped([Text::clipped(name)]),
            create: false,
        };
        let reply = link.request(rpc::METADATA, &request, PROBE_LIMIT).await?;
        self.learn(name, &reply);
        Ok(())
    }
}
