//! Runs the attempts that the schedule allows, and adds their connections to the pool.
//!
//! Each attempt has a task, so a caller that stops waiting neither wastes a handshake nor hides a
//! failure from the schedule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_protocol::BrokerId;

use crate::connection::{DialAttempt, Dialled, Identity, Link, RESEND_MIN};
use crate::error::Result;
use crate::event::Event;
use crate::pool::refusals::is_refusal;
use crate::pool::schedule::{DialTarget, PauseRule, SharedDial};
use crate::pool::{Pool, PoolState, State};
use crate::runtime::random::random;
use crate::runtime::timers::Timers;

/// During a pause a call waits as long as the last attempt took, but at least this long, and then
/// gets the error of that attempt.
const TURN_WAIT_MIN: Duration = Duration::from_secs(1);
/// The time between two reads of the identity files, in the last minute of a certificate.
const IDENTITY_CHECK: Duration = Duration::from_secs(1);

/// The connection that a caller needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WantedLink {
    /// One to any broker. Only this caller waits for its turn however long that takes.
    Any,
    /// One to the broker of the target.
    Usable,
    /// A connection to the broker of the target, with room for another stream.
    WithFreeSlot,
    /// A new one, also if there are others.
    New,
}

impl WantedLink {
    fn find(self, links: &PoolState, target: &DialTarget) -> Option<Arc<Link>> {
        let fits = |link: &&Arc<Link>| match self {
            Self::Any => true,
            Self::Usable => target.broker == Some(link.broker),
            Self::WithFreeSlot => target.broker == Some(link.broker) && link.has_free_slot(),
            Self::New => false,
        };
        links.usable().find(fits).cloned()
    }
}

/// How the wait for a turn has ended.
pub(super) enum DialTurn {
    Running(SharedDial),
    Ended(Result<Arc<Link>>),
}

impl Pool {
    /// Joins the attempt at an address, or begins one when it is due. Cancel-safe.
    pub(super) async fn turn(
        self: &Arc<Self>,
        target: &DialTarget,
        wanted: WantedLink,
    ) -> DialTurn {
        let is_search = wanted == WantedLink::Any;
        let since = self.clock.monotonic();
        let (attempt, shared) = loop {
            if self.cancel.is_cancelled() {
                return DialTurn::Ended(Err(self.closed()));
            }

            let rescheduled = self.rescheduled.notified();
            let now = self.clock.monotonic();
            let until = {
                let mut links = self.links.lock();
                if let Some(link) = wanted.find(&links, target) {
                    return DialTurn::Ended(Ok(link));
                }
                if let Some(shared) = links.schedule.running(target) {
                    return DialTurn::Running(shared);
                }

                let mut until = links.schedule.due(target, is_search);
                if until <= now {
                    let is_connected = links.usable().next().is_some();
                    let rule = self.pause_rule();
                    break links.schedule.begin(target, now, rule, is_connected);
                }
                if let Some(failed) = links.schedule.failure(target).filter(|_| !is_search) {
                    until = until.min(since + failed.took.max(TURN_WAIT_MIN));
                    if until <= now {
                        return DialTurn::Ended(Err(failed.error.clone()));
                    }
                }
                until
            };

            tokio::select! {
                () = self.executor.sleep(until - now) => {}
                () = rescheduled => {}
                () = self.cancel.cancelled() => {}
            }
        };

        self.spawn(Arc::clone(self).run_attempt(target.clone(), attempt, shared.clone()));
        DialTurn::Running(shared)
    }

