//! Checks the longest link from this machine and from each broker: round trip, loss, and the rate
//! that they allow. Also shows the size of the datagrams between brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate::admin::{BrokerState, ClusterStatus};
use quorate::{BrokerId, BrokerLink, Client, DebugPart};
use quorate_protocol::quantity;

use crate::client::settings::Settings;
use crate::output::check::Check;

/// No setting limits the rate of a link with a shorter round trip, so it is not examined further.
const NEAR: Duration = Duration::from_millis(5);
/// Requests that are sent to count lost packets, each in a packet of its own.
const PROBES: usize = 1_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
const PROBING_MAX: Duration = Duration::from_secs(2);
/// A broker takes 64 requests of a connection at a time.
const PROBES_AT_ONCE: usize = 48;
/// Fewer lost packets say little about their rate.
const LOST_MIN: f64 = 2.0;
const PACKET_BYTES: f64 = 1_452.0;
/// The window of a client's stream, and the default of `limits.producer_credit_bytes`.
const CLIENT_WINDOW_BYTES: f64 = 4.0 * 1024.0 * 1024.0;

/// One direction of a link, and the settings of its sender.
#[derive(Clone, Copy, Debug)]
struct MeasuredLink {
    round_trip: Duration,
    sent: f64,
    lost: f64,
    window_bytes: f64,
    /// What the window applies to, and where it comes from.
    window: &'static str,
    /// The setting that chooses congestion control, if it has the value `cubic`.
    cubic: Option<&'static str>,
}

impl MeasuredLink {
    fn check(self, name: String) -> Check {
        let seconds = self.round_trip.as_secs_f64();
        let loss = self.lost / self.sent.max(1.0);
        let by_window = self.window_bytes / seconds;
        // Mathis et al., "The macroscopic behavior of the TCP congestion avoidance algorithm".
        let by_loss = PACKET_BYTES / seconds * (1.5 / loss).sqrt();
        let detail = |bound: &str, rate: f64, cause: &str| {
            format!(
                "{}, lost {} of {} packets ({:.2} %): {bound} {:.1} MB/s {cause}",
                round_trip(self.round_trip),
                self.lost,
                self.sent,
                loss * 100.0,
                (rate / 1e6).max(0.1)
            )
        };
        match self
            .cubic
            .filter(|_| self.lost >= LOST_MIN && by_loss < by_window)
        {
            Some(setting) => Check::warn(
                name,
                detail("about", by_loss, &format!("with {setting} = cubic")),
            )
            .with_help(format!(
                "if the link loses packets although it is not full, set {setting} = bbr"
            )),
            // A loss that so few packets do not show may still limit the rate.
            None => Check::ok(name, detail("at most", by_window, self.window)),
        }
    }
}

fn round_trip(time: Duration) -> String {
    format!("round trip {:.1} ms", time.as_secs_f64() * 1e3)
}

/// Checks a link from this machine.
pub(super) async fn to_broker(settings: &Settings, link: &BrokerLink) -> Check {
    let seen = link.stats();
    let name = format!("link to broker {}", seen.broker);
    if seen.rtt_min < NEAR {
        return Check::ok(name, round_trip(seen.rtt_min));
    }
    if let Err(error) = probe(link).await {
        return Check::warn(name, error.to_string());
    }
    let stats = link.stats();
    let link = MeasuredLink {
        round_trip: stats.rtt_min,
        sent: stats.packets_sent as f64,
        lost: stats.packets_lost as f64,
        window_bytes: CLIENT_WINDOW_BYTES,
        window: "for each partition, with a window of 4 MiB",
        cubic: (settings.get("client.congestion") != Some("bbr")).then_some("client.congestion"),
    };
    link.check(name)
}

async fn probe(link: &BrokerLink) -> quorate::Result<()> {
    let paced = stream::repeat(())
        .take(PROBES)
        .then(|()| tokio::time::sleep(PROBE_INTERVAL));
    let paced = paced.take_until(tokio::time::sleep(PROBING_MAX));
    paced
        .map(Ok)
        .try_for_each_concurrent(PROBES_AT_ONCE, |()| link.ping())
        .await
}

