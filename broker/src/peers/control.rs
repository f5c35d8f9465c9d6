//! The control stream of a dialled connection: sends requests and periodic probes (heartbeats with
//! clock samples), receives responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Blob, Body, ErrorCode, Kind, Message, Op, PeerClock, PeerClockReply, Reply, Request,
};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::metrics::Task;
use crate::peers::connection::{DialledConnection, Disconnect};
use crate::peers::hub::Hub;
use crate::peers::interface::PeerError;
use crate::peers::peer::{ControlFrame, Peer};
use crate::peers::samples::Sample;
use crate::peers::states::Reach;
use crate::transport::{FrameSender, ReceivedFrame, SendError};

/// Unanswered probes that are kept; the oldest is dropped first.
const PROBES_MAX: usize = 16;

/// A clock request without a response yet.
struct Probe {
    correlation: u64,
    /// Wall clock when the probe was queued, in microseconds since the Unix epoch.
    sent_us: u64,
    /// Monotonic clock at the same moment.
    sent: Duration,
}

/// Runs until the connection ends, or the peer is replaced by a new process.
pub(crate) async fn run(
    hub: &Arc<Hub>,
    peer: &Arc<Peer>,
    dialled: DialledConnection,
    token: &CancellationToken,
) -> Disconnect {
    let DialledConnection {
        sender,
        mut receiver,
        incarnation,
        connection,
    } = dialled;
    start_writer(hub, peer, sender, token);
    let mut probes = VecDeque::new();
    let mut ticks = tokio::time::interval(hub.config.timings.probe);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            frame = receiver.next() => match frame {
                Ok(Some(frame)) => if let Err(why) = handle_frame(hub, peer, &mut probes, &frame) {
                    return Disconnect::Lost(why);
                },
                Ok(None) => return Disconnect::Lost("the peer closed the control stream".to_owned()),
                Err(error) => return error.into(),
            },
            _ = ticks.tick() => {
                if peer.health.lock().state().state == Reach::Down {
                    return Disconnect::Lost("the peer stopped responding".to_owned());
                }
                probe(hub, peer, &mut probes);
                connection.stats();
            }
            () = peer.redial.notified() => {
                let current = peer.history.lock().incarnation();
                if current.is_some_and(|current| current != incarnation) {
                    // For the next attempt to dial: the new process is running already.
                    peer.redial.notify_one();
                    return Disconnect::Lost("the peer was restarted".to_owned());
                }
            }
            () = token.cancelled() => return Disconnect::Lost("a stream ended".to_owned()),
        }
    }
}

fn start_writer(hub: &Hub, peer: &Arc<Peer>, sender: FrameSender, token: &CancellationToken) {
    let peer = peer.clone();
    let token = token.clone();
    hub.start_task(Task::transient("control stream to a peer"), async move {
        // The connection ends with this task, also after a panic.
        let _ends = token.clone().drop_guard();
        let ended = token.run_until_cancelled(write(&peer, sender)).await;
        if let Some(Err(error)) = ended {
            tracing::debug!(broker = %peer.id, "control stream ended: {error}");
        }
    });
}

async fn write(peer: &Peer, mut sender: FrameSender) -> Result<(), SendError> {
    loop {
        let requests = peer.control.take_while(|_, _| true);
        if requests.is_empty() {
            peer.control.filled().await;
            continue;
        }
        let handle = |request: ControlFrame| {
            peer.handle_sent(request.correlation);
            request.frame
        };
        let mut frames = requests.into_iter().map(handle).collect();
        sender.send_all(&mut frames).await?;
    }
}

/// Requests the peer's clock. The response gives the clock offset and shows that the peer is up.
fn probe(hub: &Hub, peer: &Peer, probes: &mut VecDeque<Probe>) {
    let sent_us = hub.environment.clock.now_micros();
    let correlation = peer.next_correlation();
    let question = PeerClock { sent: sent_us }.to_bytes();
    let Ok(body) = Blob::new(question) else {
        return;
    };
    let request = Request {
        correlation,
        deadline_ms: 0,
        op: Op::PEER_CLOCK,
        body,
    };
    let frame = request.to_frame();
    let len = frame.len();
    if !peer
        .control
        .push_all([(ControlFrame { correlation, frame }, len)])
    {
        return;
    }
    if probes.len() == PROBES_MAX {
        probes.pop_front();
    }
    probes.push_back(Probe {
        correlation,
        sent_us,
        sent: hub.now(),
    });
}

fn handle_frame(
    hub: &Hub,
    peer: &Peer,
    probes: &mut VecDeque<Probe>,
    frame: &ReceivedFrame,
) -> Result<(), String> {
    if frame.header.kind == Kind::PONG {
        return Ok(());
    }
    let reply = Reply::decode_frame(&frame.header, &frame.body)
        .map_err(|error| format!("invalid response frame: {error}"))?;
    let probe = probes
        .iter()
        .position(|probe| probe.correlation == reply.correlation)
        .and_then(|at| probes.drain(..=at).next_back());
    let Some(probe) = probe else {
        let correlation = reply.correlation;
        peer.handle_response(correlation, content(reply));
        return Ok(());
    };
    let clock = PeerClockReply::from_bytes(reply.body.as_bytes());
    let clock = clock.map_err(|error| format!("invalid response to a clock probe: {error}"))?;
    let now = hub.now();
    let took = now.saturating_sub(probe.sent);
    let sample = Sample::new(probe.sent, probe.sent_us, took, &clock);
    peer.health.lock().handle_sample(now, sample);
    hub.update_reach(peer);
    hub.publish_states();
    Ok(())
}

fn content(reply: Reply) -> Result<bytes::Bytes, PeerError> {
    if reply.code == ErrorCode::OK {
        return Ok(reply.body.into_bytes());
    }
    Err(PeerError {
        code: reply.code,
        detail: reply.detail.into_string(),
        sent: true,
    })
}
