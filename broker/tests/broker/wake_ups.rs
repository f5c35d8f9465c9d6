//! A change of the topics reaches every consumer group that it concerns.

use std::collections::BTreeSet;

use quorate::Message;
use quorate_protocol::matches_pattern;

use crate::job_topic::next;
use crate::world::{Site, connect};

#[quorate_tests::test]
async fn members_get_every_partition_that_matches() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let admin = client.admin();
    let mut members = Vec::new();
    for order in ["partition", "none"] {
        for (number, text) in ["a.eu", "a.*", "*.eu", "b*s", "*"].into_iter().enumerate() {
            let joining = client.group(&format!("{order}-{number}")).topics([text]);
            members.push((text, joining.set("group.order", order).await.unwrap()));
        }
    }
    // A topic that begins at partition 0 is created, after its predecessor was deleted.
    let steps = [
        ("a.eu", 0..1),
        ("b.us", 0..2),
        ("a.eu", 1..3),
        ("b.eu", 0..1),
        ("a.eu", 0..2),
    ];
    let mut existing = BTreeSet::new();
    for (step, (topic, added)) in steps.into_iter().enumerate() {
        if added.start > 0 {
            admin
                .alter_topic(topic)
                .partitions(added.end)
                .await
                .unwrap();
        } else {
            if !existing.insert(topic) {
                admin.delete_topic(topic).await.unwrap();
            }
            admin
                .create_topic(topic)
                .partitions(added.end)
                .await
                .unwrap();
        }
        let publisher = connect(&site, broker.client_address()).await;
        let mut sent = BTreeSet::new();
        for partition in added {
            let text = format!("{step}/{partition}");
            let message = Message::new(text.clone()).partition(partition);
            publisher.publish(topic, message).await.unwrap();
            sent.insert(text);
        }
        for (text, member) in &mut members {
            let mut missing = sent.clone();
            while matches_pattern(text, topic) && !missing.is_empty() {
                let record = next(member).await;
                assert!(missing.remove(record.text().unwrap()), "{text}: {record}");
                record.ack_wait().await.unwrap();
            }
        }
    }
}
