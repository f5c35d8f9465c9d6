//! Brokers with `authority.dir`: they renew their own certificates and those of clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::{Client, ClientBuilder, ErrorCode, Event};
use quorate_broker::{Broker, InitMode};
use quorate_certs::{Authority, IssueRequest, Role};
use quorate_tests::{PATIENCE, eventually, with_long_timeouts};

use crate::world::{Site, connect, status_when};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A site whose broker renews certificates.
fn site() -> Site {
    let site = Site::new();
    let dir = site.authorities().to_str().unwrap().to_owned();
    site.with_setting("authority.dir", &dir)
}

fn not_after(file: &Path) -> SystemTime {
    quorate_certs::inspect(file).unwrap().not_after
}

/// Issues a certificate that was made `age` ago.
pub(crate) fn issue(
    site: &Site,
    holder: (Role, &str),
    (age, lifetime): (Duration, Duration),
) -> PathBuf {
    issue_at(site, holder, (site.now() - age, lifetime))
}

/// Issues a certificate as if it were `now`.
pub(crate) fn issue_at(
    site: &Site,
    (role, name): (Role, &str),
    (now, lifetime): (SystemTime, Duration),
) -> PathBuf {
    let sans = match role {
        Role::Broker => vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
        _ => Vec::new(),
    };
    let authority = Authority::load(site.authorities()).unwrap();
    let request = IssueRequest {
        role,
        name: name.to_owned(),
        sans,
        ttl: Some(lifetime),
        csr: None,
        out: Some(site.data_dir().with_file_name(name).join("issued")),
        now,
    };
    authority.issue(&request).unwrap().dir
}

#[quorate_tests::test]
async fn client_renews_its_certificate_when_it_is_due() {
    let site = site();
    let broker = site.start().await;
    // Nine tenths of its life are over.
    let dir = issue(&site, (Role::Client, "till"), (DAY * 9, DAY * 10));
    let before = not_after(&dir.join("cert.pem"));
    let connect = || {
        with_long_timeouts(Client::builder())
            .servers(&format!("quorate://{}", broker.client_address()))
            .ca_file(dir.join("ca.pem"))
            .cert_file(dir.join("cert.pem"))
            .key_file(dir.join("key.pem"))
    };
    let client = connect().await.unwrap();
    let mut events = client.events();
    let renewed = loop {
        let event = events.next().await.unwrap();
        if let Event::CertificateRenewed { not_after, .. } = event {
            break not_after;
        }
    };
    assert!(renewed > before + DAY * 8, "{renewed:?}");
    assert_eq!(not_after(&dir.join("cert.pem")), renewed);
    let client = connect().await.unwrap();
    client.admin().topics().await.unwrap();
}

#[quorate_tests::test]
async fn certificate_given_as_text_is_renewed_in_memory() {
    let site = site();
    let broker = site.start().await;
    let dir = issue(&site, (Role::Client, "till"), (Duration::ZERO, DAY * 10));
    let text = fs::read_to_string(dir.join("cert.pem")).unwrap();
    let builder = with_long_timeouts(Client::builder())
        .servers(&broker.client_address().to_string())
        .ca_file(dir.join("ca.pem"))
        .set("client.cert_pem", &text)
        .key_file(dir.join("key.pem"));
    let client = builder.clone().await.unwrap();
    let renewed = client.renew_certificate().lifetime(DAY).await.unwrap();
    assert_eq!(renewed.file, Path::new(""));
    // A renewal keeps the lifetime, so this shows which certificate a new connection has used.
    let again = builder.await.unwrap().renew_certificate().await.unwrap();
    assert!(again.not_after < renewed.not_after + DAY);
}

