//! Lanes: the ordered streams that carry Raft messages, on the sending and the receiving side.

use std::sync::Arc;

use quorate_protocol::{Envelope, LaneOpen, Message};
use tokio_util::sync::CancellationToken;

use crate::peers::fault::Fault;
use crate::peers::hub::Hub;
use crate::peers::interface::{Channel, Lane, MessageReceiver};
use crate::peers::peer::{Peer, Queued};
use crate::peers::queue::Queue;
use crate::transport::{ConnectionLost, FrameReceiver, FrameSender, PeerConnection, SendError};

/// Queued messages are combined into one envelope up to this size.
const ENVELOPE_BYTES: usize = 1024 * 1024;

/// The lanes on each connection: number, lane, channel, stream priority. The urgent lane carries the
/// messages of both channels.
const LANES: [(u8, Lane, Channel, i32); 3] = [
    (0, Lane::Urgent, Channel::METADATA, 6),
    (1, Lane::Append, Channel::METADATA, 5),
    (2, Lane::Append, Channel::PARTITIONS, 4),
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
        hub.environment.tracker.spawn(async move {
            let queue = peer.lane(channel, lane);
            let sending = send(number, queue, sender);
            if let Some(Err(error)) = token.run_until_cancelled(sending).await {
                tracing::debug!(broker = %peer.id, lane = number, "lane ended: {error}");
            }
            token.cancel();
        });
    }
    Ok(())
}

async fn send(lane: u8, queue: &Queue<Queued>, mut sender: FrameSender) -> Result<(), SendError> {
    sender.send(LaneOpen { lane }.to_frame()).await?;
    loop {
        match next_envelope(queue) {
            Some(envelope) => sender.send_all(&mut envelope.encode()).await?,
            None => queue.filled().await,
        }
    }
}

/// The first queued messages, as many as one envelope may hold: all of one channel.
fn next_envelope(queue: &Queue<Queued>) -> Option<Envelope> {
    let mut channel = None;
    let mut bytes = 0;
    let taken = queue.take_while(|(of, _), len| {
        bytes += len;
        let first = channel.is_none();
        channel = channel.or(Some(*of));
        first || (channel == Some(*of) && bytes <= ENVELOPE_BYTES)
    });
    let messages = taken.into_iter().map(|(_, message)| message).collect();
    Some(Envelope {
        channel: channel?.get(),
        messages,
    })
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