/// Checks the longest link of broker `id`, whose status is `status`. `None` if it is connected to
/// no other.
pub(super) async fn of_broker(
    client: &Client,
    id: BrokerId,
    status: &ClusterStatus,
) -> Option<Check> {
    let others = status
        .brokers
        .iter()
        .filter(|broker| broker.id != id)
        .filter(|broker| !matches!(broker.state, BrokerState::Down | BrokerState::Suspect));
    let farthest = others.max_by_key(|broker| broker.clock_error)?;
    // A clock is read with an error of half the round trip.
    let time = farthest.clock_error.saturating_mul(2);
    let name = format!("link of broker {id} to {}", farthest.id);
    if time < NEAR {
        return Some(Check::ok(name, round_trip(time)));
    }
    let reports = async {
        let report = async |broker, part| client.admin().debug_report(broker, part).await;
        let (metrics, sender, receiver) = tokio::try_join!(
            report(id, DebugPart::METRICS),
            report(id, DebugPart::CONFIGURATION),
            report(farthest.id, DebugPart::CONFIGURATION),
        )?;
        Ok::<_, quorate::Error>(between(
            time,
            farthest.id,
            &metrics.text,
            [&sender.text, &receiver.text],
        ))
    };
    let unknown = |why: &str| format!("{}; loss and rate are unknown: {why}", round_trip(time));
    Some(match reports.await {
        Ok(Some(link)) => link.check(name),
        Ok(None) => Check::skip(name, unknown("the brokers do not report them")),
        Err(error) => Check::skip(name, unknown(&error.to_string())),
    })
}

/// Shows the size of the datagrams from broker `id` to each other one. `None` if it has no such
/// connection, or does not report them to this client.
pub(super) async fn datagrams_of_broker(client: &Client, id: BrokerId) -> Option<Check> {
    let metrics = client.admin().debug_report(id, DebugPart::METRICS).await;
    datagrams(id, &metrics.ok()?.text)
}

fn datagrams(id: BrokerId, metrics: &str) -> Option<Check> {
    let size = |line: &str| -> Option<(u16, u16)> {
        let labelled = line.strip_prefix("quorate_peer_datagram_bytes{peer=\"")?;
        let (peer, bytes) = labelled.split_once("\"} ")?;
        Some((peer.parse().ok()?, bytes.strip_suffix(".0")?.parse().ok()?))
    };
    let sizes: BTreeMap<_, _> = metrics.lines().filter_map(size).collect();
    let smallest = *sizes.values().min()?;
    let each: Vec<_> = sizes
        .iter()
        .map(|(peer, bytes)| format!("{bytes} bytes to broker {peer}"))
        .collect();
    let check = Check::ok(format!("datagrams of broker {id}"), each.join(", "));
    Some(check.with_datagram_bytes(smallest))
}

/// The link to broker `to`, from the metrics of its sender and the configurations of both.
fn between(
    round_trip: Duration,
    to: BrokerId,
    metrics: &str,
    [sender, receiver]: [&str; 2],
) -> Option<MeasuredLink> {
    let packets = |kind: &str| {
        let name = format!("quorate_peer_packets_{kind}{{peer=\"{to}\"}} ");
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(&name)?.parse().ok())
    };
    let setting = |configuration: &str, section: &str, key: &str| {
        let table: toml::Table = configuration.parse().ok()?;
        let value = table.get(section)?.get(key)?;
        Some(
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned),
        )
    };
    Some(MeasuredLink {
        round_trip,
        sent: packets("sent")?,
        lost: packets("lost")?,
        window_bytes: quantity::size(&setting(receiver, "raft", "window_bytes")?)? as f64,
        window: "for all partitions, limited by raft.window_bytes",
        cubic: (setting(sender, "limits", "congestion")? == "cubic").then_some("limits.congestion"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::check::Status;

    fn checked(lost: u32, congestion: &str) -> Check {
        let metrics = format!(
            "quorate_peer_packets_sent{{peer=\"2\"}} 2000.0\nquorate_peer_packets_lost{{peer=\"2\"}} {lost}.0\n"
        );
        let sender = format!("[limits]\ncongestion = \"{congestion}\"\n");
        let configurations = [sender.as_str(), "[raft]\nwindow_bytes = \"8MiB\"\n"];
        let link = between(
            Duration::from_millis(20),
            BrokerId::new(2),
            &metrics,
            configurations,
        );
        link.unwrap().check("link".to_owned())
    }

    #[test]
    fn loss_limits_the_rate_of_cubic_only() {
        let lossy = checked(2, "cubic");
        assert_eq!(lossy.status, Status::Warn);
        let detail = "round trip 20.0 ms, lost 2 of 2000 packets (0.10 %): about 2.8 MB/s with limits.congestion = cubic";
        assert_eq!(lossy.detail, detail);
        for check in [checked(1, "cubic"), checked(2, "bbr")] {
            assert_eq!(check.status, Status::Ok);
            assert!(
                check
                    .detail
                    .ends_with("419.4 MB/s for all partitions, limited by raft.window_bytes")
            );
        }
    }
}
