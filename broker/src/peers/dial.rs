//! Keeps a connection to each peer: dials, exchanges greetings, and retries until the peer is
//! removed. One task does so for each peer.
//!
//! | state | function | next |
//! |---|---|---|
//! | connecting | `attempt` | serving, or waiting after a failure |
//! | serving | `serve` | waiting when the connection ends; replacing when this broker has a new certificate |
//! | replacing: serves, and dials a successor | `serve_until_replaced` | serving the successor; after a failure it tries again later |
//! | waiting | `keep_connected` | connecting, after the backoff or when the peer dials this broker |
//!
//! Invariants:
//! * No message is sent before the peer's greeting has shown the expected broker and data
//!   directory. A broker that has lost its data must not be counted as the replica that it was.
//! * The queues of a peer feed one connection at a time: `serve` runs to its end, where it closes
//!   the connection and fails the open requests, before it is called for the next one.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::internal::Backoff;
use quorate_protocol::{ErrorCode, HelloReject, Kind, Message, PeerHelloAck, PeerPurpose};
use quorate_storage::StartHistory;

use crate::peers::connection::{DialledConnection, Disconnect};
use crate::peers::fault::Fault;
use crate::peers::hub::Hub;
use crate::peers::peer::Peer;
use crate::peers::process_history::{ProcessIdentity, Rejection};
use crate::peers::{addresses, control, greeting, lanes, starts};
use crate::transport::{CertificateChanges, FrameReceiver, FrameSender, PeerConnection, Traffic};

/// An attempt that began less than this ago is not restarted when the peer connects.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// The text with which a dialled connection is closed.
const RECONNECTS: &str = "the dialling broker reconnects";

/// Keeps the connection until the peer is removed.
pub(crate) async fn run(hub: Arc<Hub>, peer: Arc<Peer>) {
    let removed = peer.removed.clone();
    removed
        .run_until_cancelled(Box::pin(keep_connected(&hub, &peer)))
        .await;
    peer.close();
}

async fn keep_connected(hub: &Arc<Hub>, peer: &Arc<Peer>) {
    let timings = &hub.config.timings;
    let mut backoff = Backoff::new(timings.retry_min, timings.retry_max);
    let mut certificate = hub.endpoint.certificate_changes();
    loop {
        // This attempt presents the current certificate, so only a later change needs a successor.
        certificate.mark_unchanged();
        let mut connected = attempt(hub, peer).await;
        let disconnect = loop {
            match connected {
                Ok(dialled) => {
                    backoff.reset();
                    connected = serve_until_replaced(hub, peer, dialled, &mut certificate).await;
                }
                Err(disconnect) => break disconnect,
            }
        };
        handle_disconnect(hub, peer, disconnect, &mut backoff);
        // A peer that dials this broker is up, so that ends the wait.
        let wait = backoff.equal_jitter((hub.environment.entropy)());
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = peer.redial.notified() => {}
        }
    }
}

/// One attempt to connect. It is restarted when the peer connects to this broker: the first packets
/// may have been lost while the peer was starting, and QUIC would repeat them late.
///
/// It is restarted only once. On a long link each broker's new attempt would otherwise restart the
/// other's before that is complete.
async fn attempt(hub: &Hub, peer: &Peer) -> Result<DialledConnection, Disconnect> {
    let began = hub.now();
    let restart = async {
        loop {
            peer.redial.notified().await;
            if hub.now().saturating_sub(began) > RESTART_AFTER {
                return;
            }
        }
    };
    tokio::select! {
        outcome = connect(hub, peer, PeerPurpose::RAFT) => return outcome,
        () = restart => {}
    }
    connect(hub, peer, PeerPurpose::RAFT).await
}

