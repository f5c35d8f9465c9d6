//! The row of HTTP clients in the table of what can be slow (`tests/simulation/slowness`).

use std::time::Duration;

use quorate_net::memory::Purpose;
use quorate_tests::eventually;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::http_client::{HttpClient, dial};
use crate::server::TestServer;

const POOL_BYTES: u64 = 12 << 20;
const ROUNDS: usize = 10;
const LARGE: &str = "/v1/topics/large/records";
const SMALL: &str = "/v1/topics/small/records";
/// What a slow client moves in each step. Its request outlasts the test.
const STEP_BYTES: usize = 1_000;
const STEP: Duration = Duration::from_millis(100);

fn body(bytes: usize) -> String {
    json!({"records": [{"value": "x".repeat(bytes)}]}).to_string()
}

/// Starts a client that uploads or reads slowly, until its connection fails.
async fn add_slow_client(
    server: &TestServer,
    purpose: Purpose,
    clients: &mut JoinSet<std::io::Result<()>>,
) {
    let address = server.gateway.address();
    let identity = Some(&server.files.certificates.admin);
    let mut stream = dial(server, address, identity).await.unwrap();

    clients.spawn(async move {
        if purpose == Purpose::HttpBodies {
            let head = format!("POST {LARGE} HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/json\r\ncontent-length: 1000000\r\n\r\n");
            stream.write_all(head.as_bytes()).await?;
            // With these bytes, the body needs a permit.
            stream.write_all(&vec![b' '; 20_000]).await?;
            loop {
                stream.write_all(&[b' '; STEP_BYTES]).await?;
                stream.flush().await?;
                tokio::time::sleep(STEP).await;
            }
        }

        // The first responses fit into the buffers of the kernel.
        let request = format!("GET {LARGE} HTTP/1.1\r\nhost: {address}\r\n\r\n");
        stream.write_all(request.repeat(7).as_bytes()).await?;
        stream.flush().await?;
        loop {
            stream.read_exact(&mut [0; STEP_BYTES]).await?;
            tokio::time::sleep(STEP).await;
        }
    });
}

async fn is_served(client: &mut HttpClient) -> bool {
    client.post(SMALL, body(30_000)).await.status == 200
        && client.get(&format!("{SMALL}?limit=1")).await.status == 200
}

/// One slow client, as many as fill the pool, and more, beside a healthy one of their identity.
async fn healthy_client_is_served(purpose: Purpose, counts: [usize; 3]) {
    let server = TestServer::start().await;
    let account = server.broker.memory();
    let mut healthy = HttpClient::admin(&server).await;
    for topic in ["large", "small"] {
        assert_eq!(
            healthy
                .put(&format!("/v1/topics/{topic}"), "{}")
                .await
                .status,
            201
        );
    }
    assert_eq!(healthy.post(LARGE, body(900_000)).await.status, 200);
    account.set_bytes_max(purpose, POOL_BYTES);

    let mut slow = JoinSet::new();
    for count in counts {
        while slow.len() < count {
            add_slow_client(&server, purpose, &mut slow).await;
        }

        let holds = async || (account.used(purpose) > 0).then_some(());
        eventually("a slow client holds memory", holds).await;

        // A client that has paused waits for its turn once. Meanwhile it may get 503.
        eventually("a turn", async || {
            is_served(&mut healthy).await.then_some(())
        })
        .await;
        let mut served = 0;
        for _ in 0..ROUNDS {
            served += usize::from(is_served(&mut healthy).await);
        }
        assert!(served * 2 >= ROUNDS, "{served} rounds beside {count}");
    }
    assert!(account.used(purpose) > POOL_BYTES / 4, "slow work goes on");

    slow.shutdown().await;
    eventually("the memory is returned", async || {
        (account.used(purpose) == 0).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn slow_uploads_leave_memory_to_a_healthy_client() {
    healthy_client_is_served(Purpose::HttpBodies, [1, 4, 12]).await;
}

#[quorate_tests::test]
async fn slow_downloads_leave_memory_to_a_healthy_client() {
    healthy_client_is_served(Purpose::HttpPages, [1, 8, 14]).await;
}
