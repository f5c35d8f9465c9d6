//! Jumbo frames between namespaces: discovery, and paths that silently drop large packets.

use std::ops::RangeInclusive;

use quorate::{Client, Term};
use quorate_tests::{Brokers, CLIENT, ClusterPlan, Network, Traffic, could_not_run, eventually};

use crate::operator::Operator;

const HOSTS: [u16; 4] = [1, 2, 3, CLIENT];
const RECEIPTS: usize = 200;
const JUMBO_MTU: u16 = 9_000;
const JUMBO: RangeInclusive<u16> = 8_952..=8_952;
/// The largest payload with an MTU of 1,500 and IPv4.
const ETHERNET_MAX: u16 = 1_472;
/// Where discovery may end on such a path if the route promises more.
const ABOUT_ETHERNET: RangeInclusive<u16> = 1_432..=ETHERNET_MAX;
/// More than the probes of discovery, so most of these datagrams carry records.
const DATAGRAMS: u64 = 30;
const HIGHEST_PRIORITY: i32 = -20;

/// `None` if this machine cannot build the network, which is reported.
fn network(test: &str, prepare: fn(Network) -> Result<Network, String>) -> Option<Network> {
    let built = raise_priority()
        .and_then(|()| Network::build(3))
        .and_then(prepare);
    built.inspect_err(|why| could_not_run(test, why)).ok()
}

/// Lets this thread and the brokers that it starts run before other tests. A broker that waits for
/// the CPU during its first round trips takes its peer for a distant one, and uses no jumbo frames.
fn raise_priority() -> Result<(), String> {
    let raised = rustix::process::setpriority_process(None, HIGHEST_PRIORITY);
    raised.map_err(|error| format!("cannot raise the priority: {error}"))
}

/// The values of the load would shrink to a single datagram.
async fn start(network: Network) -> (Brokers, Traffic) {
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    let uncompressed = [("producer.compression", "none")];
    let traffic = Traffic::start_on(brokers.client_with(&uncompressed).await).await;
    (brokers, traffic)
}

/// Waits until datagrams of this size arrive from every host at every other one.
async fn wait_for_datagrams(brokers: &Brokers, sizes: RangeInclusive<u16>) {
    let ways = HOSTS.iter().flat_map(|from| HOSTS.map(|to| (*from, to)));
    let counters: Vec<_> = ways
        .filter(|(from, to)| from != to)
        .map(|(from, to)| (from, to, brokers.network().count(from, to, &sizes)))
        .collect();
    for (from, to, counter) in counters {
        let what = format!("datagrams of {sizes:?} bytes from host {from} to {to}");
        eventually(&what, async || {
            (counter.datagrams() >= DATAGRAMS).then_some(())
        })
        .await;
    }
}

/// Waits until `doctor` shows such a size to each broker, and from each to the others.
async fn wait_for_doctor(brokers: &Brokers, sizes: RangeInclusive<u16>) {
    let operator = Operator::new();
    operator.add_context("lab", brokers).await;
    eventually(&format!("doctor shows {sizes:?} bytes"), async || {
        let report = operator.run("doctor --json").await.stdout;
        let report: serde_json::Value = serde_json::from_str(&report).unwrap();
        let mut paths = 0;
        for check in report["checks"].as_array().unwrap() {
            if let Some(bytes) = check["datagram_bytes"].as_u64() {
                let detail = check["detail"].as_str().unwrap();
                assert!(detail.contains(&format!("{bytes} bytes")), "{check}");
                paths += usize::from(sizes.contains(&bytes.try_into().unwrap()));
            }
        }
        (paths == 6).then_some(())
    })
    .await;
}

/// The terms of the partitions and the metadata, once the preferred replicas lead.
async fn terms(client: &Client) -> Vec<Term> {
    eventually("the preferred replicas lead", async || {
        let partitions = client.admin().topic("orders").await.ok()?.partitions;
        let metadata = client.admin().cluster_status().await.ok()?.metadata;
        let terms = partitions.iter().map(|one| one.term).chain([metadata.term]);
        let is_settled = partitions.iter().all(|one| one.leader == one.preferred);
        is_settled.then(|| terms.collect())
    })
    .await
}

async fn check_no_publish_failed(mut brokers: Brokers, traffic: Traffic, what: &str) {
    let verdict = traffic.check(&mut brokers, what).await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test(full_load)]
async fn jumbo_frames_are_found_with_ipv6() {
    let name = "jumbo_frames_are_found_with_ipv6";
    let Some(network) = network(name, |built| built.with_mtu(JUMBO_MTU)?.with_ipv6()) else {
        return;
    };
    let (brokers, traffic) = start(network).await;
    wait_for_datagrams(&brokers, JUMBO).await;
    check_no_publish_failed(brokers, traffic, name).await;
}

#[quorate_tests::test(full_load)]
async fn loss_of_jumbo_frames_under_load_causes_no_election() {
    let name = "loss_of_jumbo_frames_under_load_causes_no_election";
    let Some(network) = network(name, |built| built.with_mtu(JUMBO_MTU)) else {
        return;
    };
    let (brokers, traffic) = start(network).await;
    wait_for_datagrams(&brokers, JUMBO).await;
    wait_for_doctor(&brokers, JUMBO).await;
    let before = terms(&traffic.client).await;
    brokers.network().drop_larger_than(ETHERNET_MAX);
    wait_for_datagrams(&brokers, ABOUT_ETHERNET).await;
    traffic.progress(RECEIPTS).await;
    assert_eq!(terms(&traffic.client).await, before);
    check_no_publish_failed(brokers, traffic, name).await;
}

#[quorate_tests::test(full_load)]
async fn ethernet_behind_a_jumbo_interface_keeps_its_size() {
    let name = "ethernet_behind_a_jumbo_interface_keeps_its_size";
    let Some(network) = network(name, |built| built.with_mtu(JUMBO_MTU)) else {
        return;
    };
    network.drop_larger_than(ETHERNET_MAX);
    let (brokers, traffic) = start(network).await;
    let before = terms(&traffic.client).await;
    wait_for_datagrams(&brokers, ABOUT_ETHERNET).await;
    wait_for_doctor(&brokers, ABOUT_ETHERNET).await;
    assert_eq!(terms(&traffic.client).await, before);
    check_no_publish_failed(brokers, traffic, name).await;
}

/// A search with a higher limit would end at another size, after probes that cannot be sent.
#[quorate_tests::test]
async fn ethernet_route_is_not_searched_for_jumbo_frames() {
    let Some(network) = network("ethernet_route_is_not_searched_for_jumbo_frames", Ok) else {
        return;
    };
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    wait_for_doctor(&brokers, 1_452..=1_452).await;
}
