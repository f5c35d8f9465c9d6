//! Gives the gateway's relay of tunnels this broker's trust, members, limits and metrics.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_broker::auth::Role;
use quorate_broker::config::Config;
use quorate_broker::metadata::Topology;
use quorate_broker::transport::{Distrust, Sampler};
use quorate_broker::{Broker, Monitor};
use quorate_gateway::{DistrustFuture, TunnelHost, TunnelLimits, TunnelRefusal, TunnelTarget};
use quorate_net::Congestion;
use quorate_net::tunnel::RelayTls;
use quorate_protocol::{BrokerId, ErrorCode};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::process::clock;
use crate::server::config::local_addresses;

/// The broker in this process, as the relay sees it.
pub(super) struct BrokerTunnels {
    own: TunnelTarget,
    listener: SocketAddr,
    monitor: Monitor,
    topology: watch::Receiver<Arc<Topology>>,
    congestion: Congestion,
    at_start: TunnelLimits,
    configuration: Box<dyn Fn() -> Option<Config> + Send + Sync>,
    started: Instant,
    refusals: Mutex<Sampler>,
}

impl fmt::Debug for BrokerTunnels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerTunnels").finish_non_exhaustive()
    }
}

impl BrokerTunnels {
    /// `None` unless `gateway.tunnel` is set.
    pub(super) fn open(config: &Config, broker: &Broker) -> Option<Arc<dyn TunnelHost>> {
        let listener = broker.client_address();
        let advertised = config.listeners.advertise_client.clone();
        Some(Arc::new(Self {
            at_start: limits(config)?,
            own: TunnelTarget {
                broker: config.node.id,
                advertised: advertised.unwrap_or_else(|| listener.to_string()),
                is_own: true,
            },
            listener,
            congestion: config.limits.congestion,
            monitor: broker.monitor(),
            topology: broker.watch_topology(),
            configuration: Box::new(broker.configuration()),
            started: clock::now(),
            refusals: Mutex::default(),
        }))
    }
}

fn limits(config: &Config) -> Option<TunnelLimits> {
    let tunnel = config.gateway.as_ref()?.tunnel?;
    Some(TunnelLimits {
        handshakes_per_second: tunnel.handshakes_per_second_max,
        per_principal: tunnel.per_principal_max,
        broker_connections: config.limits.connections_per_address_max,
        broker_handshakes_per_second: config.limits.handshakes_per_second_max,
    })
}

fn distrusted(distrust: Distrust) -> TunnelRefusal {
    TunnelRefusal::new("certificate", distrust.code, distrust.text)
}

impl TunnelHost for BrokerTunnels {
    fn limits(&self) -> TunnelLimits {
        // There is no configuration after the shutdown.
        let current = (self.configuration)();
        current.as_ref().and_then(limits).unwrap_or(self.at_start)
    }

    fn congestion(&self) -> Congestion {
        self.congestion
    }

    fn tls(&self) -> RelayTls {
        self.monitor.trust().tunnel_tls()
    }

    fn admit(&self, chain: &[Vec<u8>], from: SocketAddr) -> Result<String, TunnelRefusal> {
        let admitted = self.monitor.trust().admit_tunnel(chain, from);
        let principal = admitted.map_err(distrusted)?;
        if principal.role() == Role::Broker {
            let text = format!("{principal} is a broker: use the certificate of a client");
            return Err(TunnelRefusal::new(
                "certificate",
                ErrorCode::IDENTITY_REJECTED,
                text,
            ));
        }
        Ok(principal.short_name())
    }

    fn until_refused<'a>(&'a self, chain: &'a [Vec<u8>]) -> DistrustFuture<'a> {
        Box::pin(async { distrusted(self.monitor.trust().until_refused(chain).await) })
    }

    fn target(&self, broker: Option<BrokerId>) -> Option<TunnelTarget> {
        let Some(broker) = broker.filter(|broker| *broker != self.own.broker) else {
            return Some(self.own.clone());
        };
        let topology = self.topology.borrow();
        let advertised = &topology.brokers().get(&broker)?.client_address;
        (!advertised.is_empty()).then(|| TunnelTarget {
            broker,
            advertised: advertised.clone(),
            is_own: false,
        })
    }

    fn own_addresses(&self) -> Vec<SocketAddr> {
        local_addresses(self.listener)
    }

    fn note_refused(&self, from: SocketAddr, refusal: &TunnelRefusal) {
        let (reason, text) = (refusal.reason, &refusal.text);
        let refused = &self.monitor.catalogue().tunnels_refused;
        refused.of("reason", reason).increment();
        let sampled = self.refusals.lock().sample(clock::now() - self.started);
        if let Some(suppressed) = sampled {
            tracing::warn!(%from, reason, suppressed, "tunnel refused: {text}");
        }
    }

    fn note_opened(&self) -> Box<dyn Send + Sync> {
        Box::new(self.monitor.catalogue().tunnels.hold())
    }

    fn note_closed(&self, reason: &'static str) {
        let closed = &self.monitor.catalogue().tunnels_closed;
        closed.of("reason", reason).increment();
    }

    fn note_dropped(&self, bytes: usize) {
        let dropped = &self.monitor.catalogue().tunnel_dropped_bytes;
        dropped.add(bytes as u64);
    }
}
