//! A spool and the certificate of its client.

use std::path::PathBuf;
use std::time::Duration;

use quorate::{ErrorKind, Spool};
use quorate_certs::Role;
use quorate_protocol::{
    Body, ErrorCode, FindSpool, PartitionId, ProduceParams, ProducerEpoch, SpoolFound, StreamType,
    rpc,
};
use quorate_tests::PATIENCE;

use crate::renewal::issue;
use crate::spool::station::{
    DirectoryCopy, Station, TOPIC, accept, all, exceptions, forward, message, sorted,
};
use crate::world::Site;

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A certificate that lasts ten days, and is so many days old. It replaces an earlier one of this
/// name.
fn device(station: &Station, name: &str, age: u32) -> PathBuf {
    let dir = station.site.data_dir().with_file_name(name).join("issued");
    if dir.exists() {
        std::fs::remove_dir_all(dir).unwrap();
    }
    issue(&station.site, (Role::Client, name), (DAY * age, DAY * 10))
}

async fn assert_blocked(spool: &Spool, kind: ErrorKind) {
    let error = spool.drain(PATIENCE).await.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    let status = spool.status().await.unwrap();
    assert!(status.blocked && status.error.unwrap().kind() == kind);
}

#[quorate_tests::test]
async fn expired_certificate_blocks_until_it_is_replaced() {
    let station = Station::new(2).await;
    let identity = device(&station, "pump", 11);
    let spool = station
        .client_of(&identity)
        .spool(&station.dir, TOPIC)
        .await
        .unwrap();
    spool.send(message(0)).await.unwrap();
    assert_blocked(&spool, ErrorKind::CertificateExpired).await;
    spool.send(message(1)).await.unwrap();
    device(&station, "pump", 0);
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(station.numbers().await, all(0..2));
}

#[quorate_tests::test]
async fn denied_or_revoked_client_is_blocked_and_accepts() {
    let station = Station::new(2).await;
    let (admin, identity) = (station.admin.admin(), device(&station, "pump", 0));
    let opening = || station.client_of(&identity).spool(&station.dir, TOPIC);
    admin.revoke("client/pump").await.unwrap();
    let spool = opening().await.unwrap();
    spool.send(message(0)).await.unwrap();
    assert_blocked(&spool, ErrorKind::Revoked).await;
    spool.close().await.unwrap();
    admin.undo_revocation("client/pump").await.unwrap();
    admin
        .change_access()
        .remove(1)
        .allow("client/pump", "see", TOPIC)
        .await
        .unwrap();
    let spool = opening().await.unwrap();
    spool.send(message(1)).await.unwrap();
    assert_blocked(&spool, ErrorKind::AuthorizationFailed).await;
    admin
        .change_access()
        .allow("client/pump", "publish", TOPIC)
        .await
        .unwrap();
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(station.numbers().await, all(0..2));
}

#[quorate_tests::test]
async fn new_certificate_repeats_only_under_another_name() {
    let station = Station::new(2).await;
    let client = |name| station.client_of(&device(&station, name, 0));
    station
        .admin
        .admin()
        .change_access()
        .remove(1)
        .allow("client/*", "publish", TOPIC)
        .await
        .unwrap();
    station.forward_and_kill(client("pump"), 0..50).await;
    let status = forward(client("pump").spool(&station.dir, TOPIC), 50..60).await;
    assert_eq!(
        (exceptions(&status), station.numbers().await),
        ([0; 5], all(0..60))
    );
    let unsaved = station.forward_and_kill(client("pump"), 60..100).await;
    let status = forward(client("valve").spool(&station.dir, TOPIC), 100..110).await;
    assert_eq!(exceptions(&status), [0, 0, 0, unsaved, 0]);
    let mut numbers = sorted(&station.records().await);
    assert_eq!(numbers.len() as u64, 110 + unsaved);
    numbers.dedup();
    assert_eq!(numbers, all(0..110));
}

