//! Clients that are opened while the cluster is down, or that outlive their runtime.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use quorate::{Client, ErrorCode, Event, Outcome, Start, State};
use tokio::sync::oneshot;

use crate::setup::BrokerFiles;

/// Calls that reach the cluster in different ways, and that need no topic to exist.
fn first_calls(client: &Client) -> Vec<BoxFuture<'_, quorate::Result<()>>> {
    let mut calls: Vec<BoxFuture<'_, _>> = vec![
        Box::pin(client.ping()),
        Box::pin(async { client.admin().topics().await.map(drop) }),
        Box::pin(async { client.admin().groups().await.map(drop) }),
        Box::pin(async { client.subscribe_topics(["or*"]).await.map(drop) }),
        Box::pin(async { client.group("billing").topics(["orders"]).await.map(drop) }),
    ];
    for _ in 0..5 {
        calls.push(Box::pin(async {
            client.publish("orders", "hello").await.map(drop)
        }));
    }
    calls
}

#[quorate_tests::test]
async fn lazy_client_opens_before_its_broker_starts() {
    let files = BrokerFiles::new().with_fixed_address();
    let builder = files.builder(files.fixed_address()).connect_lazily();
    let builder = builder.request_timeout(Duration::from_secs(60));
    let client = builder.await.unwrap();
    assert_eq!(client.state(), State::Reconnecting);
    let (results, _broker) = tokio::join!(join_all(first_calls(&client)), files.start());
    for result in results {
        result.unwrap();
    }
    assert_eq!(
        (client.state(), client.links().len()),
        (State::Connected, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn first_calls_fail_together_while_the_cluster_is_down() {
    let files = BrokerFiles::new();
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let builder = files.builder(silent.local_addr().unwrap());
    let builder = builder.set("client.connect", "lazy");
    let builder = builder.connect_timeout(Duration::from_secs(1));
    let builder = builder.request_timeout(Duration::from_secs(5));
    let client = builder.await.unwrap();
    let calls = join_all(first_calls(&client));
    let results = tokio::time::timeout(Duration::from_secs(6), calls).await;
    for (call, result) in results.unwrap().into_iter().enumerate() {
        let error = result.unwrap_err();
        assert_eq!(error.code(), ErrorCode::TIMEOUT, "{call}: {error}");
        assert!(error.to_string().contains("over UDP"), "{call}: {error}");
        assert!(call < 5 || error.outcome() == Outcome::NotApplied);
    }
}

#[quorate_tests::test]
async fn lazy_client_needs_servers_and_an_identity() {
    let builder = Client::builder().connect_lazily();
    let error = builder.clone().await.unwrap_err();
    assert!(error.help().unwrap().contains("client.servers"), "{error}");
    let error = builder.servers("127.0.0.1:1").await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::IDENTITY_FILES);
}

#[quorate_tests::test]
async fn client_is_closed_when_its_runtime_has_ended() {
    let files = BrokerFiles::new();
    let broker = files.start().await;
    let connecting = files
        .builder(broker.client_address())
        .on_current_runtime()
        .into_future();
    let ((connected, client), (stop, stopped)) = (oneshot::channel(), oneshot::channel());
    let first_test = std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            connected.send(connecting.await.unwrap()).unwrap();
            stopped.await.unwrap()
        })
    });
    let client = client.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    let subscribe = client.subscribe("orders").from(Start::Latest);
    let mut subscription = subscribe.await.unwrap();
    let mut group = client.group("billing").topics(["orders"]).await.unwrap();
    let mut events = client.events();

    // Both wait while the runtime ends.
    let end = async { stop.send(()).unwrap() };
    let (record, job, ()) = tokio::join!(biased; subscription.next(), group.next(), end);
    let () = first_test.join().unwrap();
    let errors = [record.unwrap().unwrap_err(), job.unwrap().unwrap_err()];
    let results = join_all(first_calls(&client)).await;
    for error in results.into_iter().map(Result::unwrap_err).chain(errors) {
        assert_eq!(error.code(), ErrorCode::CLOSED, "{error}");
        assert!(error.to_string().contains("tokio runtime"), "{error}");
    }
    let sent = async { producer.send("late").await?.await };
    assert_eq!(sent.await.unwrap_err().code(), ErrorCode::CLOSED);
    assert_eq!(client.state(), State::Closed);
    while !matches!(events.next().await.unwrap(), Event::Closed) {}
    client.close(Duration::from_secs(60)).await.unwrap();
}