/// Connects to a peer and checks its identity.
pub(crate) async fn connect(
    hub: &Hub,
    peer: &Peer,
    purpose: PeerPurpose,
) -> Result<DialledConnection, Disconnect> {
    let member = peer.member.lock().clone();
    let timings = &hub.config.timings;
    let traffic = match purpose {
        PeerPurpose::SNAPSHOT => Traffic::Snapshots,
        _ => Traffic::Replication,
    };
    let connection = addresses::dial(hub, &member, traffic).await?;
    let greeting = greet(hub, peer, &connection, purpose);
    let greeted = tokio::time::timeout(timings.greeting, greeting).await;
    let greeted = greeted.map_err(|_| {
        let text = "no response to the greeting in time";
        connection.close(ErrorCode::FRAME_TIMEOUT, text);
        Disconnect::Lost(text.to_owned())
    })?;
    let (sender, receiver, (ack, starts)) = greeted?;
    let identity = ProcessIdentity {
        storage: ack.storage,
        incarnation: ack.incarnation,
        starts,
    };
    {
        // The member record may have changed during the handshake.
        let member = peer.member.lock().clone();
        let mut history = peer.history.lock();
        history
            .check(&member, &identity, hub.environment.known.get(peer.id))
            .map_err(|rejection| refuse(&connection, rejection))?;
        history.set_storage(identity.storage);
    }
    peer.health
        .lock()
        .set_feature_level_max(ack.feature_level_max);
    Ok(DialledConnection {
        connection,
        sender,
        receiver,
        incarnation: identity.incarnation,
    })
}

/// Closes the connection to a peer that this broker does not accept.
fn refuse(connection: &PeerConnection, rejection: Rejection) -> Disconnect {
    connection.close(rejection.code, &rejection.text);
    Disconnect::Unaccepted(rejection)
}

/// Sends this broker's greeting on a new control stream and receives the peer's.
async fn greet(
    hub: &Hub,
    peer: &Peer,
    connection: &PeerConnection,
    purpose: PeerPurpose,
) -> Result<(FrameSender, FrameReceiver, (PeerHelloAck, StartHistory)), Disconnect> {
    let (mut sender, mut receiver) = connection.open_stream().await?;
    sender.set_priority(lanes::CONTROL_PRIORITY);
    let levels = hub.feature_levels();
    let now = (hub.environment.now)();
    let hello = greeting::hello(&hub.config, &levels, peer.id, purpose, now);
    // If the peer rejects this broker, sending may fail; the reason comes with the response.
    drop(sender.send(hello.to_frame()).await);
    drop(sender.send(greeting::starts(&hub.config).to_frame()).await);
    let Some(frame) = receiver.next().await? else {
        return Err(Disconnect::Lost(
            "the peer closed the stream without a response".to_owned(),
        ));
    };
    if frame.header.kind == Kind::HELLO_REJECT {
        let reject = HelloReject::decode_body(&frame.body);
        return Err(reject.map_or_else(
            |error| invalid_response(&error),
            |reject| {
                Disconnect::Refused(Rejection {
                    code: reject.code,
                    text: reject.text.as_str().to_owned(),
                })
            },
        ));
    }
    let ack = PeerHelloAck::decode_frame(&frame.header, &frame.body)
        .map_err(|error| invalid_response(&error))?;
    // First, because a broker of an early release sends no starts.
    greeting::check_ack(&hub.config, &hub.feature_levels(), peer.id, &ack)
        .map_err(|rejection| refuse(connection, rejection))?;
    // Until the peer has answered the greeting, only small frames are accepted.
    receiver.set_limits(PeerConnection::LIMITS);
    match starts::receive(&mut receiver).await {
        Ok(starts) => Ok((sender, receiver, (ack, starts))),
        Err(Fault::Gone) => Err(Disconnect::Lost(
            "the connection ended during the greeting".to_owned(),
        )),
        Err(Fault::Wrong { text, .. }) => Err(Disconnect::Lost(text)),
    }
}

