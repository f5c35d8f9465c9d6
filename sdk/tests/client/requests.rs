//! Requests and their replies.

use std::time::Duration;

use quorate::{ErrorKind, Outcome};
use quorate_tests::PATIENCE;

use crate::setup::{BrokerFiles, broker_and_client};

#[quorate_tests::test]
async fn request_times_out_and_its_late_reply_is_ignored() {
    let files = BrokerFiles::new();
    let (test_broker, client) = broker_and_client(files.clone()).await;
    for topic in ["prices", "replies"] {
        // Creates the topic, and waits until it has a leader.
        client.publish(topic, "first").await.unwrap();
    }
    let mut requests = client.subscribe("prices").await.unwrap();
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

    let answer_both = async {
        let apples = requests.next().await.unwrap().unwrap();
        let pears = requests.next().await.unwrap().unwrap();
        client.reply(&apples, "3.20").unwrap().await.unwrap();
        client.reply(&pears, "4.10").unwrap().await.unwrap();
    };
    let asked = prices.request("prices", "pears").into_future();
    let (reply, ()) = tokio::join!(asked, answer_both);
    assert_eq!(reply.unwrap().text(), Some("4.10"));
}
