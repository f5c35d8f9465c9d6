//! Runs the HTTP gateway in the broker process, on its own threads, so that HTTP requests do not
//! delay the broker's heartbeats.

mod broker_host;
mod certificate_files;
mod checks;
mod reach;
mod settings;
mod threads;
mod tunnels;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, ClientBuilder};
use quorate_broker::Broker;
use quorate_broker::auth::TrustDomain;
use quorate_broker::config::Config;
use quorate_gateway::{Gateway, JwtSettings, StartError};
use tokio::sync::{Notify, oneshot};

use crate::failure::Failure;
use crate::process::cores;
use crate::server::config::local_addresses;
use crate::server::gateway::broker_host::BrokerHost;
use crate::server::gateway::certificate_files::GatewayFiles;
use crate::server::gateway::tunnels::BrokerTunnels;

pub(crate) use crate::server::gateway::checks::{check, check_for_service, check_jwt_keys};

/// Time between two attempts to connect to the broker of this process.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A running gateway.
#[derive(Debug)]
#[must_use = "a gateway ends with `close`"]
pub(crate) struct BrokerGateway {
    address: SocketAddr,
    process: BrokerHost,
    reload: Arc<Notify>,
    /// Stops the gateway within the given timeout.
    stop: oneshot::Sender<Duration>,
    ended: oneshot::Receiver<()>,
}

impl BrokerGateway {
    /// Starts the gateway; returns `None` if it is not configured.
    pub(crate) async fn start(config: &Config, broker: &Broker) -> Result<Option<Self>, Failure> {
        let (Some(gateway), Some((settings, in_use))) =
            (&config.gateway, settings::gateway(config)?)
        else {
            return Ok(None);
        };
        let reload = Arc::new(Notify::new());
        let files = GatewayFiles {
            gateway: gateway.clone(),
            tls: config.tls.clone(),
            in_use,
            reload: Arc::clone(&reload),
            trust: broker.monitor().trust().clone(),
        };

        let cluster = TrustDomain::parse(&config.node.cluster)
            .map_err(|error| Failure::usage(error.to_string()))?;
        let jwt = config.gateway_jwt();
        let jwt = jwt.map(|(issuer, audience, keys)| JwtSettings::new(issuer, audience, keys));
        let process = BrokerHost::new(
            cluster,
            broker.monitor(),
            jwt,
            gateway.client_certificates,
            broker.revocation_lists(),
            broker.memory(),
        );

        let client = client(config, broker.client_address(), process.clone());
        // Every feed and group member of the gateway keeps its prefetch in this process.
        let prefetch = (broker.memory().total() / 512).clamp(256 << 10, 4 << 20);
        let client = client.set("subscribe.prefetch_bytes", &prefetch.to_string());

        let host = process.with_tunnels(BrokerTunnels::open(config, broker));
        let certificate_alarms = broker.gateway_certificate_alarms();
        let token_file_alarm = broker.token_file_alarm();
        let jwt_keys_alarm = broker.jwt_keys_alarm();
        let own = config.node.id;
        let topology = broker.watch_topology();
        let reach_alarm = broker.gateway_reach_alarm();
        let monitor = broker.monitor();

        let (stop, stopped) = oneshot::channel();
        let (ends, ended) = oneshot::channel();
        let (started, starting) = oneshot::channel();
        let work = async move {
            let gateway = match start(settings, client, host).await {
                Ok(gateway) => gateway,
                Err(failure) => {
                    // Sending fails only if the start was cancelled.
                    let _ = started.send(Err(failure));
                    return;
                }
            };
            let _ = started.send(Ok(gateway.0.address()));

            let (gateway, client) = gateway;
            let within = tokio::select! {
                // The sender is dropped without sending a timeout if the broker has failed.
                within = stopped => within.unwrap_or_default() / 2,
                never = files.watch(&gateway, certificate_alarms) => match never {},
                never = gateway.report_token_file(token_file_alarm) => match never {},
                never = gateway.follow_jwt_keys(jwt_keys_alarm) => match never {},
                never = threads::report_load(&monitor) => match never {},
                never = reach::watch(&client, own, topology, reach_alarm) => match never {},
            };

            gateway.close(within).await;
            if let Err(error) = client.close(within).await {
                tracing::warn!(%error, "cannot close the gateway's client in time");
            }
        };

        let count = cores::gateway_threads(config.node.threads);
        threads::spawn(count, work, ends, broker.monitor())
            .map_err(|error| Failure::system("cannot start the gateway", &error))?;
        let unexplained = |_| Failure::local("the gateway stopped during its start");
        let address = starting.await.map_err(unexplained)??;
        broker.set_gateway_port(address.port());
        Ok(Some(Self {
            address,
            process,
            reload,
            stop,
            ended,
        }))
    }

    /// The address at which it listens.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Reads the certificate files now.
    pub(crate) fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// Finishes pending requests and stops, within a timeout.
    pub(crate) async fn close(self, within: Duration) {
        self.process.set_stopping();
        // Both fail only if the thread has already ended.
        let _ = self.stop.send(within);
        let _ = self.ended.await;
    }
}

/// The gateway's client, which uses the certificate of the broker.
fn client(config: &Config, broker: SocketAddr, host: BrokerHost) -> ClientBuilder {
    let advertised = config.listeners.advertise_client.clone();
    let advertised = advertised.unwrap_or_else(|| broker.to_string());
    let tls = &config.tls;
    let name = &config.node.name;
    let mut builder = Client::builder();
    // The one option of clients that applies: an operator must be able to turn compression off.
    if let Some(compression) = std::env::var_os("QUORATE_PRODUCER__COMPRESSION") {
        builder = builder.set("producer.compression", &compression.to_string_lossy());
    }
    builder
        .on_dedicated_runtime()
        .servers(&advertised)
        .resolve(&advertised, local_addresses(broker))
        .ca_file(&tls.peer_ca_file)
        .cert_file(&tls.cert_file)
        .key_file(&tls.key_file)
        .set("client.cluster", &config.node.cluster)
        .check_brokers_with(move |chain| host.check_broker(chain))
        .client_id(format!("gateway of {name}"))
}

async fn start(
    settings: quorate_gateway::Config,
    client: ClientBuilder,
    host: BrokerHost,
) -> Result<(Gateway, Client), Failure> {
    let client = loop {
        match client.clone().await {
            Ok(client) => break client,
            Err(error) if error.is_retryable() => {
                tracing::warn!(%error, "gateway cannot connect to its broker; will retry");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error.into()),
        }
    };
    let started = Gateway::start(settings, client.clone(), Arc::new(host)).await;
    let gateway = started.map_err(|error| match error {
        StartError::Listen { address, source } => checks::cannot_listen(address, &source),
        error => {
            Failure::usage(error.to_string()).with_help("correct [gateway] in the configuration")
        }
    })?;
    Ok((gateway, client))
}
