//! Three brokers with their gateways, and the CAs, keys and files that they trust.
//!
//! Administrators use the first broker and holders the second, so each change has to travel.

use std::cell::{Cell, RefCell};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::admin::Admin;
use quorate::{BrokerId, Client, Message, PartitionId};
use quorate_certs::{BrokerRequest, InitRequest, Initialised};
use quorate_protocol::TopicId;
use quorate_tests::https::client_tls;
use quorate_tests::{PATIENCE, ReservedPorts, client_builder, eventually, now, program};
use rcgen::{CertificateParams, date_time_ymd};
use rustls::ClientConfig;

use crate::company_ca::{CompanyCa, replace};
use crate::lockout::cells::Way;
use crate::process::{Home, JsonProcess, read};
use crate::single_sign_on::IssuerKey;

pub(super) const CLUSTER: &str = "try";
pub(super) const TOPIC: &str = "orders";
/// All records have this key, so a work queue offers only the first one.
pub(super) const KEY: &str = "k";
/// The broker that administrators use.
const OFFICE: BrokerId = BrokerId::new(1);
/// The broker whose doors are tried.
pub(super) const GUARD: BrokerId = BrokerId::new(2);
/// A removal needs three brokers that are up, once the test plays many more.
pub(super) const BROKERS: [BrokerId; 3] = [OFFICE, GUARD, BrokerId::new(3)];
/// The year in which the next revocation lists are due.
pub(super) const LISTS_DUE: i32 = 3000;

/// The ports of a broker, by their distance from the first.
#[derive(Clone, Copy)]
pub(super) enum Port {
    Client,
    Peer,
    Gateway,
}

/// One of a kind for all holders, and others for those that a way must hit alone.
pub(super) struct Issuers<T> {
    pub(super) kept: T,
    pub(super) removed: T,
    pub(super) unmapped: T,
}

impl<T> Issuers<T> {
    fn new(make: impl Fn(&str) -> T) -> Self {
        Self {
            kept: make("kept"),
            removed: make("removed"),
            unmapped: make("unmapped"),
        }
    }

    pub(super) fn of(&self, way: Option<Way>) -> &T {
        match way {
            Some(Way::RemoveCa | Way::RemoveKey) => &self.removed,
            Some(Way::IdentityRule) => &self.unmapped,
            _ => &self.kept,
        }
    }
}

/// The files of the brokers.
pub(super) struct Files {
    pub(super) home: Home,
    pub(super) own: Issuers<Initialised>,
    pub(super) roots: Issuers<CompanyCa>,
    pub(super) keys: Issuers<IssuerKey>,
    ports: [ReservedPorts; BROKERS.len()],
    /// The CAs that were added to the files in `[tls]`.
    anchors: RefCell<String>,
}

impl Files {
    fn new() -> Self {
        let home = Home::new();
        let broker = |id| BrokerRequest {
            name: format!("broker-{id}"),
            hosts: vec!["127.0.0.1".to_owned()],
        };
        let own = Issuers::new(|name| {
            let request = InitRequest {
                cluster: CLUSTER.to_owned(),
                out: home.path(name),
                brokers: BROKERS.map(broker).into(),
                development: false,
                now: now(),
            };
            quorate_certs::init(&request).unwrap()
        });
        let files = Self {
            home,
            own,
            roots: Issuers::new(CompanyCa::root),
            keys: Issuers::new(|_| IssuerKey::new()),
            ports: BROKERS.map(|_| ReservedPorts::take()),
            anchors: RefCell::default(),
        };
        // As during a replacement of the CAs, brokers renew the certificates of the earlier ones.
        fs::create_dir(files.home.path("authority")).unwrap();
        for ca in ["peer-ca", "client-ca"] {
            let of = |dir: &str, kind: &str| read(&files.home.path(&format!("{dir}/{ca}.{kind}")));
            let all = ["kept", "removed", "unmapped"].map(|dir| of(dir, "pem"));
            files.write(&format!("authority/{ca}.pem"), &all.concat());
            files.write(&format!("authority/{ca}.key"), &of("kept", "key"));
        }
        files.write("crl.pem", &files.roots.kept.list(&[], LISTS_DUE));
        files.write("tokens", "");
        files.write(
            "unmapped.pem",
            &files.cas("unmapped", &["peer-ca", "client-ca"]),
        );
        files.trust_cas(&["kept", "removed", "unmapped"]);
        files.trust_keys(&[&files.keys.kept, &files.keys.removed, &files.keys.unmapped]);
        files.configure(&["mapped", "unmapped"]);
        files
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        replace(&self.home.path(name), content);
    }

