//! Brokers that reach each other through NATs.

use std::fs;
use std::time::Duration;

use quorate_protocol::TopicSettings;
use quorate_tests::{Nat, eventually};

use crate::brokers::{BrokerRun, Brokers, status_when};
use crate::client::Client;
use crate::cluster::is_whole;
use crate::monitor;

/// Makes a change that needs both brokers.
async fn change(client: &mut Client, topic: &str) {
    status_when(client, is_whole).await;
    let settings = TopicSettings::default();
    client.create_topic_with(topic, 1, settings).await;
}

#[quorate_tests::test]
async fn brokers_outlast_dead_flows_new_ports_and_reloads() {
    let mut brokers = Brokers::new(2);
    let mut nats = Vec::new();
    for (id, other) in [(1, 2), (2, 1)] {
        let nat = Nat::start(brokers.peer_address(id)).await;
        nat.kill_flow_of(brokers.peer_address(other));
        brokers.advertise_peer(id, nat.address());
        nats.push(nat);
    }
    let runs = brokers.start_cluster(2).await;
    let mut client = brokers.client(&runs[0]).await;
    change(&mut client, "dead-flows").await;

    // From here on, only the connections that exist can carry a change.
    for nat in &nats {
        nat.block_handshakes(true);
        nat.rebind();
    }
    change(&mut client, "new-ports").await;

    let other = runs[1].monitor.as_ref().unwrap();
    let accepted = "handshakes_total{plane=\"peer\",result=\"accepted\"}";
    let before = monitor::value(other, accepted);
    let used = brokers.config(1, &[1, 2]).tls;
    brokers.issue_certificate(1, Duration::from_secs(24 * 3_600));
    let issued = brokers.config(1, &[1, 2]).tls;
    fs::copy(issued.key_file, used.key_file).unwrap();
    fs::copy(issued.cert_file, used.cert_file).unwrap();
    let has_retried = async || (nats[1].blocked_senders() >= 2).then_some(());
    eventually("a second attempt with the new certificate", has_retried).await;
    change(&mut client, "no-successor").await;

    nats.iter().for_each(|nat| nat.block_handshakes(false));
    monitor::until(other, accepted, before + 1.0).await;
    runs.into_iter().for_each(BrokerRun::kill);
}
