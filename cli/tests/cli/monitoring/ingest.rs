//! What senders and operators see of publishes that the gateway does not store.

use quorate_tests::eventually;

use crate::machines::BrokerMachine;
use crate::monitoring::runbooks::assert_leads_to;
use crate::monitoring::watched_broker::WatchedBroker;

const INGEST: &str = "POST /v1/topics/hooks/ingest?id_field=id";
const EVENT: &str = r#"{"id":1}"#;

fn errors(status: u16) -> String {
    format!("quorate_http_publish_errors_total{{status=\"{status}\"}}")
}

#[quorate_tests::test]
async fn refused_webhook_is_counted_and_found_by_the_runbook() {
    let broker = WatchedBroker(BrokerMachine::create(""));
    for request in [INGEST, "GET /v1/topics/ingest"] {
        assert_eq!(broker.http().request(request, EVENT).await.0, 404);
    }
    broker.expect(&errors(404), 1).await;
    assert_leads_to(
        &broker.0.home,
        "QuoratePublishRefused",
        "",
        &["/hooks/ingest", "404"],
    );

    // The challenge for a password is no refusal.
    broker.run("cert issue client sender --ca etc/authority --out sender");
    let anonymous = broker.http().anonymous(&broker.0.home.path("sender"));
    assert_eq!(anonymous.request(INGEST, EVENT).await.0, 401);
    let wrong = anonymous.with_header("Authorization: Basic YTpi");
    assert_eq!(wrong.request(INGEST, EVENT).await.0, 401);
    broker.expect(&errors(401), 1).await;
}

#[quorate_tests::test]
async fn refused_publish_is_counted_on_every_route() {
    let broker = WatchedBroker(BrokerMachine::create(""));
    broker.run("topic create orders --partitions 1");

    let conditional = r#"{"records":[{"value":1,"expect_end":7}]}"#;
    for (request, body, status) in [
        ("POST /v1/topics/orders/records", conditional, 409),
        ("GET /v1/topics/none/records", "", 404),
        ("POST /v1/topics/none/records", conditional, 404),
        ("PUT /v1/topics/none/keys/a", r#"{"value":1}"#, 404),
        ("DELETE /v1/topics/none/keys/a", "", 404),
    ] {
        assert_eq!(
            broker.http().request(request, body).await.0,
            status,
            "{request}"
        );
    }

    broker.expect(&errors(404), 3).await;
    let (_, metrics) = broker.http().request("GET /metrics", "").await;
    assert!(metrics.contains(&errors(404)) && !metrics.contains(&errors(409)));
}

#[quorate_tests::test]
async fn sender_that_retries_503_gets_through_a_fence() {
    let broker = WatchedBroker(BrokerMachine::create(""));
    let is_stored = async |event| {
        let (status, reply) = broker.http().request(INGEST, event).await;
        assert!(status == 200 || status == 503, "{reply}");
        (status == 200).then_some(())
    };
    broker.run("topic create hooks");
    eventually("the first event", async || is_stored(r#"{"id":0}"#).await).await;

    broker.run("cluster fence --yes");
    assert_eq!(is_stored(EVENT).await, None);
    broker.reaches(&errors(503), 1.0).await;

    broker.run("cluster fence --lift --yes");
    eventually("the second event", async || is_stored(EVENT).await).await;
    let stored = broker.0.home.json(&["read", "hooks"]);
    assert_eq!(stored["records"].as_array().unwrap().len(), 2);
}