#[quorate_tests::test]
async fn same_spool_number_of_two_principals_is_two_spools() {
    let station = Station::new(1).await;
    let [pump, valve] = ["pump", "valve"].map(|name| station.client_of(&device(&station, name, 0)));
    accept(station.offline(), 0..0).await;
    let other = station.dir.with_extension("copy");
    DirectoryCopy::of(&station.dir).restore(&other);
    station.forward_and_kill(pump.clone(), 0..50).await;
    let of_valve = forward(valve.spool(&other, TOPIC), 50..200).await;
    let of_pump = forward(pump.spool(&station.dir, TOPIC), 200..210).await;
    assert_eq!([exceptions(&of_valve), exceptions(&of_pump)], [[0; 5]; 2]);
    assert_eq!(station.numbers().await, all(0..210));
}

#[quorate_tests::test]
async fn stream_for_a_spool_of_another_principal_is_refused() {
    let station = Station::new(1).await;
    let described = station.admin.admin().topic(TOPIC).await.unwrap();
    let request = FindSpool {
        topic: described.summary.id,
        partition: PartitionId::new(0),
        spool: 7,
    };
    let pump = station
        .client_of(&device(&station, "pump", 0))
        .await
        .unwrap()
        .admin();
    let reply = pump
        .request(rpc::FIND_SPOOL.spec, request.to_bytes())
        .await
        .unwrap();
    let params = ProduceParams {
        producer: SpoolFound::from_bytes(&reply).unwrap().producer,
        epoch: ProducerEpoch::new(1),
    };
    let other = station.site.client(station.broker.client_address()).await;
    let refused = other
        .rejection(StreamType::PRODUCE, request.topic, &params)
        .await;
    assert_eq!(refused.code, ErrorCode::AUTHORIZATION_FAILED);
}

#[quorate_tests::test]
async fn other_cluster_blocks_until_it_is_chosen() {
    let (first, second) = (Station::new(2).await, Station::new(3).await);
    forward(first.online(), 0..10).await;
    let opening = || second.client().spool(&first.dir, TOPIC);
    let spool = opening().await.unwrap();
    spool.send_all((10..20).map(message)).await.unwrap();
    assert_blocked(&spool, ErrorKind::WrongCluster).await;
    spool.close().await.unwrap();
    assert_eq!(
        exceptions(&forward(opening().to_this_cluster(), 0..0).await),
        [0, 0, 0, 0, 10]
    );
    assert_eq!(second.numbers().await, all(10..20));
}

#[quorate_tests::test]
async fn move_without_waiting_messages_counts_the_loss() {
    let (first, second) = (Station::new(2).await, Station::new(3).await);
    forward(first.online(), 0..10).await;
    let opening = || second.client().spool(&first.dir, TOPIC);
    // Nothing waits, so a missing cluster is no error. Another cluster is one, because it lacks the
    // messages.
    assert_eq!(exceptions(&forward(first.offline(), 0..0).await), [0; 5]);
    let spool = opening().await.unwrap();
    let refused = spool.drain(PATIENCE).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::WRONG_CLUSTER);
    spool.close().await.unwrap();
    let spool = first.offline().to_this_cluster().await.unwrap();
    spool.drain(Duration::from_millis(1)).await.unwrap_err();
    spool.close().await.unwrap();
    let status = forward(opening().to_this_cluster(), 0..0).await;
    assert_eq!(exceptions(&status), [0, 0, 0, 0, 10]);
    assert_eq!(
        exceptions(&forward(opening(), 10..20).await),
        [0, 0, 0, 0, 10]
    );
    assert_eq!(second.numbers().await, all(10..20));
}

#[quorate_tests::test]
async fn spool_renews_its_certificate_after_a_tenth_of_its_life() {
    let site = Site::new();
    let site = site.with_setting("authority.dir", site.authorities().to_str().unwrap());
    let station = Station::at(site, 1).await;
    for (age, gain) in [
        (0, Duration::ZERO..Duration::from_secs(1)),
        (2, DAY..DAY * 3),
    ] {
        let identity = device(&station, "pump", age);
        let not_after = || {
            quorate_certs::inspect(&identity.join("cert.pem"))
                .unwrap()
                .not_after
        };
        let before = not_after();
        forward(
            station.client_of(&identity).spool(&station.dir, TOPIC),
            0..1,
        )
        .await;
        let gained = not_after().duration_since(before).unwrap();
        assert!(gain.contains(&gained), "{age} days old: {gained:?}");
    }
}
