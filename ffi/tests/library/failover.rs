//! A C program publishes while the leader is killed, and accounts for every message.

use std::process::{Command, Stdio};

use quorate_tests::{Brokers, ClusterPlan, client_variables, eventually};

use crate::examples::example;
use crate::support;

const COUNT: u64 = 6_000;

/// A command whose environment holds the options of an administrator.
fn command(program: &std::path::Path, brokers: &Brokers) -> Command {
    let mut command = Command::new(program);
    command.envs(client_variables(brokers.options()));
    command.env("XDG_CONFIG_HOME", brokers.dir());
    command
}

#[quorate_tests::test]
fn c_program_loses_no_message_when_leader_is_killed() {
    let dir = support::scratch();
    let publish = example("publish.c", &dir);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut brokers = ClusterPlan::of(3).start().await;
        let client = brokers.client().await;
        client
            .admin()
            .create_topic("orders")
            .replicas(3)
            .await
            .unwrap();
        brokers.wait_in_sync(&client, "orders").await;
        let leader = brokers.leader(&client, "orders", 0).await;
        let mut command = command(&publish, &brokers);
        command.args(["orders", &COUNT.to_string(), "2000"]);
        let publishing = command.stdout(Stdio::piped()).spawn().unwrap();
        eventually("messages", async || {
            let described = client.admin().topic("orders").await.ok()?;
            let committed = described.partitions.first()?.high_watermark.get();
            (committed > COUNT / 10).then_some(())
        })
        .await;
        brokers.kill(leader).await;
        let published = tokio::task::spawn_blocking(move || publishing.wait_with_output());
        let output = published.await.unwrap().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let expected = format!("count {COUNT} acked {COUNT} duplicates ");
        assert!(output.starts_with(&expected), "{output}");
        assert!(
            output.ends_with(" failed 0 unknown 0 wrong 0 abandoned 0\n"),
            "{output}"
        );

        let mut records = client.read("orders").limit(1000).stream();
        let mut numbers = Vec::new();
        while let Some(record) = records.next().await {
            numbers.push(record.unwrap().text().unwrap().to_owned());
        }
        let all: Vec<_> = (0..COUNT).map(|number| number.to_string()).collect();
        assert!(
            numbers == all,
            "the records are not each message once, in order"
        );
    });
}
