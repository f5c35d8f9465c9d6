//! The broker for the target `calls`. It is a separate process, so that its memory and branches do not count as
//! those of the library.
//!
//! It exits at the end of its standard input. Disk and topic are in memory, and retention limits their size.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate::Client;
use quorate_broker::config::Config;
use quorate_broker::{Broker, Environment, InitMode};
use quorate_certs::{BrokerRequest, InitRequest, Initialised};
use quorate_storage::SimulatedStorage;

fn main() {
    let topic = std::env::args().nth(1).expect("usage: broker TOPIC");
    let dir = tempfile::tempdir().expect("a directory for certificates");
    let environment = Environment {
        storage: Arc::new(SimulatedStorage::inline()),
        ..Environment::machine()
    };
    let micros = Duration::from_micros(environment.clock.now_micros());
    let certificates = certificates(dir.path(), SystemTime::UNIX_EPOCH + micros);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("an executor");
    let broker = runtime.block_on(async {
        let starting = Broker::start(config(&certificates), InitMode::Init, environment);
        let broker = starting.await.expect("the broker starts");
        let address = broker.client_address().to_string();
        create_topic(&topic, &address, &certificates).await;
        print_options(&address, &certificates, dir.path());
        broker
    });
    let (sender, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let _ended = std::io::stdin().read_to_end(&mut Vec::new()).is_ok();
        let _sent = sender.send(()).is_ok();
    });
    let _ended = runtime.block_on(ended).is_ok();
    runtime.block_on(broker.drain(Duration::ZERO));
}

fn certificates(dir: &Path, now: SystemTime) -> Initialised {
    let request = InitRequest {
        cluster: "fuzz".to_owned(),
        out: dir.join("pki"),
        brokers: vec![BrokerRequest {
            name: "one".to_owned(),
            hosts: vec!["127.0.0.1".to_owned()],
        }],
        development: true,
        now,
    };
    quorate_certs::init(&request).expect("certificates")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

fn config(certificates: &Initialised) -> Config {
    let issued = &certificates.brokers[0];
    let client_ca = issued.client_ca_file.as_deref().expect("the clients' CA");
    let key = issued.key_file.as_deref().expect("the broker's key");
    let identity = &certificates.admin.identity;
    let cluster = identity
        .split('/')
        .nth(2)
        .expect("an identity has a domain");
    let flags = [
        ("node.id", "1"),
        ("node.cluster", cluster),
        ("node.data_dir", "/memory"),
        ("listeners.client", "127.0.0.1:0"),
        ("listeners.peer", "127.0.0.1:0"),
        ("limits.topics_max", "8"),
        ("limits.partitions_per_topic_max", "4"),
        ("tls.peer_ca_file", text(&issued.ca_file)),
        ("tls.client_ca_file", text(client_ca)),
        ("tls.cert_file", text(&issued.cert_file)),
        ("tls.key_file", text(key)),
    ];
    let flags = flags.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Config::load(None, [], &flags).expect("valid settings")
}

async fn create_topic(topic: &str, address: &str, certificates: &Initialised) {
    let admin = &certificates.admin;
    let client = Client::builder()
        .servers(address)
        .ca_file(&admin.ca_file)
        .cert_file(&admin.cert_file)
        .key_file(admin.key_file.as_deref().expect("the client's key"));
    let client = client.await.expect("the broker answers");
    let creation = client.admin().create_topic(topic);
    let creation = creation
        .set("topic.storage", "memory")
        .set("topic.retention_bytes", "16MiB");
    creation.await.expect("the topic is created");
}

/// Prints the environment variables with which clients connect, then an empty line.
fn print_options(address: &str, certificates: &Initialised, dir: &Path) {
    let admin = &certificates.admin;
    let key = admin.key_file.as_deref().expect("the client's key");
    println!("XDG_CONFIG_HOME={}", text(dir));
    println!("QUORATE_CLIENT__SERVERS={address}");
    println!("QUORATE_CLIENT__CA_FILE={}", text(&admin.ca_file));
    println!("QUORATE_CLIENT__CERT_FILE={}", text(&admin.cert_file));
    println!("QUORATE_CLIENT__KEY_FILE={}", text(key));
    println!();
}