#[quorate_tests::test]
async fn certificate_of_another_authority_is_not_renewed() {
    let site = site();
    let other = Site::new();
    let files = site.config().tls;
    let both = [&files.client_ca_file, &other.config().tls.client_ca_file]
        .map(|file| fs::read(file).unwrap())
        .concat();
    let broker = site.start().await;
    fs::write(&files.client_ca_file, both).unwrap();
    broker.reload_certificates();
    let (_, certificate, key) = other.admin_files();
    let client = eventually("the broker has read its files", async || {
        let builder = with_long_timeouts(Client::builder())
            .servers(&format!("quorate://{}", broker.client_address()))
            .ca_file(&files.peer_ca_file)
            .cert_file(&certificate)
            .key_file(&key);
        builder.await.ok()
    })
    .await;
    let refused = client.renew_certificate().await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::IDENTITY_REJECTED);
    assert!(
        refused.to_string().contains("was not issued by"),
        "{refused}"
    );
}

#[quorate_tests::test]
async fn broker_without_authorities_renews_nothing() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let refused = client.renew_certificate().await.unwrap_err();
    assert!(refused.help().unwrap().contains("authority.dir"));
}

#[quorate_tests::test]
async fn broker_renews_its_certificate_while_it_runs() {
    let site = site();
    let files = site.config().tls;
    let dir = issue(&site, (Role::Broker, "one"), (DAY * 9, DAY * 10));
    for (new, file) in [("cert.pem", &files.cert_file), ("key.pem", &files.key_file)] {
        fs::rename(dir.join(new), file).unwrap();
    }
    let before = not_after(&files.cert_file);
    let broker = site.start().await;
    let mut client = site.client(broker.client_address()).await;
    let later = (before + DAY * 8).duration_since(UNIX_EPOCH).unwrap();
    let renewed = |status: &quorate_protocol::ClusterStatus| {
        status.brokers[0].cert_not_after_s > later.as_secs()
    };
    status_when(&mut client, renewed).await;
}

#[quorate_tests::test]
async fn broker_issues_a_certificate_that_is_missing_or_expired() {
    let site = site().with_setting("listeners.advertise_client", "localhost:4747");
    let files = site.config().tls;
    fs::remove_file(&files.cert_file).unwrap();
    fs::remove_file(&files.key_file).unwrap();
    let broker = site.start().await;
    site.client(broker.client_address()).await;
    broker.drain(Duration::from_secs(5)).await;
    let dir = issue(&site, (Role::Broker, "one"), (DAY * 300, DAY));
    for (new, file) in [("cert.pem", &files.cert_file), ("key.pem", &files.key_file)] {
        fs::rename(dir.join(new), file).unwrap();
    }
    let key = fs::read(&files.key_file).unwrap();
    let broker = site.try_start(InitMode::Open).await.unwrap();
    site.client(broker.client_address()).await;
    assert!(not_after(&files.cert_file) > site.now());
    assert_eq!(fs::read(&files.key_file).unwrap(), key);
}

#[quorate_tests::test]
async fn authorities_of_another_cluster_are_refused_at_the_start() {
    let other = Site::new();
    let dir = other.authorities().to_str().unwrap().to_owned();
    let site = Site::new().with_setting("authority.dir", &dir);
    let refused = site
        .try_start(InitMode::Init)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("authority.dir") && refused.contains("tls.peer_ca_file"),
        "{refused}"
    );
}

fn client_of(broker: &Broker, dir: &Path) -> ClientBuilder {
    with_long_timeouts(Client::builder())
        .servers(&broker.client_address().to_string())
        .ca_file(dir.join("ca.pem"))
        .cert_file(dir.join("cert.pem"))
        .key_file(dir.join("key.pem"))
}

#[cfg(target_os = "linux")]
#[quorate_tests::test]
async fn certificate_is_renewed_if_the_ca_cannot_be_stored() {
    let (site, other) = (site(), Site::new());
    let dir = issue(&site, (Role::Client, "till"), (DAY, DAY * 10));
    let before = not_after(&dir.join("cert.pem"));
    let cas = [&site, &other].map(|one| one.authorities().join("peer-ca.pem"));
    let both = cas.each_ref().map(|file| fs::read(file).unwrap()).concat();
    fs::write(&cas[0], both).unwrap();
    let broker = site.start().await;
    // Root may replace a read-only file, but not one that has no directory.
    let ca = fs::File::open(dir.join("ca.pem")).unwrap();
    fs::remove_file(dir.join("ca.pem")).unwrap();
    let client = client_of(&broker, &dir)
        .ca_file(format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&ca)));
    let client = client.await.unwrap();
    let error = client.renew_certificate().await.unwrap_err();
    assert!(error.to_string().contains("was renewed, but"), "{error}");
    assert!(not_after(&dir.join("cert.pem")) > before);
}

