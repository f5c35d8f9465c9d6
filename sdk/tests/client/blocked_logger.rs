//! A logger that blocks stops no client.

use std::io::stdout;
use std::process::Command;

use quorate::{Client, Event};
use quorate_test::Cluster;
use quorate_tests::{PATIENCE, eventually};
use tracing::Level;
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::util::SubscriberInitExt;

/// Makes the test run as the program, and says when that installs its logger.
const LOGGER: &str = "TEST_LOGGER";
const TEST: &str = "blocked_logger::program_may_keep_the_output_of_its_logger_locked";

#[quorate_tests::test]
async fn program_may_keep_the_output_of_its_logger_locked() {
    if let Ok(logger) = std::env::var(LOGGER) {
        return program(&logger).await;
    }

    let cluster = Cluster::start(1).await.unwrap();
    for logger in ["global", "late", "scoped"] {
        // The global logger and standard output belong to a process.
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", TEST]).env(LOGGER, logger);
        for (option, value) in cluster.options() {
            let variable = option.replace('.', "__").to_uppercase();
            command.env(format!("QUORATE_{variable}"), value);
        }

        let mut child = command
            .stdout(tempfile::tempfile().unwrap())
            .spawn()
            .unwrap();
        let ending = eventually("the program's end", async || child.try_wait().unwrap());
        let status = tokio::time::timeout(PATIENCE / 2, ending).await;
        child.kill().unwrap();
        child.wait().unwrap();

        assert!(status.is_ok_and(|status| status.success()), "{logger}");
    }
}

async fn program(name: &str) {
    // At this level, quinn logs each packet.
    let logger = || {
        let builder = tracing_subscriber::fmt().with_max_level(Level::TRACE);
        builder.with_span_events(FmtSpan::FULL).finish()
    };
    let _scope = (name == "scoped").then(|| logger().set_default());
    if name == "global" {
        logger().init();
    }
    let client = Client::from_env().await.unwrap();
    if name == "late" {
        logger().init();
        client.ping().await.unwrap();
    }

    let _locked = stdout().lock();
    client.publish(name, "first").await.unwrap();
    let mut group = client.group(name).topics([name]).await.unwrap();
    let mut events = client.events();
    let change = client.admin().alter_group(name);
    change.set("retry_attempts_max", "5").await.unwrap();
    while !matches!(
        events.next().await.unwrap(),
        Event::SettingsInherited { .. }
    ) {}

    group
        .next()
        .await
        .unwrap()
        .unwrap()
        .ack_wait()
        .await
        .unwrap();
    client.close(PATIENCE).await.unwrap();
}
