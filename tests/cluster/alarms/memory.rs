//! A broker whose memory is too small for its clients.

use quorate::ErrorKind;
use quorate_broker::Environment;
use quorate_certs::Role;
use quorate_net::memory::Purpose;
use quorate_protocol::ByteSize;
use quorate_tests::{InProcess, client_builder};

use crate::alarms::Walk;

/// Clients connect until they are refused. An administrator is still served.
pub(super) async fn too_many_clients(walk: &Walk) {
    let site = InProcess::single("test");
    let environment = Environment {
        memory: ByteSize::new(2 << 20),
        ..site.environment()
    };
    let broker = site.start_in(environment).await;
    let identity = site.files.issue(Role::Client, "app", |_| {}).unwrap();
    let connect = || {
        client_builder(&identity, &broker.client_address().to_string())
            .set("client.connect_timeout_ms", "2000")
    };
    let mut clients = Vec::new();
    let mut await_refusal = async || loop {
        match connect().await {
            Ok(client) => clients.push(client),
            Err(error) if error.kind() == ErrorKind::Overloaded => break,
            Err(error) => assert!(error.is_retryable(), "{error}"),
        }
    };
    await_refusal().await;
    let admin = &site.builder(broker.client_address()).await.unwrap().admin();
    let full = tokio::select! {
        full = walk.raised(admin, "memory_full", "connections") => full,
        () = async { loop { await_refusal().await } } => unreachable!(),
    };
    full.ended(admin).await;
}

/// Partitions take the whole account. Clients still connect and publish.
pub(super) async fn partitions_fill_the_account(walk: &Walk) {
    let site = InProcess::single("test");
    let environment = Environment {
        memory: ByteSize::new(32 << 20),
        ..site.environment()
    };
    let broker = site.start_in(environment).await;
    let admin = &site.builder(broker.client_address()).await.unwrap().admin();
    admin.create_topic("orders").await.unwrap();

    let account = broker.memory();
    let partitions = account.charge(Purpose::Partitions, account.total());
    let full = walk.raised(admin, "memory_full", "partitions").await;

    let identity = site.files.issue(Role::Client, "app", |_| {}).unwrap();
    let address = broker.client_address().to_string();
    let mut clients = Vec::new();
    for _ in 0..10 {
        let client = client_builder(&identity, &address).await.unwrap();
        client.publish("orders", "hi").await.unwrap();
        clients.push(client);
    }

    drop(partitions);
    full.ended(admin).await;
}