    /// The own CAs of these kinds with this name, and the foreign root with this name.
    fn cas(&self, name: &str, kinds: &[&str]) -> String {
        let root = match name {
            "kept" => &self.roots.kept,
            "removed" => &self.roots.removed,
            _ => &self.roots.unmapped,
        };
        let own = |kind: &&str| read(&self.home.path(&format!("{name}/{kind}.pem")));
        kinds.iter().map(own).collect::<String>() + &root.root
    }

    /// Writes the CA files. The identity rules keep all CAs, so that only these files refuse one.
    pub(super) fn trust_cas(&self, names: &[&str]) {
        let file = |name: &str, names: &[&str], kinds: &[&str]| {
            let cas: String = names.iter().map(|name| self.cas(name, kinds)).collect();
            self.write(name, &(cas + &self.anchors.borrow()));
        };
        file(
            "mapped.pem",
            &["kept", "removed"],
            &["peer-ca", "client-ca"],
        );
        file("peer-cas.pem", names, &["peer-ca"]);
        file("client-cas.pem", names, &["client-ca"]);
    }

    pub(super) fn trust_keys(&self, keys: &[&IssuerKey]) {
        let keys: Vec<_> = keys.iter().map(|key| key.public()).collect();
        self.write("jwks.json", &serde_json::json!({"keys": keys}).to_string());
    }

    /// Writes the configurations, with identity rules for the CAs and subjects of these names.
    pub(super) fn configure(&self, rules: &[&str]) {
        let mut shared = String::new();
        for (id, ports) in (1..).zip(&self.ports) {
            let port = ports.first() + Port::Peer as u16;
            shared +=
                &format!("[[peers]]\nid = {id}\nname = 'broker-{id}'\naddr = '127.0.0.1:{port}'\n");
        }
        for name in rules {
            shared += &format!(
                "[[identity]]\nfrom = 'quorate'\nca_file = '{name}.pem'\n\
                 [[identity]]\nfrom = 'jwt:sub'\nmatch = '{{name}}.{name}'\nprincipal = 'client/{{name}}'\n"
            );
        }
        for (id, ports) in (1..).zip(&self.ports) {
            let [client, peer, gateway] =
                [Port::Client, Port::Peer, Port::Gateway].map(|port| ports.first() + port as u16);
            let dir = format!("kept/brokers/broker-{id}");
            let config = format!(
                "[node]\nid = {id}\ncluster = '{CLUSTER}'\ninitial_access = 'open'\ndata_dir = 'data-{id}'\n\
                 [listeners]\nclient = '127.0.0.1:{client}'\npeer = '127.0.0.1:{peer}'\n\
                 [tls]\npeer_ca_file = 'peer-cas.pem'\nclient_ca_file = 'client-cas.pem'\n\
                 cert_file = '{dir}/cert.pem'\nkey_file = '{dir}/key.pem'\ncrl_file = 'crl.pem'\n\
                 [authority]\ndir = 'authority'\n\
                 [gateway]\nlisten = '127.0.0.1:{gateway}'\ntokens_file = 'tokens'\nlogin_dir = 'links'\ntunnel = true\n\
                 [gateway.jwt]\nissuer = 'https://login.example.org'\naudience = 'quorate-prod'\n\
                 keys_file = 'jwks.json'\n{shared}"
            );
            self.write(&format!("broker-{id}.toml"), &config);
        }
    }

    fn serve(&self, id: u16) -> JsonProcess {
        let mut serve = self.home.program(program().to_str().unwrap());
        serve.args(["serve", "--json", "--init", "--config"]);
        let log = fs::File::create(self.log(id)).unwrap();
        JsonProcess::start(serve.arg(format!("broker-{id}.toml")).stderr(log))
    }

    pub(super) fn log(&self, id: u16) -> PathBuf {
        self.home.path(&format!("broker-{id}.log"))
    }

    pub(super) fn address(&self, broker: BrokerId, port: Port) -> SocketAddr {
        let first = self.ports[usize::from(broker.get()) - 1].first();
        ([127, 0, 0, 1], first + port as u16).into()
    }

