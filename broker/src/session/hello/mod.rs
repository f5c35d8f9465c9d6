//! The exchange of Hello and HelloAck: turns a connection into a session, or refuses the client
//! with a reason.

mod negotiation;

use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::MemoryPermit;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    ClusterIdentity, ErrorCode, FEATURE_CERTIFICATES, FEATURE_CLUSTER_ID, Hello, HelloAck,
    HelloReject, HybridTime, Limits, Message, REQUIRED_FEATURES, ReplicaId, Text,
};

use crate::auth::{Requester, Role};
use crate::metadata;
use crate::quotas::CountedConnection;
use crate::session::connection::lifetime::Lifetime;
use crate::session::connection::{Session, SessionParams, printable};
use crate::session::control::Control;
use crate::session::hello::negotiation::{Agreement, BrokerOffer};
use crate::session::service::Service;
use crate::session::stream::{Stream, StreamError};
use crate::transport::Connection;

/// How long a client may be silent between the handshake and its Hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take to receive its HelloReject.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The control stream has the highest priority of all streams.
const CONTROL_PRIORITY: i32 = 7;
/// How often a client should send a Ping.
const KEEPALIVE_MS: u32 = 10_000;

/// What a connection takes of its quota and of the account of memory.
type ConnectionPermits = (CountedConnection, MemoryPermit);

impl Service {
    /// Serves one connection until it ends. The caller gives it a task of its own.
    pub async fn serve(self: Arc<Self>, connection: Connection) {
        // Boxed, so that an idle client does not keep the memory of the Hello exchange.
        let Some((session, control, _counted)) = Box::pin(self.greet(connection)).await else {
            return;
        };

        let _listed = session.service().clients().add(session.clone());
        session.run(control).await;
    }

    /// Returns the session and its control stream, unless the client is refused or gone.
    async fn greet(
        self: Arc<Self>,
        connection: Connection,
    ) -> Option<(Arc<Session>, Box<Control>, ConnectionPermits)> {
        let received = connection
            .while_receiving(HELLO_TIMEOUT, receive_hello(&connection))
            .await;
        let late = || {
            Err(StreamError::fault(
                ErrorCode::FRAME_TIMEOUT,
                "no Hello arrived within 5 s",
            ))
        };
        let (mut stream, hello) = match received.unwrap_or_else(late) {
            Ok(received) => received,
            Err(StreamError::Fault { code, detail }) => {
                close(&self, &connection, code, &detail);
                return None;
            }
            Err(_) => return None,
        };
        let negotiated = async {
            let hello = hello?;
            let membership = admit(&self, &connection, &hello).await?;
            Ok((negotiate(&self, &connection, &hello)?, hello, membership))
        };
        match negotiated.await {
            Ok(((agreement, counted), hello, membership)) => {
                let session =
                    accept(self, connection, &mut stream, &hello, agreement, membership).await?;
                Some((
                    Arc::clone(&session),
                    Box::new(Control::new(session, stream)),
                    counted,
                ))
            }
            Err(reject) => {
                refuse(&self, &connection, &mut stream, &reject).await;
                None
            }
        }
    }
}

/// Receives the first frame of the client's first stream.
async fn receive_hello(
    connection: &Connection,
) -> Result<(Stream, Result<Hello, HelloReject>), StreamError> {
    let Ok((sender, receiver)) = connection.accept_stream().await else {
        return Err(StreamError::Gone);
    };
    let mut stream = Stream { sender, receiver };
    stream.sender.set_priority(CONTROL_PRIORITY);
    let Some(frame) = stream.receiver.next().await? else {
        return Err(StreamError::fault(
            ErrorCode::PROTOCOL_VIOLATION,
            "the stream ended before the Hello",
        ));
    };
    let hello = Hello::decode_frame(&frame.header, &frame.body);
    Ok((
        stream,
        hello.map_err(|error| negotiation::reject(error.code(), &error.to_string())),
    ))
}

/// Refuses a client that this broker must not serve. Returns the membership of a broker.
async fn admit(
    service: &Service,
    connection: &Connection,
    hello: &Hello,
) -> Result<Option<ReplicaId>, HelloReject> {
    if service.is_draining() {
        return Err(negotiation::reject(
            ErrorCode::DRAINING,
            "the broker is shutting down",
        ));
    }
    if service.is_cut_off() {
        let refusal = Service::cut_off_refusal();
        return Err(negotiation::reject(refusal.code, &refusal.detail));
    }
    let who = Requester {
        principal: connection.principal(),
        from: Some(connection.remote()),
        via: &printable(hello.client_name.as_str()),
        session: None,
    };
    let requester = service.authorizer().about(who, connection.origin());
    let admitted = service.admit_holder(connection, requester).await;
    admitted.map_err(|refusal| negotiation::reject(refusal.code, &refusal.detail))
}

