//! The control stream of one connection: matches replies with requests, applies topology updates,
//! and detects a broker that does not answer.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{
    Blob, ErrorCode, GoAway, GoAwayReason, Kind, Outcome, Ping, Pong, Reply, Request, TimeMark,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Sleep, sleep};

use crate::connection::failure::no_answer;
use crate::connection::frames::{Frame, FrameReceiver, FrameSender};
use crate::connection::link::{Call, Link};
use crate::connection::liveness::{CHECK_INTERVAL, Liveness, LivenessCheck};
use crate::error::{Error, Result};
use crate::event::{Event, EventBus};
use crate::runtime::cluster_clock::ClusterClock;
use crate::timeouts::congested_time::extended_limit;
use crate::topology::Topology;

/// The maximum number of requests without a reply. Later ones wait.
const PENDING_MAX: usize = 1024;
/// After this many unanswered pings, the broker counts as gone.
const PINGS_MISSED_MAX: u32 = 2;

/// Pings leave at multiples of this time on the wall clock. A broker then wakes up once for the
/// pings of many idle clients.
const PING_SLOT: Duration = Duration::from_millis(100);

/// The parts of a connection that its control task uses.
#[derive(Debug)]
pub(super) struct Control {
    pub(super) link: Arc<Link>,
    pub(super) sender: FrameSender,
    pub(super) receiver: FrameReceiver,
    pub(super) calls: mpsc::Receiver<Call>,
    pub(super) topology: Arc<Topology>,
    pub(super) events: EventBus,
    pub(super) keepalive: Duration,
    pub(super) clock: ClusterClock,
}

#[derive(Debug, Default)]
struct Pending {
    /// The congested time of the client at the first unanswered ping.
    congested_before: Duration,
    /// When the pings without a Pong were sent.
    pings: VecDeque<Duration>,
    next: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Result<Bytes>>>,
}

impl Control {
    /// Serves the control stream until the connection ends. Returns why it ended.
    pub(super) async fn run(mut self) -> Error {
        let mut pending = Pending::default();
        let mut unanswered = 0;
        let mut ping = pin!(self.until_ping());
        let mut liveness = LivenessCheck::default();
        let mut check = pin!(sleep(Duration::ZERO));
        let activity = Arc::clone(&self.link.activity);
        let end = loop {
            let open = pending.waiting.len() < PENDING_MAX;
            let step = tokio::select! {
                frame = self.receiver.next() => match frame {
                    Ok(Some(frame)) => {
                        unanswered = 0;
                        if frame.header.kind == Kind::PONG {
                            liveness.pong_received();
                        }
                        self.take(&frame, &mut pending).await
                    }
                    Ok(None) => Err(self.link.closed().await),
                    Err(error) => Err(error),
                },
                Some(call) = self.calls.recv(), if open => {
                    liveness.frame_sent();
                    self.ask(call, &mut pending).await
                }
                () = &mut ping => {
                    ping.set(self.until_ping());
                    liveness.ping_sent();
                    self.ping(&mut unanswered, &mut pending).await
                }
                () = activity.notified(), if !liveness.follows_frames() => {
                    liveness.frame_sent();
                    Ok(())
                }
                // Only a check clears the suspicion.
                () = &mut check, if liveness.is_running() || self.link.is_suspect() => {
                    check.set(sleep(CHECK_INTERVAL));
                    self.check_liveness(&mut liveness)
                }
                () = self.link.ended.cancelled() => Err(self.link.end_error()),
            };
            if let Err(error) = step {
                break self.link.explain(error);
            }
        };
        self.link.fail(&end);
        for (_, waiting) in pending.waiting {
            // The broker may have carried out the request. The caller may have stopped waiting.
            let unanswered = end.clone().with_outcome(Outcome::Unknown);
            let _ = waiting.send(Err(unanswered));
        }
        end
    }

    fn until_ping(&self) -> Sleep {
        let now = Duration::from_micros(self.clock.own.wall_micros());
        sleep(ping_wait(now, self.keepalive))
    }

    /// Checks whether anything was received since the last check.
    fn check_liveness(&self, liveness: &mut LivenessCheck) -> Result<()> {
        let traffic = self.link.traffic();
        if liveness.shows_congestion(traffic) {
            self.link.congested.report();
        }
        liveness.set_congested(self.link.congested.total());
        match liveness.check(traffic) {
            Liveness::Alive => self.link.clear_suspect(),
            Liveness::Waiting => {}
            Liveness::Late => self.link.mark_suspect(),
            Liveness::Gone => {
                return Err(no_answer(
                    &self.link.address,
                    "the broker stopped answering",
                ));
            }
        }
        Ok(())
    }

