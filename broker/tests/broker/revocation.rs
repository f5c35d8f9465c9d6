//! Revoked certificates, the history of the cluster, and the audit log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, ErrorCode};
use quorate_broker::audit::{AuditEvent, AuditLog};
use quorate_broker::{Broker, Environment, InitMode};
use quorate_certs::Role;
use quorate_tests::{RunningBroker, client_builder, with_long_timeouts};

use crate::renewal::issue;
use crate::world::{Site, connect};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const HOUR: Duration = Duration::from_secs(3_600);

fn builder(broker: &Broker, dir: &Path) -> quorate::ClientBuilder {
    with_long_timeouts(Client::builder())
        .servers(&format!("quorate://{}", broker.client_address()))
        .ca_file(dir.join("ca.pem"))
        .cert_file(dir.join("cert.pem"))
        .key_file(dir.join("key.pem"))
}

async fn refusal(broker: &Broker, dir: &Path) -> String {
    let refused = builder(broker, dir).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::REVOKED, "{refused}");
    refused.to_string()
}

/// Far less than the 30 s for which a client waits after other refusals.
async fn at_once<F: IntoFuture>(future: F) -> F::Output {
    let limited = tokio::time::timeout(Duration::from_secs(8), future);
    limited.await.unwrap()
}

#[quorate_tests::test]
async fn revocation_ends_connections_until_a_new_certificate() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    admin.admin().create_topic("orders").await.unwrap();
    admin.admin().create_topic("other").await.unwrap();
    let old = issue(&site, (Role::Client, "laptop"), (HOUR, DAY));
    let laptop = builder(&broker, &old).await.unwrap();
    laptop.publish("other", "x").await.unwrap();
    let mut subscription = laptop.subscribe("orders").await.unwrap();
    let mut member = laptop.group("billing").topics(["orders"]).await.unwrap();
    let revoked = admin.admin().revoke("client/laptop").await.unwrap();
    assert_eq!(
        (revoked.principal.as_str(), revoked.banned),
        ("client/laptop", false)
    );
    let ended = at_once(subscription.next()).await.unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::REVOKED, "{ended}");
    let ended = at_once(member.next()).await.unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::REVOKED, "{ended}");
    let ended = at_once(laptop.publish("other", "x")).await.unwrap_err();
    assert_eq!(ended.code(), ErrorCode::REVOKED, "{ended}");
    let text = refusal(&broker, &old).await;
    assert!(
        text.contains("the certificate of client/laptop was revoked"),
        "{text}"
    );
    // As if it were issued a minute later.
    std::fs::remove_dir_all(&old).unwrap();
    let later = site.now() + Duration::from_secs(60);
    let new = crate::renewal::issue_at(&site, (Role::Client, "laptop"), (later, DAY));
    builder(&broker, &new).await.unwrap();
    admin.admin().revoke("client/laptop").ban().await.unwrap();
    assert!(refusal(&broker, &new).await.contains("banned"));
    let listed = admin.admin().revocations().await.unwrap();
    assert_eq!(listed.len(), 1);
    admin
        .admin()
        .undo_revocation("client/laptop")
        .await
        .unwrap();
    builder(&broker, &new).await.unwrap();
    for (principal, problem) in [
        ("client/*", "is not a principal"),
        ("laptop", "is not a principal"),
        ("broker/one", "quorate cluster remove"),
        ("join/0000000000000001", "--withdraw"),
    ] {
        let wrong = admin.admin().revoke(principal).await.unwrap_err();
        assert!(wrong.to_string().contains(problem), "{wrong}");
    }
    let nothing = admin.admin().undo_revocation("client/laptop").await;
    assert!(
        nothing
            .unwrap_err()
            .to_string()
            .contains("no such revocation")
    );
}

#[quorate_tests::test]
async fn single_certificate_is_revoked_by_its_serial_number() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    let one = issue(&site, (Role::Client, "till"), (HOUR, DAY));
    let kept = site.data_dir().with_file_name("kept");
    std::fs::rename(&one, &kept).unwrap();
    let two = issue(&site, (Role::Client, "till"), (HOUR, DAY));
    let serial = quorate_certs::inspect(&kept.join("cert.pem"))
        .unwrap()
        .serial;
    admin
        .admin()
        .revoke("client/till")
        .serial(&format!("00:{}", serial.to_uppercase()))
        .await
        .unwrap();
    refusal(&broker, &kept).await;
    builder(&broker, &two).await.unwrap();
    // Revocations survive a restart.
    drop(admin);
    broker.drain(Duration::from_secs(5)).await;
    let broker = site.try_start(InitMode::Open).await.unwrap();
    refusal(&broker, &kept).await;
}

#[quorate_tests::test]
async fn broker_without_contact_serves_clients_for_a_limited_time() {
    let mut brokers = Site::of(3);
    brokers.set_all("limits.metadata_silence_ms_max", "1500");
    let mut runs = brokers.start_cluster(3).await;
    let last = runs.pop().unwrap();
    let client = brokers.application(std::slice::from_ref(&last)).await;
    client.admin().topics().await.unwrap();
    let mut events = client.events();
    runs.into_iter().for_each(RunningBroker::kill);
    let reason = loop {
        if let quorate::Event::Disconnected { address, error } = events.next().await.unwrap()
            && *address == last.client.to_string()
        {
            break error;
        }
    };
    assert_eq!(reason.code(), ErrorCode::LEADER_UNKNOWN, "{reason}");
    drop(client);
    last.kill();
}

