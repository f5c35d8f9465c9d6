//! Kills the broker that leads a topic, while clients use a gateway at another broker.

use quorate::{Client, MessageId};
use quorate_gateway::Limits;
use quorate_tests::{Brokers, ClusterPlan};
use serde_json::json;

use crate::http_client::HttpClient;
use crate::live::socket::Socket;
use crate::server::TestServer;

const COUNT: u64 = 3_000;
const REQUESTS: u64 = 300;

/// Starts three brokers with a topic, and a gateway in front of a broker that does not lead it.
/// Returns the leader's id as well.
async fn three_brokers() -> (Brokers, Client, u16, TestServer) {
    let brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    let create = client.admin().create_topic("orders").replicas(3);
    create.await.unwrap();
    let leader = brokers.leader(&client, "orders", 0).await;
    let survivor = brokers.ids().into_iter().find(|id| *id != leader).unwrap();
    let at_survivor = brokers.client_at(survivor, &[]).await;
    let server = TestServer::in_front_of(Limits::default(), Some(at_survivor)).await;
    (brokers, client, leader, server)
}

#[quorate_tests::test]
async fn subscriber_gets_each_record_once_when_leader_is_killed() {
    let (mut brokers, client, leader, server) = three_brokers().await;
    let mut sockets = Vec::new();
    for policy in ["disconnect", "pause"] {
        let mut socket = Socket::admin(&server).await;
        socket
            .subscribe("orders", "s", json!({"policy":policy}))
            .await;
        sockets.push(socket);
    }
    let producer = client.producer("orders").await.unwrap();
    let publish = async {
        for n in 0..COUNT {
            if n == COUNT / 3 {
                producer.flush().await.unwrap();
                brokers.kill(leader).await;
            }
            let id = MessageId::hash(n.to_string());
            let message = quorate::Message::new(n.to_string()).id(id);
            producer.send(message).await.unwrap().detach();
        }
        producer.flush().await.unwrap();
    };
    let follow = async {
        for socket in &mut sockets {
            for n in 0..COUNT {
                let event = socket.next().await;
                let id = MessageId::hash(n.to_string()).to_string();
                assert_eq!(
                    (&event["offset"], &event["message"]["id"]),
                    (&json!(n), &json!(id))
                );
            }
        }
    };
    tokio::join!(publish, follow);
}

#[quorate_tests::test]
async fn publishes_succeed_while_leader_is_killed() {
    let (mut brokers, _client, leader, server) = three_brokers().await;
    let mut admin = HttpClient::admin(&server).await;
    for n in 0..REQUESTS {
        if n == REQUESTS / 3 {
            brokers.kill(leader).await;
        }
        let body = json!({"records":[{"value":n.to_string()}]});
        let answer = admin
            .post("/v1/topics/orders/records", body.to_string())
            .await;
        assert_eq!(answer.status, 200, "{answer:?}");
        assert_eq!(answer.json()["results"][0]["offset"], n);
    }
    let page = admin.get("/v1/topics/orders/records?last_n=1").await.json();
    assert_eq!(
        (&page["tail"], page["records"][0]["value"].as_str()),
        (&json!(REQUESTS), Some("299"))
    );
}
