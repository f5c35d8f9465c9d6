//! Follows a partition's leader: decides when to retry, and when to ask other brokers for the leader.

use std::sync::Arc;

use quorate_protocol::{Bounded, BrokerId, MetadataRequest, Text, rpc};

use crate::backoff::random;
use crate::connection::Rejected;
use crate::core::{ANSWER_WAIT, Core, PROBE_LIMIT};
use crate::error::{Error, Result};
use crate::retry::Retry;
use crate::timers::Timers;
use crate::topology::{PartitionRef, Redirect, TriedLeader};

impl Core {
    /// Waits before the next attempt to reach a partition: for a connection, if there is none because every
    /// broker refuses this client. Otherwise returns at once if a leader of a new term is
    /// known, or if a refusal named another broker and the limit of redirects is not reached. Otherwise it
    /// returns after the retry wait, or earlier when the leader changes.
    pub(crate) async fn wait_before_retry(
        &self,
        partition_ref: PartitionRef<'_>,
        tried: &TriedLeader,
        error: &Error,
        named: Option<BrokerId>,
        retry: &mut Retry,
    ) {
        if tried.leader.is_none() && self.pool.may_recover(error) {
            // No broker accepts this client, so knowing the leader does not help.
            let connected = self
                .executor
                .timeout(retry.wait(random()), self.pool.connected());
            let _in_time = connected.await.is_ok();
            return;
        }
        let elsewhere = self.topology.redirect(partition_ref, tried, named);
        match elsewhere {
            Redirect::NewTerm => return,
            Redirect::OtherLeader if retry.hop(self.clock.monotonic()) => return,
            Redirect::OtherLeader => {}
            Redirect::None => self.topology.mark_stale(partition_ref.name, tried.seen),
        }
        let wait = retry.wait(random());
        let time = self.executor.sleep(error.retry_after().unwrap_or(wait));
        let renewed = self.topology.new_term(partition_ref, tried.term);
        tokio::pin!(time, renewed);
        tokio::select! {
            () = &mut time => return,
            () = &mut renewed => return,
            _ = self.topology.other_leader(partition_ref, tried.leader), if elsewhere == Redirect::None => {}
        }
        if !retry.hop(self.clock.monotonic()) {
            tokio::select! {
                () = time => {}
                () = renewed => {}
            }
        }
    }

    /// Why a partition cannot be used: the failure of the last attempt or, during the first one, that the
    /// leader has not answered yet.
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

    /// Runs `work`, which needs an answer of `leader`. Fails as soon as another broker is known to lead.
    /// While the answer is late, other brokers are asked for the leader.
    pub(crate) async fn while_leader_unchanged<T>(
        self: &Arc<Self>,
        partition_ref: PartitionRef<'_>,
        leader: BrokerId,
        work: impl Future<Output = Result<T, Rejected>>,
    ) -> Result<T, Rejected> {
        let probing = async {
            loop {
                self.executor.sleep(ANSWER_WAIT).await;
                self.probe(partition_ref.name, leader);
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            now = self.topology.other_leader(partition_ref, Some(leader)) => Err(Rejected::moved(now)),
            () = probing => Err(Rejected::moved(leader)),
        }
    }

    /// Asks another broker whether `broker`, which does not answer, still leads the topic's partitions.
    pub(crate) fn probe(self: &Arc<Self>, name: &str, broker: BrokerId) {
        self.pool.suspect(broker);
        if !self.probing.lock().insert(name.to_owned()) {
            return;
        }
        let core = Arc::clone(self);
        let name = name.to_owned();
        self.spawn(async move {
            let cancel = core.cancel.clone();
            let asked = core
                .executor
                .timeout(PROBE_LIMIT, core.ask_another(&name, broker));
            // If no broker answers, the next call asks again.
            let _asked = tokio::select! {
                asked = asked => asked.is_ok(),
                () = cancel.cancelled() => false,
            };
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
