//! Accepts connections from other brokers: checks each greeting (`PeerHello`), then serves the
//! connection.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_protocol::{BrokerId, ErrorCode, Message, PeerHello, PeerPurpose};
use tokio_util::sync::CancellationToken;

use crate::metrics::Task;
use crate::peers::fault::Fault;
use crate::peers::hub::Hub;
use crate::peers::peer::{Admitted, Peer};
use crate::peers::process_history::{ProcessIdentity, Rejection};
use crate::peers::{greeting, serve, starts};
use crate::transport::{FrameReceiver, FrameSender, PeerConnection};

/// How long to wait until a rejected broker has received the reason.
const REJECT_TIME_MAX: Duration = Duration::from_secs(1);

/// Breaks the hub's reference cycles also if the runtime ends without a shutdown. They would keep
/// the socket and the files of all replicas open.
struct DetachOnDrop(Arc<Hub>);

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        self.0.detach_all();
    }
}

/// Accepts connections until the broker stops, then closes the endpoint.
pub(crate) async fn run(hub: Arc<Hub>) {
    let _detach = DetachOnDrop(Arc::clone(&hub));
    let stop = hub.environment.stop.clone();
    let accepting = async {
        while let Some(connection) = hub.endpoint.accept().await {
            let serving = handle_connection(hub.clone(), connection);
            hub.start_task(Task::transient("connection from a peer"), serving);
        }
    };
    if stop.run_until_cancelled(accepting).await.is_some() && !stop.is_cancelled() {
        tracing::error!("endpoint for other brokers failed");
        hub.failed.cancel();
    }
    // Connections are closed before the tasks that use them end. Streams that end first could delay
    // the close, and the peers would learn of the shutdown only by a timeout.
    let text = "the broker is shutting down";
    hub.disconnect_all(ErrorCode::OK, text);
    hub.endpoint.close(ErrorCode::OK, text);
    hub.ended.cancel();
}

async fn handle_connection(hub: Arc<Hub>, connection: PeerConnection) {
    let limit = hub.config.timings.greeting;
    let greeting = tokio::time::timeout(limit, greet(&hub, &connection)).await;
    let Ok(greeted) = greeting else {
        return close_for_fault(
            &hub,
            &connection,
            ErrorCode::FRAME_TIMEOUT,
            "no greeting arrived in time",
        );
    };
    let served = match greeted {
        Ok(greeted) => serve(&hub, &connection, greeted).await,
        Err(fault) => Err(fault),
    };
    match served {
        Err(Fault::Wrong { code, text }) => close_for_fault(&hub, &connection, code, &text),
        Ok(()) | Err(Fault::Gone) => connection.close(ErrorCode::OK, "no longer used"),
    }
}

/// A connection of a peer that has passed all checks.
struct GreetedConnection {
    peer: Arc<Peer>,
    purpose: PeerPurpose,
    token: CancellationToken,
    sender: FrameSender,
    receiver: FrameReceiver,
}

async fn greet(hub: &Hub, connection: &PeerConnection) -> Result<GreetedConnection, Fault> {
    let (mut sender, mut receiver) = connection.accept_stream().await?;
    let Some(frame) = receiver.next().await? else {
        return Err(Fault::violation("the stream ended before PeerHello"));
    };
    let hello = PeerHello::decode_frame(&frame.header, &frame.body)?;
    wait_for_member(hub, hello.broker).await;
    if let Err(rejection) = greeting::check(&hub.config, &hub.feature_levels(), &hello) {
        return reject(&mut sender, rejection).await;
    }
    let identity = ProcessIdentity {
        storage: hello.storage,
        incarnation: hello.incarnation,
        starts: starts::receive(&mut receiver).await?,
    };
    let peer = match identify(hub, connection, &hello, &identity) {
        Ok(peer) => peer,
        Err(rejection) => return reject(&mut sender, rejection).await,
    };
    starts::remember(&hub.environment.known, peer.id, identity.known_start()).await;
    // The member record may have changed during that write, and a change closes only admitted
    // connections.
    identify(hub, connection, &hello, &identity)
        .map_err(|Rejection { code, text }| Fault::Wrong { code, text })?;
    let token = admit(hub, &peer, connection, hello.purpose, &identity);
    connection.raise_limits();
    receiver.set_limits(PeerConnection::LIMITS);
    let levels = hub.feature_levels();
    let ack = greeting::ack(&hub.config, &levels, &hello, (hub.environment.now)());
    sender.send(ack.to_frame()).await?;
    sender
        .send(greeting::starts(&hub.config).to_frame())
        .await?;
    Ok(GreetedConnection {
        peer,
        purpose: hello.purpose,
        token,
        sender,
        receiver,
    })
}

