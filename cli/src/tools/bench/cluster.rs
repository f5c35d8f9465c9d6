//! The temporary cluster of `bench --nodes`.

use std::net::Ipv4Addr;
use std::path::Path;

use quorate_bench::{RivalSetup, Skeleton};

use crate::client::settings;
use crate::client::settings::Settings;
use crate::failure::Failure;
use crate::input::values;
use crate::local;
use crate::local::links::{LinkOptions, Links, NETWORK_DATAGRAM_BYTES};
use crate::local::{BrokerProcess, ClusterOptions, Layout};
use crate::tools::bench::worker;

/// The batches of the bare path. Larger or more batches in flight did not make it faster.
const BATCH_BYTES: usize = 256 << 10;
const BATCHES_IN_FLIGHT: u64 = 16;
/// The largest datagram that clients and brokers use on loopback.
const DATAGRAM_BYTES: u16 = 16_384;

/// Brokers as child processes on free ports, with their data in the directory for temporary files.
#[derive(Debug)]
pub(super) struct BenchCluster {
    layout: Layout,
    brokers: Vec<BrokerProcess>,
    _links: Links,
}

impl BenchCluster {
    /// Creates the brokers' files. Overrides that are not client settings go to the brokers.
    /// With `client.transport=tcp`, clients use the gateway of the first broker.
    pub(super) fn prepare(
        nodes: u16,
        overrides: &[(String, String)],
        links: LinkOptions,
        mtu: Option<u16>,
        host: Option<Ipv4Addr>,
    ) -> Result<Self, Failure> {
        let options = ClusterOptions {
            nodes: Some(nodes),
            zones: None,
            base_port: Some(0),
            gateways: overrides.contains(&("client.transport".to_owned(), "tcp".to_owned())),
        };
        if options.gateways && links.client_rtt.is_some() {
            let failure = Failure::usage("--client-rtt delays only UDP, so not a tunnel");
            return Err(failure.with_help("leave out --client-rtt or --set client.transport=tcp"));
        }
        let layout = Layout::prepare_at(None, options, host)?;
        let links = match Links::open(layout.ports(), links, mtu.unwrap_or(NETWORK_DATAGRAM_BYTES))
        {
            Ok(links) => links,
            Err(failure) => return layout.remove_if_temporary().and(Err(failure)),
        };
        let overrides: Vec<_> = overrides
            .iter()
            .filter(|(key, _)| !settings::is_client_setting(key))
            .cloned()
            .collect();
        Ok(Self {
            brokers: links.brokers(&layout, &overrides),
            layout,
            _links: links,
        })
    }

    /// Starts the brokers, which run `program` or else this one.
    pub(super) async fn start(&mut self, program: Option<&Path>) -> Result<(), Failure> {
        for broker in &mut self.brokers {
            broker.set_program(program);
        }

        local::start(&mut self.brokers).await
    }

    /// The client settings for this cluster.
    pub(super) fn settings(&self, overrides: &[(String, String)]) -> Settings {
        let admin = self.layout.admin();
        let mut settings = Settings::default();
        settings.flag_if("client.tunnel", self.layout.ports().gateway_address(1));
        for (key, value) in overrides {
            if settings::is_client_setting(key) {
                settings.flag(key, value.clone());
            }
        }
        for (key, value) in settings::of_context(&self.layout.servers(), &admin) {
            settings.flag(&key, value);
        }
        settings
    }

    /// The same settings with a new certificate of another identity.
    pub(super) fn neighbor(&self, settings: &Settings) -> Result<Vec<(String, String)>, Failure> {
        let directory = self.layout.issue_client("bench-neighbor")?;
        let mut pairs = settings.pairs();
        for (key, value) in &mut pairs {
            let file = match key.as_str() {
                "client.cert_file" => "cert.pem",
                "client.key_file" => "key.pem",
                _ => continue,
            };
            *value = directory.join(file).display().to_string();
        }
        Ok(pairs)
    }

    /// The bare path for comparison: on the same disk, with a broker's certificate, and with the
    /// batch size of the cluster's clients.
    pub(super) fn skeleton(
        &self,
        settings: &Settings,
        mtu: Option<u16>,
    ) -> Result<Skeleton, Failure> {
        let batch = settings
            .get("producer.batch_bytes_max")
            .map_or(Ok(BATCH_BYTES), values::bytes);
        Ok(Skeleton {
            worker_program: worker::skeleton_program()?,
            identity: self.layout.identity(1),
            data_dir: self.layout.root().to_owned(),
            batch_bytes: batch.map_err(Failure::usage)?,
            batches_in_flight: BATCHES_IN_FLIGHT,
            datagram_bytes_max: mtu.unwrap_or(DATAGRAM_BYTES),
        })
    }

    /// The setup of other brokers for comparison: on the same disk, with certificates of the same
    /// CAs.
    pub(super) fn rival_setup(&self) -> RivalSetup {
        RivalSetup {
            data_dir: self.layout.root().to_owned(),
            server: self.layout.identity(1),
            client: self.layout.admin(),
        }
    }

    /// Restarts killed brokers.
    pub(super) async fn restart_killed(&mut self) -> Result<(), Failure> {
        for broker in &mut self.brokers {
            if !broker.is_running() {
                broker.start().await?;
            }
        }
        Ok(())
    }

    /// Kills the brokers and removes their data. Temporary brokers need no drain.
    pub(super) async fn stop(mut self) -> Result<(), Failure> {
        let killed = local::kill(&mut self.brokers).await;
        let removed = self.layout.remove_if_temporary();
        killed.and(removed)
    }
}