    async fn ask(&mut self, call: Call, pending: &mut Pending) -> Result<()> {
        let body = match Blob::new(call.body) {
            Ok(body) => body,
            Err(error) => {
                let _ = call.answer.send(Err(Error::invalid(error.to_string())));
                return Ok(());
            }
        };
        pending.next += 1;
        let request = Request {
            correlation: pending.next,
            deadline_ms: call.deadline_ms,
            op: call.op,
            body,
        };
        pending.waiting.insert(pending.next, call.answer);
        self.sender.send(&request).await
    }

    /// Sends a ping, and removes requests whose caller has stopped waiting.
    async fn ping(&mut self, unanswered: &mut u32, pending: &mut Pending) -> Result<()> {
        pending.waiting.retain(|_, answer| !answer.is_closed());
        let total = self.link.congested.total();
        if *unanswered == 0 {
            pending.congested_before = total;
        }
        let congested = total.saturating_sub(pending.congested_before);
        let limit = extended_limit(self.keepalive * PINGS_MISSED_MAX, congested);
        if self.keepalive * (*unanswered + 1) > limit {
            let message = format!("{} did not answer {unanswered} pings", self.link.address);
            return Err(Error::new(ErrorCode::CONNECT, message));
        }
        *unanswered += 1;
        pending.pings.push_back(self.clock.own.monotonic());
        let nonce = u64::from(*unanswered);
        self.sender.send(&Ping { nonce }).await
    }

    async fn take(&mut self, frame: &Frame, pending: &mut Pending) -> Result<()> {
        match frame.header.kind {
            Kind::REPLY => {
                let reply: Reply = frame.decode()?;
                if let Some(waiting) = pending.waiting.remove(&reply.correlation) {
                    let _ = waiting.send(answer(reply));
                }
            }
            Kind::PING => {
                let Ping { nonce } = frame.decode()?;
                self.sender.send(&Pong { nonce }).await?;
            }
            // It precedes each Pong.
            Kind::TIME_MARK => {
                let TimeMark { time } = frame.decode()?;
                if let Some(asked) = pending.pings.front() {
                    self.clock.observe(time.micros(), *asked);
                }
            }
            Kind::PONG => drop(pending.pings.pop_front()),
            Kind::TOPOLOGY_UPDATE => self.topology.update(&frame.decode()?),
            Kind::GO_AWAY => self.go_away(&frame.decode()?),
            _ => {}
        }
        Ok(())
    }

    fn go_away(&self, go_away: &GoAway) {
        let address = Arc::clone(&self.link.address);
        self.events.publish(match go_away.reason {
            GoAwayReason::SESSION_DEADLINE => Event::CertificateExpiring { address },
            _ => Event::Draining { address },
        });
        if go_away.reason == GoAwayReason::SESSION_DEADLINE && self.link.ends_with_certificate {
            self.link.expiring.cancel();
        } else {
            self.link.drain(go_away.prefer.to_vec());
        }
    }
}

/// The time from `now`, since the Unix epoch, to the last slot within `keepalive`.
fn ping_wait(now: Duration, keepalive: Duration) -> Duration {
    let over = (now + keepalive).as_nanos() % PING_SLOT.as_nanos();
    keepalive.saturating_sub(Duration::from_nanos_u128(over))
}

/// The body of a reply, or the error that it reports.
pub(crate) fn answer(reply: Reply) -> Result<Bytes> {
    if reply.code.is_ok() {
        return Ok(reply.body.into_bytes());
    }
    let detail = reply.detail.as_str();
    let detail = if detail.is_empty() {
        reply.code.name()
    } else {
        detail
    };
    Err(Error::new(reply.code, detail).with_retry_after_ms(reply.retry_after_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_of_neighbouring_times_leave_together() {
        let ms = Duration::from_millis;
        let due = |now| ms(now) + ping_wait(ms(now), ms(10_000));
        assert_eq!([5_000, 5_001, 5_099].map(due), [ms(15_000); 3]);
        assert_eq!(due(5_100), ms(15_100));
    }
}