/// Serves a connection until it ends, or returns its successor. One is needed when this broker has
/// another certificate, because the peer closes connections whose certificate has expired. The old
/// connection is used until the peer has accepted the new one.
async fn serve_until_replaced(
    hub: &Arc<Hub>,
    peer: &Arc<Peer>,
    dialled: DialledConnection,
    certificate: &mut CertificateChanges,
) -> Result<DialledConnection, Disconnect> {
    let connection = dialled.connection.clone();
    let mut serving = pin!(serve(hub, peer, dialled));
    // Whether the current certificate has failed to get a successor. The first failure is logged,
    // and later ones show in the health of the peer.
    let mut has_failed = false;
    loop {
        tokio::select! {
            biased;
            end = &mut serving => return Err(end),
            Ok(()) = certificate.changed() => has_failed = false,
            () = tokio::time::sleep(hub.config.timings.retry_max), if has_failed => {}
        }
        let mut connecting = Box::pin(connect(hub, peer, PeerPurpose::RAFT));
        let successor = tokio::select! {
            biased;
            successor = &mut connecting => successor,
            // The peer closes the old connection when it accepts the new one.
            _ = &mut serving => {
                peer.health.lock().set_reconnects(true);
                return connecting.await;
            }
        };
        match successor {
            Ok(successor) => {
                peer.health.lock().set_reconnects(true);
                connection.close(ErrorCode::OK, RECONNECTS);
                // It returns because of the close, and must clean up before the successor is
                // served.
                serving.await;
                return Ok(successor);
            }
            Err(why) if !has_failed => tracing::warn!(
                broker = %peer.id,
                "cannot connect to broker with the new certificate; the old connection stays; will retry: {}",
                why.text()
            ),
            Err(why) => {
                peer.health.lock().handle_refused_successor(&why.text());
                hub.publish_states();
            }
        }
        has_failed = true;
    }
}

/// Sends messages and requests on a connection until it ends.
async fn serve(hub: &Arc<Hub>, peer: &Arc<Peer>, dialled: DialledConnection) -> Disconnect {
    let connection = dialled.connection.clone();
    let token = peer.removed.child_token();
    let before = peer.dialled.lock().replace(connection.downgrade());
    assert!(
        before
            .and_then(|before| before.upgrade())
            .is_none_or(|before| before.lost().is_some()),
        "one connection to a peer is served at a time"
    );
    peer.open();
    peer.health.lock().handle_connection(hub.now(), true);
    peer.health.lock().set_reconnects(false);
    hub.update_reach(peer);
    let lanes = lanes::open(hub, peer, &connection, &token);
    let opened = tokio::time::timeout(hub.config.timings.greeting, lanes).await;
    let end = match opened {
        Ok(Ok(())) => control::run(hub, peer, dialled, &token).await,
        Ok(Err(lost)) => lost.into(),
        Err(_) => Disconnect::Lost("the peer does not allow the streams for messages".to_owned()),
    };
    // A stream that ends with its connection does not say why; the connection does.
    let end = connection.lost().map_or(end, Disconnect::from);
    // Closed before its streams end, because their unsent data could delay the close.
    connection.close(ErrorCode::OK, RECONNECTS);
    token.cancel();
    peer.close();
    peer.health.lock().handle_connection(hub.now(), false);
    hub.losses.notify_one();
    end
}

fn handle_disconnect(hub: &Hub, peer: &Peer, disconnect: Disconnect, backoff: &mut Backoff) {
    let by_peer = matches!(disconnect, Disconnect::Refused(_));
    match disconnect {
        Disconnect::Lost(reason) => {
            tracing::debug!(broker = %peer.id, "no connection to broker: {reason}");
            peer.health.lock().handle_loss(reason);
        }
        Disconnect::Refused(rejection) | Disconnect::Unaccepted(rejection) => {
            let text = rejection.to_string();
            let known = peer.health.lock().state().refused.as_ref() == Some(&text);
            if !known {
                tracing::error!(broker = %peer.id, "connection to broker {} rejected: {text}", peer.id);
            }
            peer.health.lock().handle_rejection(&rejection, by_peer);
            // A peer that rejects this broker will do so again.
            backoff.skip_to_max();
        }
    }
    hub.update_reach(peer);
    // The reason may have changed even if the reachability has not.
    hub.publish_states();
}

fn invalid_response(error: &quorate_protocol::DecodeError) -> Disconnect {
    Disconnect::Lost(format!("invalid response to the greeting: {error}"))
}
