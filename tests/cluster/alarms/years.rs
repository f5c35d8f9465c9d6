//! Certificates through the years: the CAs end, and are replaced as the manual describes.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use quorate::admin::ClusterHealth;
use quorate::{Client, ClientBuilder, Environment, ErrorCode, Message};
use quorate_certs::{CA_LIFETIME, InitRequest, Initialised, Issued, Role};
use quorate_protocol::internal::micros_of;
use quorate_tests::{PATIENCE, broker_name, client_builder, eventually, now};

use crate::alarms::lab::Lab;
use crate::alarms::{Walk, find, status_when};

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Of all certificates, so that six years take few renewals.
const LIFETIME: Duration = Duration::from_secs(365 * 24 * 3_600);
/// After this many days, every certificate is due and none has expired.
const DUE_DAYS: u32 = 280;
const BROKERS: [u16; 3] = [1, 2, 3];

/// The time that the clocks of the clients have skipped. One test uses it.
static SKIPPED_S: AtomicU64 = AtomicU64::new(0);

fn client_time() -> SystemTime {
    now() + Duration::from_secs(SKIPPED_S.load(Ordering::Relaxed))
}

fn new_cas(lab: &Lab, now: SystemTime) -> Initialised {
    let request = InitRequest {
        cluster: lab.files.certificates.cluster.clone(),
        out: lab.files.dir.path().join("other-cas"),
        brokers: Vec::new(),
        development: true,
        now,
    };
    quorate_certs::init(&request).unwrap()
}

/// Replaces a file in one step with the contents of these.
fn replace(file: &Path, parts: &[&Path]) {
    let parts: Vec<_> = parts.iter().map(|part| fs::read(part).unwrap()).collect();
    let draft = file.with_extension("draft");
    fs::write(&draft, parts.concat()).unwrap();
    fs::rename(draft, file).unwrap();
}

/// A broker without `authority.dir` trusts a CA that is about to end.
pub(super) async fn old_ca(walk: &Walk) {
    let mut lab = Lab::of(1);
    let old = new_cas(&lab, now() + 100 * DAY - CA_LIFETIME);
    let own = lab.files.certificates.clone();
    let trusted = own.brokers[0].client_ca_file.as_ref().unwrap();
    replace(trusted, &[&own.client_ca, &old.client_ca]);
    lab.start(&[1]).await;
    let admin = &lab.client().await.admin();
    let subject = "tls.client_ca_file expires within 100 days";
    let expiring = walk.raised(admin, "ca_expiring", subject).await;
    replace(trusted, &[&own.client_ca]);
    expiring.ended(admin).await;
}

/// A broker has a certificate of the older one of two peer CAs.
pub(super) async fn replaced_ca(walk: &Walk) {
    let mut lab = Lab::of(1);
    let new = new_cas(&lab, now());
    let own = lab.files.certificates.clone();
    let trusted = &own.brokers[0].ca_file;
    replace(trusted, &[&new.peer_ca, &own.peer_ca]);
    lab.start(&[1]).await;
    let admin = &lab.client().await.admin();
    let in_use = walk.raised(admin, "old_ca_in_use", "this broker").await;
    replace(trusted, &[&own.peer_ca]);
    in_use.ended(admin).await;
}

/// Three brokers with the files of `cluster create`, and one administrator.
struct AgeingCluster {
    lab: Lab,
    servers: String,
    admin: Issued,
    /// The keys that were published, one after each skip.
    keys: Vec<String>,
}

impl AgeingCluster {
    async fn start() -> Self {
        let mut lab = Lab::of(3);
        let own = lab.files.certificates.clone();
        let issue = |lab: &Lab, role, name: &str| {
            let issued = lab.files.issue(role, name, |request| {
                request.ttl = Some(LIFETIME);
                request.out = Some(lab.files.dir.path().join(name));
            });
            issued.unwrap()
        };
        for id in BROKERS {
            let issued = issue(&lab, Role::Broker, &broker_name(id));
            lab.files_mut().certificates.brokers[usize::from(id) - 1] = issued;
            for (key, path) in [
                ("authority.dir", &own.dir),
                ("tls.peer_ca_file", &own.peer_ca),
                ("tls.client_ca_file", &own.client_ca),
            ] {
                lab.set(id, key, path.to_str().unwrap());
            }
        }
        lab.start(&BROKERS).await;
        let servers = BROKERS.map(|id| lab.sockets_of(id).client.to_string());
        Self {
            admin: issue(&lab, Role::Admin, "alice"),
            servers: servers.join(","),
            keys: Vec::new(),
            lab,
        }
    }

