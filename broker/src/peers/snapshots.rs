//! Opens streams for snapshot transfers, on a connection separate from that of the Raft messages.

use std::sync::Arc;

use quorate_protocol::{ErrorCode, LaneOpen, Message, PeerPurpose};

use crate::peers::connection::Disconnect;
use crate::peers::dial;
use crate::peers::hub::Hub;
use crate::peers::interface::{Channel, PeerError};
use crate::peers::peer::Peer;
use crate::transport::{FrameReceiver, FrameSender};

/// Opens a stream for one transfer, and connects first if there is no connection for snapshots.
pub(crate) async fn open(
    hub: &Arc<Hub>,
    peer: &Arc<Peer>,
    channel: Channel,
) -> Result<(FrameSender, FrameReceiver), PeerError> {
    let connection = {
        let _one = peer.snapshots.dialling.lock().await;
        match peer.snapshots.get(hub.now()) {
            Some(connection) => connection,
            None => {
                let dialled = dial::connect(hub, peer, PeerPurpose::SNAPSHOT)
                    .await
                    .map_err(disconnected)?;
                peer.snapshots.set(dialled, hub.now())
            }
        }
    };
    let opened = connection.open_stream().await;
    let (mut sender, receiver) = opened.map_err(|lost| disconnected(lost.into()))?;
    let lane = channel.lane();
    let sent = sender.send(LaneOpen { lane }.to_frame()).await;
    sent.map_err(|error| disconnected(Disconnect::Lost(error.to_string())))?;
    Ok((sender, receiver))
}

fn disconnected(why: Disconnect) -> PeerError {
    let (code, detail) = match why {
        Disconnect::Lost(reason) => (ErrorCode::TIMEOUT, reason),
        Disconnect::Refused(rejection) | Disconnect::Unaccepted(rejection) => {
            (rejection.code, rejection.text)
        }
    };
    PeerError {
        code,
        detail,
        sent: false,
    }
}
