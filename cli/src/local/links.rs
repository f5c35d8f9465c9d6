//! Delay and loss on the links of a local cluster. A relay takes a broker's port, and the broker
//! listens behind it.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::failure::Failure;
use crate::input::values;
use crate::local::broker::BrokerProcess;
use crate::local::free_ports::{FreePorts, PortUse};
use crate::local::layout::Layout;
use crate::local::ports::ClusterPorts;
use crate::local::relay::{LinkQuality, Relay};

/// The largest datagram on an ordinary network.
pub(crate) const NETWORK_DATAGRAM_BYTES: u16 = 1_452;
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
const LOSS_PERCENT_MAX: f64 = 50.0;

/// The options for delay and loss.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct LinkOptions {
    /// Add this round-trip time between the brokers, such as 80ms; at most 1s
    #[arg(long, value_name = "D", value_parser = round_trip)]
    pub(crate) rtt: Option<Duration>,
    /// Add this round-trip time between clients and brokers, such as 80ms; at most 1s
    #[arg(long, value_name = "D", value_parser = round_trip)]
    pub(crate) client_rtt: Option<Duration>,
    /// Drop this percentage of the datagrams in each direction, such as 0.1, on the links that
    /// `--rtt` and `--client-rtt` name; at most 50
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub(crate) loss: Option<f64>,
}

fn round_trip(text: &str) -> Result<Duration, String> {
    let time = values::duration(text)
        .ok()
        .filter(|time| *time <= ROUND_TRIP_MAX);
    time.ok_or_else(|| "expected a time of at most 1s with its unit, such as 80ms".to_owned())
}

fn percent(text: &str) -> Result<f64, String> {
    let number = values::decimal(text.strip_suffix('%').unwrap_or(text)).ok();
    let number = number.filter(|number| (0.0..=LOSS_PERCENT_MAX).contains(number));
    number.ok_or_else(|| "expected a percentage from 0 to 50, such as 0.1".to_owned())
}

impl LinkOptions {
    /// Whether any option is given.
    pub(crate) const fn is_set(self) -> bool {
        self.rtt.is_some() || self.client_rtt.is_some() || self.loss.is_some()
    }

    /// Refuses options that would have no effect on a cluster of `nodes` brokers.
    fn check(self, nodes: u16) -> Result<(), Failure> {
        if self.loss.is_some() && self.rtt.is_none() && self.client_rtt.is_none() {
            return Err(Failure::usage(
                "--loss needs --rtt or --client-rtt, which name the links that lose datagrams",
            )
            .with_help("for loss without delay, add --rtt 0 or --client-rtt 0"));
        }
        if self.rtt.is_some() && nodes == 1 {
            return Err(Failure::usage(
                "--rtt is the time between brokers, and the cluster has one",
            )
            .with_help("use --client-rtt, or --nodes 3"));
        }
        Ok(())
    }
}

/// The relays of a cluster. They stop when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Links {
    relays: Vec<Relay>,
    listener_ports: FreePorts,
    /// The settings with which each broker listens behind its relays.
    settings: Vec<(u16, (String, String))>,
}

impl Links {
    /// Starts the relays that `options` need. They carry datagrams of up to `datagram_bytes_max`.
    pub(crate) fn open(
        ports: &ClusterPorts,
        options: LinkOptions,
        datagram_bytes_max: u16,
    ) -> Result<Self, Failure> {
        options.check(ports.nodes())?;
        let mut links = Self::default();
        let link = |round_trip| LinkQuality {
            round_trip,
            loss: options.loss.unwrap_or_default() / 100.0,
            datagram_bytes_max: datagram_bytes_max.into(),
        };
        if let Some(rtt) = options.rtt {
            links.relay(
                "peer",
                link(rtt),
                ports.ids().map(|id| (id, ports.peer_address(id))),
            )?;
        }
        if let Some(rtt) = options.client_rtt {
            links.relay(
                "client",
                link(rtt),
                ports.ids().map(|id| (id, ports.client_address(id))),
            )?;
        }
        Ok(links)
    }

    fn relay(
        &mut self,
        plane: &str,
        link: LinkQuality,
        addresses: impl Iterator<Item = (u16, String)>,
    ) -> Result<(), Failure> {
        let mut routes = Vec::new();
        for (id, public) in addresses {
            let socket = UdpSocket::bind(&public).map_err(|error| {
                Failure::system(format_args!("cannot listen on {public}"), &error)
            })?;
            let listener =
                SocketAddr::from((Ipv4Addr::LOCALHOST, self.listener_ports.take(PortUse::Udp)?));
            routes.push((socket, listener));
            let settings = [
                (format!("listeners.{plane}"), listener.to_string()),
                (format!("listeners.advertise_{plane}"), public),
                (
                    "limits.datagram_bytes_max".to_owned(),
                    link.datagram_bytes_max.to_string(),
                ),
            ];
            self.settings.extend(settings.map(|setting| (id, setting)));
        }
        let relay = Relay::start(move |_, bytes| link.action(bytes), routes)
            .map_err(|error| Failure::system("cannot start the relay", &error))?;
        self.relays.push(relay);
        Ok(())
    }

    /// All brokers of a layout, not started, behind these links.
    pub(crate) fn brokers(
        &self,
        layout: &Layout,
        overrides: &[(String, String)],
    ) -> Vec<BrokerProcess> {
        let broker = |id| {
            let own = self.settings.iter().filter(|(of, _)| *of == id);
            let all: Vec<_> = own
                .map(|(_, setting)| setting)
                .chain(overrides)
                .cloned()
                .collect();
            BrokerProcess::new(layout, id, &all)
        };
        layout.ports().ids().map(broker).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_their_limits_are_refused() {
        assert_eq!(round_trip("1s"), Ok(ROUND_TRIP_MAX));
        assert_eq!(round_trip("0"), Ok(Duration::ZERO));
        assert_eq!(percent("50%"), Ok(LOSS_PERCENT_MAX));
        assert!(round_trip("1001ms").is_err() && round_trip("80").is_err());
        assert!(
            ["50.1", "-1", "NaN"]
                .iter()
                .all(|text| percent(text).is_err())
        );
    }
}
