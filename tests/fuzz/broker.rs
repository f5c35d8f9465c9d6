//! The broker for the fuzz target `calls`. It is a separate process, so that its memory and
//! branches do not count as those of the library, and it is built without instrumentation.
//!
//! It exits at the end of its standard input. Disk and topic are in memory, and retention limits
//! their size.

use std::error::Error;
use std::io;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use quorate::ClientBuilder;
use quorate_broker::{Broker, Environment, InitMode};
use quorate_storage::SimulatedStorage;
use quorate_test::parts::{ClusterFiles, client_builder, client_options, client_variables};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SETTINGS: [(&str, &str); 3] = [
    ("node.data_dir", "/memory"),
    ("limits.topics_max", "8"),
    ("limits.partitions_per_topic_max", "4"),
];

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let topic = std::env::args().nth(1).ok_or("usage: fuzz-broker TOPIC")?;
    let files = ClusterFiles::single("fuzz")?;
    let settings = SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let config = files.config(1, &[], &settings.into())?;
    let environment = Environment {
        storage: Arc::new(SimulatedStorage::inline()),
        ..Environment::machine()
    };
    let broker = Box::pin(Broker::start(config, InitMode::Init, environment)).await?;
    let address = broker.client_address().to_string();
    create_topic(&topic, client_builder(&files.certificates.admin, &address)).await?;
    print_options(&address, &files)?;
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    broker.drain(Duration::ZERO).await;
    Ok(())
}

async fn create_topic(topic: &str, client: ClientBuilder) -> Result<()> {
    let admin = client.await?.admin();
    admin
        .create_topic(topic)
        .set("topic.storage", "memory")
        .set("topic.retention_bytes", "16MiB")
        .await?;
    Ok(())
}

/// Prints the environment variables with which clients connect, then an empty line.
fn print_options(address: &str, files: &ClusterFiles) -> io::Result<()> {
    let mut out = io::stdout();
    writeln!(out, "XDG_CONFIG_HOME={}", files.dir.path().display())?;
    for (name, value) in client_variables(client_options(&files.certificates.admin, address)) {
        writeln!(out, "{name}={value}")?;
    }
    writeln!(out)
}