    fn client(&self) -> ClientBuilder {
        client_builder(&self.admin, &self.servers).environment(Environment {
            wall: Some(|| micros_of(client_time())),
            ..Environment::default()
        })
    }

    /// Lets time pass. Then the brokers renew, and a short program renews and publishes.
    async fn skip(&mut self, days: u32, running: &Client) {
        let files = self.lab.files.certificates.brokers.iter();
        let files: Vec<_> = files.map(|issued| issued.cert_file.clone()).collect();
        let serial = |file: &Path| quorate_certs::inspect(file).unwrap().serial;
        let before: Vec<_> = files.iter().map(|file| serial(file)).collect();
        let own = serial(&self.admin.cert_file);
        self.lab.skip(days * DAY);
        SKIPPED_S.fetch_add((days * DAY).as_secs(), Ordering::Relaxed);
        eventually("the renewal of the brokers", async || {
            let mut pairs = files.iter().zip(&before);
            pairs.all(|(file, old)| serial(file) != *old).then_some(())
        })
        .await;
        let admin = &running.admin();
        status_when(admin, "health", |status| status.health == ClusterHealth::Ok).await;
        // A renewal needs a leader of the metadata, and a busy machine can cause an election.
        eventually("the renewal of the client", async || {
            self.client().await.unwrap().close(PATIENCE).await.unwrap();
            (serial(&self.admin.cert_file) != own).then_some(())
        })
        .await;
        let key = self.keys.len().to_string();
        let client = self.client().await.unwrap();
        let message = Message::new("value").key(key.clone());
        client.publish("years", message).await.unwrap();
        client.close(PATIENCE).await.unwrap();
        self.keys.push(key);
    }
}

#[quorate_tests::test]
async fn cluster_and_clients_last_six_years_without_a_token() {
    let mut cluster = AgeingCluster::start().await;
    let running = cluster.client().await.unwrap();
    let admin = &running.admin();
    let create = admin.create_topic("years").partitions(1);
    create.set("topic.storage", "compacted").await.unwrap();
    let table = running.table("years").await.unwrap();
    let has_alarm = async |wanted: bool| {
        status_when(admin, "ca_expiring", |status| {
            find(status, "ca_expiring").is_some() == wanted
        })
        .await
    };
    for skips in 0..6 {
        let left = CA_LIFETIME - skips * DUE_DAYS * DAY;
        has_alarm(left <= 2 * LIFETIME).await;
        cluster.skip(DUE_DAYS, &running).await;
    }
    has_alarm(true).await;

    let old = cluster.lab.files.certificates.clone();
    let new = new_cas(&cluster.lab, client_time());
    let files = [
        (&old.peer_ca, &new.peer_ca),
        (&old.client_ca, &new.client_ca),
    ];
    for (file, new) in files {
        replace(file, &[new, file]);
    }
    // The certificates end with the old CAs, and are due again.
    cluster.skip(70, &running).await;
    for (file, new) in files {
        fs::rename(new.with_extension("key"), file.with_extension("key")).unwrap();
    }
    cluster.skip(1, &running).await;
    has_alarm(true).await;
    for (file, new) in files {
        replace(file, &[new]);
    }
    has_alarm(false).await;

    for _ in 0..2 {
        cluster.skip(DUE_DAYS, &running).await;
    }
    assert!(client_time() > now() + 6 * LIFETIME);
    for id in BROKERS {
        cluster.lab.restart(id).await;
    }
    status_when(admin, "health", |status| status.health == ClusterHealth::Ok).await;
    eventually("every key in the table", async || {
        let mut keys = cluster.keys.iter();
        keys.all(|key| table.get(key).is_some()).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn broker_recovers_when_its_wrong_clock_is_corrected() {
    let mut lab = Lab::of(3);
    let authorities = lab.files.certificates.dir.clone();
    lab.set(3, "authority.dir", authorities.to_str().unwrap());
    lab.start(&BROKERS).await;
    lab.stop(3).await;
    lab.machine(3).skipped = 60 * DAY;
    lab.begin(3);
    let file = &lab.files.certificates.brokers[2].cert_file;
    eventually("a certificate from the future", async || {
        (quorate_certs::inspect(file).unwrap().not_before > now()).then_some(())
    })
    .await;

    // The file exists before the broker has loaded it. A correction between the two would fail the
    // start, and nothing here starts the broker again. Its port answers only after the load.
    let peer_port = lab.sockets_of(3).peer.to_string();
    let refused = client_builder(&lab.files.certificates.admin, &peer_port)
        .await
        .unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UNSUPPORTED_VERSION, "{refused}");

    lab.machine(3).behind = 60 * DAY;
    let admin = &lab.client().await.admin();
    status_when(admin, "health", |status| status.health == ClusterHealth::Ok).await;
}