fn negotiate(
    service: &Service,
    connection: &Connection,
    hello: &Hello,
) -> Result<(Agreement, ConnectionPermits), HelloReject> {
    let batch_bytes_max = service.batch_bytes_max();
    // Brokers renew their own certificates, also those of the gateway in their process.
    let role = connection.principal().role();
    let renews = service.authority().is_some() && !matches!(role, Role::Broker | Role::Join);
    let agreement = negotiation::negotiate(
        hello,
        BrokerOffer {
            cluster: service.cluster(),
            features: REQUIRED_FEATURES
                | service
                    .topology()
                    .cluster_id()
                    .map_or(0, |_| FEATURE_CLUSTER_ID)
                | if renews { FEATURE_CERTIFICATES } else { 0 },
            batch_bytes_max,
        },
    )?;
    let counted = service
        .newest_quotas()
        .connect(connection.principal())
        .map_err(|refusal| HelloReject {
            retry_after_ms: millis_u32(refusal.retry_after),
            ..negotiation::reject(refusal.code, &refusal.detail)
        })?;
    let memory = service
        .connection_memory(connection.principal())
        .map_err(|refusal| HelloReject {
            retry_after_ms: refusal.retry_after_ms,
            ..negotiation::reject(refusal.code, &refusal.detail)
        })?;
    Ok((agreement, (counted, memory)))
}

/// Closes the connection of a refused client, and logs the refusal.
fn close(service: &Service, connection: &Connection, code: ErrorCode, detail: &str) {
    let now = service.clock().monotonic();
    if let Some(suppressed) = service.log_limits().refused.due(now) {
        let principal = connection.principal();
        let remote = connection.remote();
        let detail = printable(detail);
        tracing::info!(%principal, %remote, %code, detail, suppressed, "client refused");
    }
    connection.close(code, detail);
}

async fn refuse(
    service: &Service,
    connection: &Connection,
    stream: &mut Stream,
    reject: &HelloReject,
) {
    // Code and text are repeated in the close, for a client that does not receive the HelloReject
    // in time.
    if stream.send(reject).await.is_ok() {
        drop(tokio::time::timeout(REJECT_TIMEOUT, stream.finish()).await);
    }
    close(service, connection, reject.code, reject.text.as_str());
}

/// Sends the HelloAck and returns the session, unless the client is gone.
async fn accept(
    service: Arc<Service>,
    connection: Connection,
    stream: &mut Stream,
    hello: &Hello,
    agreement: Agreement,
    membership: Option<ReplicaId>,
) -> Option<Arc<Session>> {
    let now = Duration::from_micros(service.clock().now_micros());
    let age_max = service.limits().session_age_max;
    let lifetime = Lifetime::new(
        now,
        connection.trusted_until(),
        connection.certificate_lifetime(),
        age_max,
    );
    let id = service.next_session();
    let due = service
        .log_limits()
        .connected
        .due(service.clock().monotonic());
    if let Some(suppressed) = due {
        tracing::info!(
            session = %id,
            principal = %connection.principal(),
            remote = %connection.remote(),
            client = printable(hello.client_name.as_str()),
            sdk = printable(hello.sdk.as_str()),
            suppressed,
            "client connected"
        );
    }
    let batch_bytes_max = agreement.batch_bytes_max;
    let params = SessionParams {
        id,
        program: printable(hello.client_name.as_str()).into(),
        client_id: hello.client_name.as_str().into(),
        library: hello.sdk.as_str().into(),
        batch_bytes_max,
        lifetime,
        membership,
    };
    let ack = hello_ack(&service, &connection, agreement, &params);
    connection.raise_limits(service.limits().streams_per_connection_max);
    stream.receiver.set_limits(Limits {
        batch_bytes_max,
        established: true,
    });
    stream.send(&ack).await.ok()?;
    if ack.features & FEATURE_CLUSTER_ID != 0 {
        let id = service.topology().cluster_id()?;
        stream.send(&ClusterIdentity { id }).await.ok()?;
    }
    Some(Session::new(service, connection, params))
}

fn hello_ack(
    service: &Service,
    connection: &Connection,
    agreement: Agreement,
    params: &SessionParams,
) -> HelloAck {
    let topology = service.topology();
    let end_after = params.lifetime.end_after.as_millis();
    HelloAck {
        version: agreement.version,
        features: agreement.features,
        kinds: agreement.kinds,
        cluster: Text::clipped(service.cluster()),
        broker: service.broker(),
        session_id: params.id,
        principal: Text::clipped(&connection.principal().to_string()),
        session_deadline_ms: u64::try_from(end_after).unwrap_or(u64::MAX),
        max_frame: agreement.batch_bytes_max,
        max_streams: service.limits().streams_per_connection_max,
        keepalive_ms: KEEPALIVE_MS,
        topology_epoch: topology.epoch(),
        brokers: metadata::describe::brokers(&topology),
        now: HybridTime::from_parts(service.clock().now_micros(), 0),
    }
}
