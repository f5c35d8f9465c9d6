//! Lanes: the ordered streams that carry Raft messages, on the sending and the receiving side.
//!
//! A connection has a control stream and three lanes. Each of the two shards has a lane for its
//! appends. The third is for votes and heartbeats, which must arrive even while appends wait.
//! Otherwise a busy follower would start elections.
//!
//! QUIC's stream windows are the only back-pressure. A broker without free memory stops reading the
//! lane, and its peer can have sent at most one stream window (`raft.window_bytes`) more.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_net::wake_gate::until_cancelled;
use quorate_protocol::{Envelope, Kind, LaneOpen, Message};
use tokio_util::sync::CancellationToken;

use crate::metrics::Task;
use crate::peers::fault::Fault;
use crate::peers::hub::Hub;
use crate::peers::interface::{Channel, HeartbeatFrame, Lane, MessageReceiver};
use crate::peers::peer::{Peer, Queued};
use crate::peers::queue::Queue;
use crate::transport::{
    ConnectionLost, FrameReceiver, FrameSender, PeerConnection, ReceivedFrame, SendError,
};

/// Queued messages are combined into one envelope up to this size.
const ENVELOPE_BYTES: usize = 1024 * 1024;

/// The priority of the control stream. Those of the lanes are below it.
pub(super) const CONTROL_PRIORITY: i32 = 7;

/// The lanes on each connection: number, lane, channel, stream priority. The urgent lane carries
/// the messages of both channels.
const LANES: [(u8, Lane, Channel, i32); 3] = [
    (0, Lane::Urgent, Channel::METADATA, CONTROL_PRIORITY - 1),
    (1, Lane::Append, Channel::METADATA, CONTROL_PRIORITY - 2),
    (2, Lane::Append, Channel::PARTITIONS, CONTROL_PRIORITY - 3),
];

/// Opens all lanes on a dialled connection and spawns a sending task for each.
pub(crate) async fn open(
    hub: &Hub,
    peer: &Arc<Peer>,
    connection: &PeerConnection,
    token: &CancellationToken,
) -> Result<(), ConnectionLost> {
    for (number, lane, channel, priority) in LANES {
        let (sender, _) = connection.open_stream().await?;
        sender.set_priority(priority);
        let peer = peer.clone();
        let token = token.clone();
        hub.start_task(Task::transient("lane to a peer"), async move {
            // The connection ends with this task, also after a panic.
            let _ends = token.clone().drop_guard();
            let queue = peer.lane(channel, lane);
            let sending = pin!(send(number, queue, sender));
            if let Some(Err(error)) = until_cancelled(&token, sending).await {
                tracing::debug!(broker = %peer.id, lane = number, "lane ended: {error}");
            }
        });
    }
    Ok(())
}

async fn send(lane: u8, queue: &Queue<Queued>, mut sender: FrameSender) -> Result<(), SendError> {
    sender.send(LaneOpen { lane }.to_frame()).await?;
    loop {
        match next_frames(queue) {
            Some(mut pieces) => sender.send_all(&mut pieces).await?,
            None => queue.filled().await,
        }
    }
}

/// The pieces of the next frames: the first queued messages, as many as one envelope may hold and
/// all of one channel, and the whole frames between them.
fn next_frames(queue: &Queue<Queued>) -> Option<Vec<Bytes>> {
    let mut channel = None;
    let mut bytes = 0;
    let taken = queue.take_while(|queued, len| {
        let first = bytes == 0;
        bytes += len;
        let is_of_channel = match queued {
            Queued::Message(of, _) => *channel.get_or_insert(*of) == *of,
            Queued::Frame(_) => true,
        };
        first || (is_of_channel && bytes <= ENVELOPE_BYTES)
    });
    if taken.is_empty() {
        return None;
    }

    let mut messages = Vec::with_capacity(taken.len());
    let mut frames = Vec::new();
    for queued in taken {
        match queued {
            Queued::Message(_, message) => messages.push(message),
            Queued::Frame(frame) => frames.push(frame),
        }
    }
    let channel = channel.filter(|_| !messages.is_empty()).map(Channel::get);
    let mut pieces =
        channel.map_or_else(Vec::new, |channel| Envelope { channel, messages }.encode());
    pieces.append(&mut frames);
    Some(pieces)
}

/// The broker heartbeat or reply in a frame; none if it is of another kind.
fn heartbeat_of(frame: &ReceivedFrame) -> Result<Option<HeartbeatFrame>, Fault> {
    let (header, body) = (&frame.header, &frame.body);
    Ok(Some(match header.kind {
        Kind::BROKER_HEARTBEAT => HeartbeatFrame::Heartbeat(Message::decode_frame(header, body)?),
        Kind::BROKER_HEARTBEAT_REPLY => HeartbeatFrame::Reply(Message::decode_frame(header, body)?),
        _ => return Ok(None),
    }))
}

/// Delivers the messages of a lane that the peer opened, until the stream ends.
pub(crate) async fn receive(
    hub: &Hub,
    peer: &Peer,
    token: &CancellationToken,
    mut stream: FrameReceiver,
) -> Result<(), Fault> {
    let Some(frame) = stream.next().await? else {
        return Ok(());
    };
    let LaneOpen { lane } = LaneOpen::decode_frame(&frame.header, &frame.body)?;
    let known = LANES.into_iter().find(|(number, ..)| *number == lane);
    let (_, lane, only, _) = known.ok_or_else(|| Fault::violation("unknown lane"))?;
    while let Some(frame) = stream.next().await? {
        if lane == Lane::Urgent
            && let Some(heartbeat) = heartbeat_of(&frame)?
        {
            let receiver = hub.receiver(Channel::PARTITIONS).read().clone();
            if let Some(receiver) = receiver.filter(|_| !token.is_cancelled()) {
                receiver.deliver_heartbeat(peer.id, heartbeat);
            }
            continue;
        }
        if frame.header.kind != Envelope::KIND || frame.header.version != Envelope::VERSION {
            return Err(Fault::violation(
                "a lane carried a frame that is not an envelope",
            ));
        }
        let bytes = frame.body.len();
        let envelope = Envelope::decode(frame.body.freeze())?;
        let channel =
            Channel::of(envelope.channel).filter(|of| lane == Lane::Urgent || *of == only);
        let channel = channel
            .ok_or_else(|| Fault::violation("a lane carried an envelope of the wrong channel"))?;
        let Some(receiver) = hub.receiver(channel).read().clone() else {
            continue;
        };
        if lane == Lane::Append {
            wait_for_capacity(receiver.as_ref()).await;
        }
        // Messages of an older connection must not be delivered after those of a newer one.
        if token.is_cancelled() {
            return Ok(());
        }
        receiver.deliver(peer.id, envelope.messages, bytes);
    }
    Ok(())
}

async fn wait_for_capacity(receiver: &dyn MessageReceiver) {
    while let Some(capacity) = receiver.backpressure() {
        capacity.await;
    }
}