/// A broker that starts knows only its seeds until it has opened its metadata. A member that dials
/// in that moment waits, because both sides would log a refusal as a fault.
async fn wait_for_member(hub: &Hub, broker: BrokerId) {
    if hub.members_current.load(Ordering::Relaxed) {
        return;
    }

    let mut states = hub.states.subscribe();
    let is_listed = states.wait_for(|states| states.contains_key(&broker));
    // Enough time remains for `identify` to refuse a broker that is still unknown.
    drop(tokio::time::timeout(hub.config.timings.greeting / 5, is_listed).await);
}

/// Tells the peer why it is refused, and fails with that reason.
async fn reject<T>(sender: &mut FrameSender, rejection: Rejection) -> Result<T, Fault> {
    // The close that follows carries the same reason, in case this frame does not arrive.
    sender.send(greeting::reject(&rejection).to_frame()).await?;
    if sender.finish().is_ok() {
        drop(tokio::time::timeout(REJECT_TIME_MAX, sender.stopped()).await);
    }
    let Rejection { code, text } = rejection;
    Err(Fault::Wrong { code, text })
}

/// The member that the certificate and the greeting name, if both name the same one and this
/// process may act as it.
fn identify(
    hub: &Hub,
    connection: &PeerConnection,
    hello: &PeerHello,
    identity: &ProcessIdentity,
) -> Result<Arc<Peer>, Rejection> {
    let name = connection.name();
    let named = hub.named(name).filter(|peer| peer.id == hello.broker);
    let peer = named.ok_or_else(|| not_a_member(hub, hello.broker, name))?;
    let member = peer.member.lock().clone();
    let known = hub.environment.known.get(peer.id);
    peer.history.lock().check(&member, identity, known)?;
    Ok(peer)
}

fn not_a_member(hub: &Hub, broker: BrokerId, name: &str) -> Rejection {
    let cluster = &hub.config.cluster;
    if hub.members_current.load(Ordering::Relaxed) {
        Rejection {
            code: ErrorCode::NOT_MEMBER,
            text: format!(
                "broker {broker} named `{name}` is not a member of cluster `{cluster}`; add it with \
                 `quorate cluster add`. If it is one, broker {} has started a second cluster: stop and replace that broker",
                hub.config.me
            ),
        }
    } else {
        Rejection {
            code: ErrorCode::STALE_TOPOLOGY,
            text: format!(
                "broker {} does not know whether broker {broker} named `{name}` is a member of \
                 cluster `{cluster}`: it waits for current metadata from a broker that it knows",
                hub.config.me
            ),
        }
    }
}

/// Makes this the peer's connection and closes the previous one.
fn admit(
    hub: &Hub,
    peer: &Peer,
    connection: &PeerConnection,
    purpose: PeerPurpose,
    identity: &ProcessIdentity,
) -> CancellationToken {
    if purpose != PeerPurpose::RAFT {
        return peer.process();
    }
    let is_new_process = peer.history.lock().admit(identity);
    if is_new_process {
        peer.end_process();
    }
    *peer.key.lock() = connection.public_key().map(|key| (identity.storage, key));
    let token = peer.process();
    let admitted = Admitted {
        connection: connection.downgrade(),
        token: token.clone(),
    };
    let older = peer.admitted.lock().replace(admitted);
    if let Some(older) = older {
        if let Some(connection) = older.connection.upgrade() {
            let text = "replaced by a newer connection of this broker";
            // The greeting of an abandoned attempt can arrive late. Its process is not fenced.
            let code = if is_new_process {
                ErrorCode::INCARNATION_FENCED
            } else {
                ErrorCode::OK
            };
            connection.close(code, text);
        }
        older.token.cancel();
    }
    tracing::debug!(broker = %peer.id, remote = %connection.remote(), "broker connected");
    hub.update_reach(peer);
    // The peer is running: the next attempt to dial it need not wait.
    peer.redial.notify_one();
    token
}

async fn serve(
    hub: &Arc<Hub>,
    connection: &PeerConnection,
    greeted: GreetedConnection,
) -> Result<(), Fault> {
    let GreetedConnection {
        peer,
        purpose,
        token,
        sender,
        receiver,
    } = greeted;
    let _ended = token.clone().drop_guard();
    if purpose == PeerPurpose::SNAPSHOT {
        // The stream of the greeting stays open as long as the connection.
        let _greeting = (sender, receiver);
        return serve::snapshots(hub, &peer, connection, &token).await;
    }
    let streams = serve::Streams {
        hub: hub.clone(),
        peer,
        token,
    };
    streams.run(connection, sender, receiver).await
}

fn close_for_fault(hub: &Hub, connection: &PeerConnection, code: ErrorCode, text: &str) {
    hub.report_fault(
        connection.name(),
        &format!("closed a broker's connection: {code} {text}"),
    );
    connection.close(code, text);
}