#[quorate_tests::test]
async fn closing_finishes_a_renewal_that_is_due() {
    let site = site();
    let broker = site.start().await;
    for (percent, is_due) in [(56, false), (58, true)] {
        let name = format!("till-{percent}");
        let dir = issue(&site, (Role::Client, &name), (DAY * percent, DAY * 100));
        let before = not_after(&dir.join("cert.pem"));
        let client = client_of(&broker, &dir).await.unwrap();
        client.close(PATIENCE).await.unwrap();
        assert_eq!(not_after(&dir.join("cert.pem")) > before, is_due);
    }
}

#[quorate_tests::test]
async fn expiring_client_connects_again_only_with_new_files() {
    let site = Site::new();
    let broker = site.start().await;
    let age = DAY - Duration::from_secs(70);
    let dir = issue(&site, (Role::Client, "old"), (age, DAY));
    let client = client_of(&broker, &dir).await.unwrap();
    let mut events = client.events();
    while !matches!(
        events.next().await.unwrap(),
        Event::CertificateExpiring { .. }
    ) {}
    for _ in 0..10 {
        client.ping().await.unwrap();
    }
    let new = issue(&site, (Role::Client, "new"), (Duration::ZERO, DAY));
    for file in ["key.pem", "cert.pem"] {
        fs::rename(new.join(file), dir.join(file)).unwrap();
    }
    eventually("a connection with the new files", async || {
        let cluster = client.admin().cluster().await.unwrap();
        cluster.principal.ends_with("/new").then_some(())
    })
    .await;
    client.close(PATIENCE).await.unwrap();
    let mut connections = 0;
    loop {
        match events.next().await.unwrap() {
            Event::Connected { .. } => connections += 1,
            Event::Closed => break,
            _ => {}
        }
    }
    assert_eq!(connections, 1);
}

#[quorate_tests::test]
async fn broker_replaces_a_certificate_from_the_future_at_its_start() {
    let site = site();
    let files = site.config().tls;
    let dir = issue_at(
        &site,
        (Role::Broker, "one"),
        (site.now() + DAY * 60, DAY * 30),
    );
    for (new, file) in [("cert.pem", &files.cert_file), ("key.pem", &files.key_file)] {
        fs::rename(dir.join(new), file).unwrap();
    }
    let broker = site.start().await;
    site.client(broker.client_address()).await;
}

#[quorate_tests::test]
async fn ca_that_brokers_do_not_trust_renews_nothing() {
    let (site, other) = (site(), Site::new());
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    // `tls.client_ca_file` is a copy, and is forgotten.
    let [own, new] = [&site, &other].map(|site| site.authorities().join("client-ca.pem"));
    fs::write(
        &own,
        [&new, &own].map(|file| fs::read(file).unwrap()).concat(),
    )
    .unwrap();
    fs::copy(new.with_extension("key"), own.with_extension("key")).unwrap();
    let refused = client.renew_certificate().await.unwrap_err().to_string();
    assert!(refused.contains("tls.client_ca_file"), "{refused}");
}

#[quorate_tests::test]
async fn due_renewal_waits_for_a_broker_that_renews() {
    let site = Site::new().with_fixed_address();
    let broker = site.start().await;
    let dir = issue(&site, (Role::Client, "till"), (DAY * 9, DAY * 10));
    let client = client_of(&broker, &dir).await.unwrap();
    client.ping().await.unwrap();
    let mut events = client.events();
    broker.drain(Duration::from_secs(5)).await;
    let site = site.with_setting("authority.dir", site.authorities().to_str().unwrap());
    let _broker = site.try_start(InitMode::Open).await.unwrap();
    while !matches!(
        events.next().await.unwrap(),
        Event::CertificateRenewed { .. }
    ) {}
}
