//! This command with brokers of the previous version.

use quorate_protocol::FEATURE_LEVELS;
use quorate_tests::{InProcess, PATIENCE, client_options, client_variables};

use crate::process::{CommandOutput, Home};

/// Runs `cluster finalize` with a broker that supports at most this feature level.
async fn finalize_at(newest_level: u16) -> CommandOutput {
    let mut single = InProcess::single("prod");
    single.options(1).oldest_level = newest_level;
    single.options(1).newest_level = newest_level;
    let broker = single.start().await;
    let address = broker.client_address().to_string();
    let options = client_options(&single.files.certificates.admin, &address);
    let home = Home::new();
    let mut command = home.command(&["cluster", "finalize", "--yes"]);
    command.envs(client_variables(options));
    let ran = tokio::task::spawn_blocking(move || CommandOutput::of(&mut command));
    let ran = ran.await.unwrap();
    broker.shut_down(PATIENCE).await.unwrap();
    ran
}

#[quorate_tests::test]
async fn finalize_warns_if_no_broker_has_been_upgraded() {
    let newest = *FEATURE_LEVELS.end();
    let early = finalize_at(newest - 1).await;
    assert_eq!(early.code, 0, "{}", early.stderr);
    let warning = "warning: the brokers run an earlier version than this command";
    assert!(early.stderr.starts_with(warning), "{}", early.stderr);
    let repeated = finalize_at(newest).await;
    assert!(repeated.stdout.starts_with("nothing to change"));
    assert_eq!(repeated.stderr, "");
}