    /// Waits for the result of a turn. Takes another one if the attempt is cancelled, or was for
    /// any broker and has found the wrong one. Cancel-safe.
    pub(super) async fn result_of(
        self: &Arc<Self>,
        mut turn: DialTurn,
        target: &DialTarget,
        wanted: WantedLink,
    ) -> Result<Arc<Link>> {
        loop {
            let mut shared = match turn {
                DialTurn::Running(shared) => shared,
                DialTurn::Ended(result) => return result,
            };
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => {}
                _ = shared.changed() => {}
                link = self.found_by_another(target, wanted) => return Ok(link),
            }

            let result = shared.borrow().clone();
            match result {
                Some(Ok(link)) if target.broker.is_some_and(|id| id != link.broker) => {}
                Some(result) => return result,
                None => {}
            }
            turn = self.turn(target, wanted).await;
        }
    }

    /// Waits for a connection that fits, from any attempt. Cancel-safe.
    async fn found_by_another(&self, target: &DialTarget, wanted: WantedLink) -> Arc<Link> {
        loop {
            let rescheduled = self.rescheduled.notified();
            if let Some(link) = wanted.find(&self.links.lock(), target) {
                return link;
            }
            rescheduled.await;
        }
    }

    /// Ends the pause for a broker that has won an election, and so is running.
    pub(super) fn note_elected(&self, broker: BrokerId) {
        let patience = self.patience(RESEND_MIN);
        let mut links = self.links.lock();
        let Some(target) = links.target_of(broker) else {
            return;
        };

        // An attempt after a failure repeats its packets only after seconds, however new it is.
        let stale = match links.schedule.failure(&target) {
            Some(_) => Duration::MAX,
            None => self.clock.monotonic().saturating_sub(patience),
        };
        links.schedule.reset(Some(&target), stale);
        drop(links);

        self.rescheduled.notify_waiters();
    }

    /// Whether there is no connection with this broker, and the last attempt has failed.
    pub(crate) fn has_failed_to_reach(&self, broker: BrokerId) -> bool {
        let links = self.links.lock();
        let target = links.target_of(broker);
        let has_failed = target.is_some_and(|target| links.schedule.failure(&target).is_some());
        has_failed && !links.usable().any(|link| link.broker == broker)
    }

    /// Whether this broker has shed the last attempt, while another one reports new leaders by
    /// itself. Asking for them would then only add to the load of a busy cluster.
    pub(crate) fn can_wait_for(&self, broker: BrokerId) -> bool {
        let links = self.links.lock();
        let target = links.target_of(broker);
        let failure = target.and_then(|target| links.schedule.failure(&target));
        let reports_leaders =
            |link: &Arc<Link>| link.broker != broker && link.follows_topics.load(Ordering::Relaxed);

        failure.is_some_and(|failed| failed.attempt.is_shed())
            && links.usable().any(reports_leaders)
    }

    pub(super) fn pause_rule(&self) -> PauseRule {
        PauseRule {
            min: self.options.reconnect_min,
            max: self.options.reconnect_max,
            random: random(),
        }
    }

    pub(super) async fn run_attempt(
        self: Arc<Self>,
        target: DialTarget,
        attempt: Arc<DialAttempt>,
        mut shared: SharedDial,
    ) {
        let dialled = tokio::select! {
            biased;
            () = self.cancel.cancelled() => return,
            _ = shared.changed() => return,
            dialled = Box::pin(self.dial(&target, &attempt)) => dialled,
        };
        let is_first = self.usable(None).is_none();
        let result = dialled.map(|dialled| self.adopt(dialled, &target));

        let now = self.clock.monotonic();
        let mut links = self.links.lock();
        let ended = links.schedule.end(&attempt);
        match ended.as_ref().map(|ended| (ended, &result)) {
            None => {}
            Some((ended, Ok(_))) => links.handshake_time = now.saturating_sub(ended.began),
            // Such a broker is asked again as soon as the identity files change.
            Some((_, Err(error))) if is_refusal(error) => links.refusals.note_dial(error),
            Some((ended, Err(error))) => {
                let is_connected = links.usable().next().is_some();
                links
                    .schedule
                    .note_failure(ended, error.clone(), now, is_connected);
            }
        }
        if result.is_ok() && is_first {
            // What has kept the client from this broker may have kept it from all.
            let stale = now.saturating_sub(RESEND_MIN + 2 * links.handshake_time);
            links.schedule.reset(None, stale);
        }
        if result.is_ok() {
            // An earlier attempt may still run beside that of a round.
            links.schedule.reset(Some(&target), Duration::MAX);
        }
        drop(links);

        if let Some(ended) = ended {
            ended.result.send_replace(Some(result));
        }
        self.rescheduled.notify_waiters();
    }

    /// Connects to one address, unless its broker has refused the same identity a moment ago.
    async fn dial(&self, target: &DialTarget, attempt: &DialAttempt) -> Result<Dialled> {
        let DialTarget { address, broker } = target;
        let identity = self.dialer.identity().await?;
        let fingerprint = identity.fingerprint;
        let now = self.clock.monotonic();
        if let Some(error) = self
            .links
            .lock()
            .refusals
            .current(address, fingerprint, now)
        {
            return Err(error);
        }

        let dialled = self.dialer.dial(address, *broker, &identity, attempt).await;
        let mut links = self.links.lock();
        match &dialled {
            Ok(_) => links.note_accepted(address),
            Err(error) => links.note_failed(address, fingerprint, error, self.clock.monotonic()),
        }
        dialled
    }

    /// Adds a new connection to the pool and starts its control task.
    fn adopt(self: &Arc<Self>, dialled: Dialled, target: &DialTarget) -> Arc<Link> {
        let link = Arc::clone(&dialled.link);
        // Several servers may be names of one broker.
        if target.broker.is_none()
            && let Some(earlier) = self.usable(Some(link.broker))
        {
            link.close("already connected");
            return earlier;
        }

        self.learn_brokers(&dialled.ack.brokers);
        self.links.lock().live.push(Arc::clone(&link));
        if self.cancel.is_cancelled() {
            link.close("closed by the client");
        }
        self.set_state(State::Connected);
        self.events.publish(Event::Connected {
            address: Arc::clone(&link.address),
            broker: link.broker,
        });
        self.spawn(Arc::clone(self).run(Arc::clone(&link), dialled));
        self.wake_maintainer();
        link
    }

    /// Serves a connection until it ends.
    async fn run(self: Arc<Self>, link: Arc<Link>, dialled: Dialled) {
        let serving = dialled.serve();
        tokio::pin!(serving);
        let error = tokio::select! {
            error = &mut serving => error,
            _ = link.draining.run_until_cancelled(self.drain_at_new_identity(&link)) => {
                self.note_successors(&link);
                serving.await
            }
        };
        self.remove(&link, error);
    }

    /// Stops using a connection whose certificate is about to expire, once the identity files have
    /// changed. Until then, a new connection would end at the same time.
    async fn drain_at_new_identity(&self, link: &Link) {
        link.expiring.cancelled().await;
        let is_new = |identity: Arc<Identity>| identity.fingerprint != link.identity;
        while !Box::pin(self.dialer.identity()).await.is_ok_and(is_new) {
            self.executor.sleep(IDENTITY_CHECK).await;
        }
        link.drain(Vec::new());
    }
}