#[quorate_tests::test]
async fn client_with_new_files_outlasts_the_old_certificate() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    admin.admin().create_topic("orders").await.unwrap();
    let dir = issue(&site, (Role::Client, "till"), (HOUR, DAY));
    let serial = quorate_certs::inspect(&dir.join("cert.pem"))
        .unwrap()
        .serial;
    let till = builder(&broker, &dir).await.unwrap();
    let mut subscription = till.subscribe("orders").await.unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
    issue(&site, (Role::Client, "till"), (HOUR, DAY));
    let revoke = admin.admin().revoke("client/till").serial(&serial);
    revoke.await.unwrap();
    admin.publish("orders", "x").await.unwrap();
    subscription.next().await.unwrap().unwrap();
}

#[quorate_tests::test]
async fn revoked_client_learns_why_while_a_broker_is_down() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let create = client.admin().create_topic("orders").partitions(12);
    create.await.unwrap();
    let mut subscription = client.subscribe("orders").await.unwrap();
    runs.pop().unwrap().kill();
    let admin = brokers.application(&runs).await;

    // It revokes its own certificate, so its connection may end before the answer.
    if let Err(unanswered) = admin.admin().revoke("admin/admin").await {
        assert_eq!(unanswered.code(), ErrorCode::REVOKED, "{unanswered}");
    }

    // The client first asks the dead broker. A busy machine makes that link look congested, and
    // such a link is given up after 10 s. After another refusal, 30 s would follow.
    let ending = tokio::time::timeout(Duration::from_secs(25), subscription.next());
    let ended = ending.await.unwrap().unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::REVOKED, "{ended}");
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn broker_without_a_majority_renews_nothing() {
    let mut brokers = Site::of(3);
    let authorities = brokers.authorities().to_owned();
    brokers.set_all("authority.dir", authorities.to_str().unwrap());
    let mut runs = brokers.start_cluster(3).await;
    let last = runs.pop().unwrap();
    let client = brokers.application(std::slice::from_ref(&last)).await;
    client.renew_certificate().await.unwrap();
    let address = last.client.to_string();
    let impatient = client_builder(&brokers.files.certificates.admin, &address);
    let impatient = impatient.request_timeout(Duration::from_secs(2));
    let impatient = impatient.await.unwrap();
    // The last broker still believes in its leader.
    runs.into_iter().for_each(RunningBroker::kill);
    impatient.renew_certificate().await.unwrap_err();
    drop((client, impatient));
    last.kill();
}

#[quorate_tests::test]
async fn founders_close_a_new_cluster_and_no_other() {
    for (first, rules) in [("closed", 0), ("open", 1)] {
        let mut brokers = Site::of(3);
        for (access, mode) in [(first, InitMode::Init), ("closed", InitMode::Open)] {
            brokers.set_all("node.initial_access", access);
            let mut runs = [1, 2, 3].map(|id| brokers.begin(id, mode, &[1, 2, 3]));
            for run in &mut runs {
                run.ready().await.unwrap();
                let client = brokers.application(std::slice::from_ref(run)).await;
                let listed = client.admin().access_rules().await.unwrap();
                assert_eq!(listed.rules.len(), rules);
            }
            runs.into_iter().for_each(RunningBroker::kill);
        }
    }
}

/// Keeps the lines in memory.
#[derive(Debug, Default)]
struct Lines(Mutex<Vec<AuditEvent>>);

impl AuditLog for Lines {
    fn write(&self, event: AuditEvent) {
        self.0.lock().push(event);
    }

    fn has_failed(&self) -> bool {
        false
    }
}

#[quorate_tests::test]
async fn history_and_audit_log_say_who_did_what() {
    let site = Site::new().with_setting("logging.audit", "access");
    let lines = Arc::<Lines>::default();
    let environment = Environment {
        audit: Some(Arc::clone(&lines) as _),
        ..site.environment()
    };
    let broker = site.start_in(environment).await;
    let admin = connect(&site, broker.client_address()).await;
    admin
        .admin()
        .create_topic("orders")
        .partitions(2)
        .await
        .unwrap();
    admin
        .admin()
        .alter_topic("orders")
        .retention_time(DAY)
        .await
        .unwrap();
    admin
        .admin()
        .delete_topic("orders")
        .dry_run()
        .await
        .unwrap();
    let dir = issue(&site, (Role::Client, "till"), (HOUR, DAY));
    let till = builder(&broker, &dir).await.unwrap();
    till.publish("orders", "x").await.unwrap();
    till.admin().delete_topic("orders").await.unwrap();
    let denied = till.admin().revoke("admin/admin").await.unwrap_err();
    assert_eq!(denied.code(), ErrorCode::AUTHORIZATION_FAILED);
    let history = admin.admin().history("orders").await.unwrap();
    let seen: Vec<_> = history
        .iter()
        .map(|entry| {
            (
                entry.principal.as_str(),
                entry.action.as_str(),
                entry.detail.as_str(),
            )
        })
        .collect();
    let expected = [
        ("admin/admin", "topic.create", "2 partitions"),
        ("admin/admin", "topic.alter", "retention_time_ms=86400000"),
        ("client/till", "topic.delete", ""),
    ];
    assert_eq!(seen, expected);
    let by_till = admin.admin().history("client/till").await.unwrap();
    assert_eq!(by_till.len(), 1);
    let lines = lines.0.lock();
    let find = |principal: &str, action: &str| {
        let found = lines
            .iter()
            .find(|line| line.principal == principal && line.action == action);
        found.unwrap_or_else(|| panic!("no {action} of {principal} in {lines:#?}"))
    };
    assert!(find("client/till", "topic.delete").code.is_ok());
    assert_eq!(find("client/till", "publish").on, "orders");
    let refused = find("client/till", "certificate.revoke");
    assert_eq!(refused.code, ErrorCode::AUTHORIZATION_FAILED);
    assert!(
        refused.reason.contains("its role does not allow it"),
        "{refused:?}"
    );
    assert!(refused.from.is_some_and(|from| from.ip().is_loopback()));
}
