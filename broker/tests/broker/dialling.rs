//! Brokers that reach each other through NATs.

use std::fs;
use std::time::Duration;

use quorate_protocol::{ClusterStatus, TopicSettings};
use quorate_tests::{Nat, RunningBroker, eventually, eventually_every};

use crate::cluster::is_whole;
use crate::monitor;
use crate::world::{Site, status_when};

/// Makes a change that needs both brokers.
async fn change(brokers: &Site, run: &RunningBroker, topic: &str) {
    let mut client = brokers.client(run.client).await;
    status_when(&mut client, is_whole).await;
    let settings = TopicSettings::default();
    client.create_topic_with(topic, 1, settings).await;
}

#[quorate_tests::test]
async fn brokers_outlast_dead_flows_new_ports_and_reloads() {
    let mut brokers = Site::of(2);
    let mut nats = Vec::new();
    for (id, other) in [(1, 2), (2, 1)] {
        let nat = Nat::start(brokers.sockets_of(id).peer).await;
        nat.kill_flow_of(brokers.sockets_of(other).peer);
        brokers.set(id, "listeners.advertise_peer", &nat.address().to_string());
        nats.push(nat);
    }
    let runs = brokers.start_cluster(2).await;
    change(&brokers, &runs[0], "dead-flows").await;

    // From here on, only the connections that exist can carry a change.
    for nat in &nats {
        nat.block_handshakes(true);
        nat.rebind();
    }
    change(&brokers, &runs[0], "new-ports").await;

    let other = runs[1].monitor.as_ref().unwrap();
    let accepted = "handshakes_total{plane=\"peer\",result=\"accepted\"}";
    let before = monitor::value(other, accepted);
    let used = brokers.config_of(1, &[1, 2]).tls;
    brokers.replace_certificate(1, Duration::from_secs(24 * 3_600));
    let issued = brokers.config_of(1, &[1, 2]).tls;
    fs::copy(issued.key_file, used.key_file).unwrap();
    fs::copy(issued.cert_file, used.cert_file).unwrap();
    let has_retried = async || (nats[1].blocked_senders() >= 2).then_some(());
    eventually("a second attempt with the new certificate", has_retried).await;
    change(&brokers, &runs[0], "no-successor").await;
    let is_refused = |status: &ClusterStatus| {
        let mut alarms = status.alarms.iter();
        alarms.any(|alarm| alarm.code.as_str() == "peer_refused")
    };
    status_when(&mut brokers.client(runs[0].client).await, is_refused).await;

    nats.iter().for_each(|nat| nat.block_handshakes(false));
    // Seldom, because the NATs share this thread, and rendering the metrics takes long.
    let is_accepted = async || (monitor::value(other, accepted) > before).then_some(());
    eventually_every(Duration::from_secs(1), "the successor", is_accepted).await;
    let mut client = brokers.client(runs[0].client).await;
    status_when(&mut client, |status| !is_refused(status)).await;
    runs.into_iter().for_each(RunningBroker::kill);
}
