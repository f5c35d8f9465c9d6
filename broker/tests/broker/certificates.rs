//! Brokers whose certificates expire or change while they run.

use std::fs;
use std::time::Duration;

use quorate_protocol::{BrokerState, ClusterStatus, ErrorCode, TopicSettings};
use quorate_tests::{RunningBroker, ShiftedClock};

use crate::monitor;
use crate::world::{Site, broker_and_client, status_when};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The number of partitions that each broker leads.
fn leaderships(status: &ClusterStatus) -> Vec<u32> {
    let brokers = status.brokers.iter();
    brokers.map(|broker| broker.leaders).collect()
}

/// The brokers that transfer their leaderships.
fn draining(status: &ClusterStatus) -> Vec<u16> {
    let brokers = status.brokers.iter();
    let draining = brokers.filter(|broker| broker.state == BrokerState::DRAINING);
    draining.map(|broker| broker.id.get()).collect()
}

/// Whether the cluster reports that the certificate of a broker has expired.
fn reports_expiry(status: &ClusterStatus, id: u16) -> bool {
    let mut alarms = status.alarms.iter();
    alarms.any(|alarm| {
        let concerned = alarm.broker.is_some_and(|broker| broker.get() == id);
        concerned && alarm.text.as_str().contains("has expired")
    })
}

#[quorate_tests::test]
async fn broker_with_an_expired_certificate_leads_nothing() {
    let mut brokers = Site::of(3);
    brokers.replace_certificate(3, DAY);
    let clock = ShiftedClock::ahead(Duration::ZERO);
    for id in 1..=3 {
        brokers.options(id).clock = Some(clock.clone());
    }
    let runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[2].client).await;
    client
        .create_topic_with("orders", 3, TopicSettings::default())
        .await;
    status_when(&mut client, |status| leaderships(status) == [1, 1, 1]).await;
    // The time of records follows only after half a minute, so the connections stay open.
    clock.shift(2 * DAY);
    let given_up = |status: &ClusterStatus| {
        let led = leaderships(status);
        led[2] == 0 && led[0] + led[1] == 3 && reports_expiry(status, 3) && draining(status) == [3]
    };
    status_when(&mut client, given_up).await;
    // The certificate is valid again, as after its renewal.
    clock.shift(Duration::ZERO);
    status_when(&mut client, |status| leaderships(status) == [1, 1, 1]).await;
    // The certificates of all brokers have expired: none can take over, and every partition keeps a
    // leader. Brokers that notice it first may transfer leaderships to those that do not know it
    // yet.
    clock.shift(1_000 * DAY);
    let all_lead = |status: &ClusterStatus| {
        draining(status) == [1, 2, 3] && leaderships(status).iter().sum::<u32>() == 3
    };
    status_when(&mut client, all_lead).await;
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn renewed_certificate_is_used_without_a_restart() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let files = site.config().tls;
    let renewed = site.issue_certificate(2 * DAY);
    let until = renewed.not_after.duration_since(std::time::UNIX_EPOCH);
    let until = until.unwrap().as_secs();
    let refuses = |status: &ClusterStatus| {
        let mut alarms = status.alarms.iter();
        alarms.any(|alarm| alarm.code.as_str() == "tls_reload")
    };
    // The new key does not fit the old certificate.
    fs::rename(renewed.key_file.unwrap(), &files.key_file).unwrap();
    broker.reload_certificates();
    let status = status_when(&mut client, refuses).await;
    assert!(status.brokers[0].cert_not_after_s > until);
    site.client(broker.client_address()).await;
    fs::rename(renewed.cert_file, &files.cert_file).unwrap();
    broker.reload_certificates();
    let is_used = |status: &ClusterStatus| status.brokers[0].cert_not_after_s == until;
    let status = status_when(&mut client, is_used).await;
    assert!(!refuses(&status), "{status:?}");
    site.client(broker.client_address()).await;
}

#[quorate_tests::test]
async fn every_broker_shows_the_alarms_of_the_others() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let file = brokers.config_of(1, &[1, 2, 3]).tls.cert_file;
    let before = fs::read(&file).unwrap();
    fs::write(&file, "damaged").unwrap();
    let mut client = brokers.client(runs[2].client).await;
    let raised = |status: &ClusterStatus| {
        let mut alarms = status.alarms.iter();
        alarms.any(|alarm| {
            alarm.code.as_str() == "tls_reload" && alarm.broker.is_some_and(|id| id.get() == 1)
        })
    };
    status_when(&mut client, raised).await;
    fs::write(&file, before).unwrap();
    status_when(&mut client, |status| !raised(status)).await;
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn broker_reconnects_to_others_with_its_new_certificate() {
    let mut brokers = Site::of(2);
    let runs = brokers.start_cluster(2).await;
    let other = runs[1].monitor.as_ref().unwrap();
    let accepted = "handshakes_total{plane=\"peer\",result=\"accepted\"}";
    let before = monitor::value(other, accepted);
    let used = brokers.config_of(1, &[1, 2]).tls;
    brokers.replace_certificate(1, DAY);
    let issued = brokers.config_of(1, &[1, 2]).tls;
    fs::copy(issued.key_file, used.key_file).unwrap();
    fs::copy(issued.cert_file, used.cert_file).unwrap();
    monitor::until(other, accepted, before + 1.0).await;
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn client_of_a_removed_authority_is_disconnected() {
    let site = Site::new();
    let (broker, client) = broker_and_client(&site).await;
    let files = site.config().tls;
    let before = fs::read(&files.client_ca_file).unwrap();
    let other = fs::read(Site::new().config().tls.client_ca_file).unwrap();
    fs::write(&files.client_ca_file, [before, other.clone()].concat()).unwrap();
    broker.reload_certificates();
    let mut later = site.client(broker.client_address()).await;
    status_when(&mut later, |status| !status.brokers.is_empty()).await;
    fs::write(&files.client_ca_file, other).unwrap();
    broker.reload_certificates();
    for client in [client, later] {
        let (code, text) = client.raw.closed().await;
        assert_eq!(code, ErrorCode::IDENTITY_REJECTED);
        assert!(text.contains("no longer accepted"), "{text}");
    }
}

#[quorate_tests::test]
async fn authority_is_removed_although_the_own_key_is_refused() {
    let site = Site::new();
    let (broker, client) = broker_and_client(&site).await;
    let (files, other) = (site.config().tls, Site::new());
    fs::copy(other.config().tls.key_file, files.key_file).unwrap();
    fs::copy(other.config().tls.client_ca_file, files.client_ca_file).unwrap();
    broker.reload_certificates();
    let (code, text) = client.raw.closed().await;
    assert_eq!(code, ErrorCode::IDENTITY_REJECTED, "{text}");
}
