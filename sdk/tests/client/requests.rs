//! Requests and their replies.

use std::time::{Duration, UNIX_EPOCH};

use quorate::{ErrorKind, Outcome};
use quorate_tests::PATIENCE;

use crate::setup::{BrokerFiles, broker_and_client};

#[quorate_tests::test]
async fn request_expires_and_its_late_reply_is_ignored() {
    let files = BrokerFiles::new();
    let (test_broker, client) = broker_and_client(files.clone()).await;
    for topic in ["prices", "replies"] {
        // Creates the topic, and waits until it has a leader.
        client.publish(topic, "first").await.unwrap();
    }
    // Longer than a test waits: only the deadline of the request can end it.
    let asker = files.builder(test_broker.broker.client_address());
    let asker = asker.request_timeout(PATIENCE);
    let asker = asker.await.unwrap();
    let prices = asker.requester("replies").await.unwrap();

    let unanswered = prices
        .request("prices", "apples")
        .timeout(Duration::from_secs(3));
    let error = unanswered.await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    assert_eq!(error.topic(), Some("prices"));

    // Unlike a subscription, a read returns expired records.
    let page = client.read("prices").await.unwrap();
    let apples = page.records.last().unwrap();
    let expiry = std::str::from_utf8(apples.headers.get("quorate-expires").unwrap()).unwrap();
    let expiry = UNIX_EPOCH + Duration::from_micros(expiry.parse().unwrap());
    assert!(expiry <= apples.timestamp + Duration::from_secs(3));

    let mut requests = client.subscribe("prices").await.unwrap();
    let answer_both = async {
        let pears = requests.next().await.unwrap().unwrap();
        client.reply(apples, "3.20").unwrap().await.unwrap();
        client.reply(&pears, "4.10").unwrap().await.unwrap();
    };
    let asked = prices.request("prices", "pears").into_future();
    let (reply, ()) = tokio::join!(asked, answer_both);
    assert_eq!(reply.unwrap().text(), Some("4.10"));
}