    /// Where administrators connect.
    pub(super) fn servers(&self) -> String {
        self.address(OFFICE, Port::Client).to_string()
    }
}

/// Repeats a change of the cluster, which is refused while a busy broker seems to be down.
pub(super) async fn insist<T>(what: &str, mut change: impl AsyncFnMut() -> quorate::Result<T>) {
    let attempt = async || {
        change()
            .await
            .inspect_err(|error| eprintln!("{what}: {error}"))
            .ok()
    };
    eventually(what, attempt).await;
}

/// The running cluster.
pub(super) struct Site {
    pub(super) client: Client,
    pub(super) topic: TopicId,
    pub(super) endpoint: quinn::Endpoint,
    /// Holds the ports of members that the test plays, which the brokers dial.
    pub(super) sockets: RefCell<Vec<std::net::UdpSocket>>,
    numbers: Cell<u16>,
    _brokers: [JsonProcess; BROKERS.len()],
    pub(super) files: Files,
}

impl Site {
    pub(super) async fn start() -> Self {
        let files = Files::new();
        let mut brokers = BROKERS.map(|id| files.serve(id.get()));
        brokers
            .iter_mut()
            .for_each(|broker| drop(broker.event("ready")));
        let client = client_builder(&files.own.kept.admin, &files.servers());
        let client = client.request_timeout(PATIENCE).await.unwrap();
        let admin = client.admin();
        admin.set_balancing().paused(true).await.unwrap();
        let topic = admin.create_topic(TOPIC).partitions(1).replicas(1);
        topic.await.unwrap();
        insist("the move", async || {
            admin
                .move_partition(TOPIC, PartitionId::new(0), [GUARD])
                .await
        })
        .await;
        let topic = eventually("the guard leads the topic", async || {
            let topic = admin.topic(TOPIC).await.ok()?;
            (topic.partitions[0].leader == Some(GUARD)).then_some(topic.summary.id)
        });
        let topic = topic.await;
        client
            .publish(TOPIC, Message::new("job").key(KEY))
            .await
            .unwrap();
        Self {
            client,
            topic,
            endpoint: quinn::Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap(),
            sockets: RefCell::default(),
            // Brokers that join take the lowest free ids.
            numbers: Cell::new(100),
            _brokers: brokers,
            files,
        }
    }

    pub(super) fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// A number that this has not returned before.
    pub(super) fn number(&self) -> u16 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    /// Publishes a record, which each open stream must deliver, and returns its value.
    pub(super) async fn tick(&self) -> String {
        let tick = format!("tick-{}.", self.number());
        self.client
            .publish(TOPIC, Message::new(tick.clone()).key(KEY))
            .await
            .unwrap();
        tick
    }

    pub(super) async fn reload(&self) {
        for id in BROKERS {
            insist("the reload", async || self.admin().reload_broker(id).await).await;
        }
    }

    /// The foreign CA for the holders of a way. If the way is its expiry, it has this lifetime.
    pub(super) async fn foreign_ca(&self, way: Option<Way>, lifetime: Duration) -> CompanyCa {
        let name = format!("issuing-{}", self.number());
        let end = now().duration_since(std::time::UNIX_EPOCH).unwrap() + lifetime;
        let expiring = |ca: &mut CertificateParams| ca.not_after = date_time_ymd(1970, 1, 1) + end;
        let root = self.files.roots.of(way);
        match way {
            Some(Way::IntermediateExpiry) => root.intermediate(&name, expiring),
            Some(Way::AnchorExpiry) => {
                let ca = CompanyCa::root("untrusted").intermediate(&name, expiring);
                self.files.anchors.replace(ca.chain.clone());
                self.files.trust_cas(&["kept"]);
                self.reload().await;
                ca
            }
            _ => root.intermediate(&name, |_| ()),
        }
    }

    /// TLS settings with the certificate in a directory, or without any.
    pub(super) fn tls(&self, identity: Option<&Path>, protocol: &[u8]) -> ClientConfig {
        let mut tls = client_tls(&self.files.own.kept.peer_ca, identity);
        tls.alpn_protocols = vec![protocol.to_vec()];
        tls
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = read(&self.files.log(GUARD.get()));
            let lines: Vec<_> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("The end of the guard's log:\n{last}");
        }
    }
}
