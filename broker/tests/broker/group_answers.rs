//! What a member stores and reports for lost answers, failed handlers and unreadable records.

use std::fmt;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use quorate::{Client, Commit, ErrorCode, Group, GroupRecord, JoinGroup, Message, Start};
use quorate_broker::Broker;
use quorate_protocol::{
    AckLevel, BatchBuilder, BatchIdentity, Codec, RecordDraft, Sequence, compress,
};
use quorate_tests::eventually;
use tracing::{Instrument, Span};

use crate::journal::Journal;
use crate::world::{Site, broker_and_client, broker_with, connect};

async fn start(site: &Site, jobs: &[&str]) -> (Broker, Client) {
    let (broker, client) = broker_with(site, &["jobs"]).await;
    for job in jobs {
        client.publish("jobs", *job).await.unwrap();
    }
    (broker, client)
}

fn member(client: &Client, group: &str) -> JoinGroup {
    client.group(group).topics(["jobs"])
}

async fn next(group: &mut Group) -> GroupRecord {
    Group::next(group).await.unwrap().unwrap()
}

async fn lag_and_parked(client: &Client, group: &str) -> (u64, u64) {
    let described = client.admin().group(group).await.unwrap();
    (described.partitions[0].lag, described.partitions[0].aside)
}

#[quorate_tests::test]
async fn results_dead_letters_and_redrives_differ_by_group() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one"]).await;
    let admin = client.admin();
    for topic in ["mails", "failed"] {
        admin.create_topic(topic).await.unwrap();
    }
    for name in ["billing", "shipping"] {
        let joining = member(&client, name).set("group.dead_letter", "failed");
        let mut group = joining.await.unwrap();
        let job = next(&mut group).await;
        assert_eq!(job.result_id(3), job.derived_id_for(name, 3));
        for is_repeated in [false, true] {
            let mail = Message::new("sent").id(job.result_id(0));
            let receipt = client.publish("mails", mail).await.unwrap();
            assert_eq!(receipt.duplicate, is_repeated);
        }
        job.reject("it has no size");
        group.commit().await.unwrap();
        group.close().await;
    }
    for name in ["billing", "shipping"] {
        assert_eq!(admin.redrive_dead_letters(name).await.unwrap(), 1);
    }
    assert_eq!(client.read("jobs").await.unwrap().records.len(), 3);
}

#[quorate_tests::test]
async fn commit_reports_lost_answers_once_to_each_caller() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one", "two"]).await;
    for (name, acks_before_loss) in [("early", true), ("late", false)] {
        let mut group = member(&client, name).commit(Commit::Manual).await.unwrap();
        let mut first = Some(next(&mut group).await);
        let second = next(&mut group).await;
        if let Some(first) = first.take_if(|_| acks_before_loss) {
            first.ack();
        }
        client
            .admin()
            .reset_group(name, Start::Offset(1))
            .await
            .unwrap();
        eventually("the loss", async || (!second.is_owned()).then_some(())).await;
        if let Some(first) = first {
            first.ack();
        }
        // Neither a cancelled commit nor a further record hides the loss.
        drop(group.commit());
        next(&mut group).await.ack();
        let other = tokio::spawn(async move {
            group.commit().await.unwrap_err();
            group.commit().await.unwrap();
            group
        });
        let group = other.await.unwrap();
        let error = group.commit().await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::STALE_GENERATION, "{name}");
        group.commit().await.unwrap();
    }
}

#[quorate_tests::test]
async fn ack_wait_and_commit_take_effect_without_a_poll() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one", "two"]).await;
    let joining = member(&client, "pay").commit(Commit::Manual);
    let mut group = joining.set("group.retry_attempts_max", "1").await.unwrap();
    next(&mut group).await.ack();
    drop(group.commit());
    drop(next(&mut group).await.ack_wait());
    group.close().await;
    assert_eq!(lag_and_parked(&client, "pay").await, (0, 0));
}

#[quorate_tests::test]
async fn ack_wait_fails_after_the_group_has_ended() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one"]).await;
    let mut group = member(&client, "pay").member("till-7").await.unwrap();
    let job = next(&mut group).await;
    drop(group);
    job.ack_wait().await.unwrap_err();
}

#[quorate_tests::test]
async fn stream_with_on_next_acks_only_dropped_records() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one", "two"]).await;
    let mut group = member(&client, "mail")
        .commit(Commit::OnNext)
        .await
        .unwrap();
    let first = StreamExt::next(&mut group).await.unwrap().unwrap();
    let second = StreamExt::next(&mut group).await.unwrap().unwrap();
    assert!(StreamExt::next(&mut group).now_or_never().is_none());
    drop(first);
    second.nack(Some(Duration::ZERO));
    let again = StreamExt::next(&mut group).await.unwrap().unwrap();
    assert_eq!((again.text(), again.attempt()), (Some("two"), 2));
    // No poll follows, as when a program leaves its loop with an error.
    drop(again);
    group.close().await;
    assert_eq!(lag_and_parked(&client, "mail").await, (1, 0));
}

#[quorate_tests::test]
async fn debug_output_has_no_other_record() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["apples", "plums"]).await;
    let mut group = member(&client, "pack").await.unwrap();
    let job = next(&mut group).await;
    next(&mut group).await.nack(None);
    let text = format!("{job:?} {group:?} {:?}", group.notices());
    assert!(text.contains("apples") && !text.contains("plums"), "{text}");
    assert!(text.len() < 1_000, "{text}");
}

/// Like an error of anyhow, whose alternate form has the causes.
struct WithCause;

impl fmt::Display for WithCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if f.alternate() { ": no column" } else { "" };
        write!(f, "storing{cause}")
    }
}

#[quorate_tests::test]
async fn run_keeps_causes_and_survives_an_early_panic() {
    let journal = Journal::open();
    let site = Site::new();
    let (_broker, client) = start(&site, &["fails", "panics"]).await;
    let joining = member(&client, "load").set("group.retry_attempts_max", "1");
    let mut group = joining.await.unwrap();
    let stop = eventually("two parked records", async || {
        (client.admin().count_parked("load", None).await.unwrap() == 2).then_some(())
    });
    let running = group.run(1, stop, |job| {
        assert!(job.text() == Some("fails"), "too early");
        async { Err(WithCause) }
    });
    running.await.unwrap();
    let parked = client.admin().list_parked("load", None).await.unwrap();
    let reasons = [0, 1].map(|at| parked.records[at].reason.clone().unwrap());
    assert_eq!(
        reasons,
        ["storing: no column", "the handler panicked: too early"]
    );
    journal.find(&["WARN", "the handler failed", "jobs/0@0", "no column"]);
}

#[quorate_tests::test]
async fn handler_runs_in_the_span_of_the_caller() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one"]).await;
    let mut group = member(&client, "load").await.unwrap();
    let _spans = tracing::subscriber::set_default(tracing_subscriber::registry());
    let span = tracing::error_span!("service");
    let expected = span.id().unwrap();
    let (sender, mut seen) = tokio::sync::mpsc::channel(1);
    let stop = async { assert_eq!(seen.recv().await, Some(Some(expected))) };
    let running = group.run(1, stop, |_| {
        let sender = sender.clone();
        async move { sender.try_send(Span::current().id()) }
    });
    running.instrument(span).await.unwrap();
}

/// Publishes a record, `count` records that decompress to one byte too few, and another record.
async fn start_with_undecodable(site: &Site, count: u64) -> (Broker, Client) {
    let (broker, mut raw) = broker_and_client(site).await;
    let topic = raw.create_topic("jobs").await;
    let mut producer = raw.producer(topic).await;
    producer.publish(&["before"]).await;
    let mut builder = BatchBuilder::new(0);
    for number in 0..count {
        let value = format!("{number:040}");
        let record = RecordDraft {
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
            timestamp_us: 1,
            id: None,
        };
        builder.push(&record).unwrap();
    }
    let identity = BatchIdentity {
        producer_id: producer.granted.producer,
        epoch: producer.granted.epoch,
        base_sequence: Sequence::new(1),
        topic_hash: topic.hash32(),
    };
    let batch = builder.finish_with(identity, Codec::LZ4, |plain| {
        compress(&plain[..plain.len() - 1])
    });
    producer
        .send_batch(&batch.into_bytes(), AckLevel::QUORUM)
        .await;
    producer.acks().await;
    producer.next += count;
    producer.publish(&["after"]).await;
    let client = connect(site, broker.client_address()).await;
    (broker, client)
}

#[quorate_tests::test]
async fn group_parks_records_that_cannot_be_decoded() {
    // A member keeps at most 4,096 unsent failures.
    for (order, count) in [("partition", 4_097), ("none", 3), ("key", 3)] {
        let journal = Journal::open();
        let site = Site::new();
        let (_broker, client) = start_with_undecodable(&site, count).await;
        let joining = member(&client, "load").set("group.order", order);
        let mut group = joining.await.unwrap();
        for expected in ["before", "after"] {
            let job = next(&mut group).await;
            assert_eq!(job.text(), Some(expected), "{order}");
            job.ack();
        }
        group.commit().await.unwrap();
        assert_eq!(lag_and_parked(&client, "load").await, (0, count), "{order}");
        let parked = client.admin().list_parked("load", None).await.unwrap();
        let reason = parked.records.last().unwrap().reason.as_deref().unwrap();
        assert!(reason.contains("cannot be decoded"), "{reason}");
        journal.find(&["WARN", "parking records", "jobs/0"]);
    }
}

#[quorate_tests::test]
async fn subscription_says_how_to_pass_an_undecodable_batch() {
    let site = Site::new();
    let (_broker, client) = start_with_undecodable(&site, 3).await;
    let mut jobs = client
        .subscribe("jobs")
        .from(Start::Offset(2))
        .await
        .unwrap();
    let error = jobs.next().await.unwrap().unwrap_err();
    assert!(error.to_string().contains("records 2..4"), "{error}");
    assert!(error.help().unwrap().contains("offset 4"), "{error:?}");
    assert_eq!(jobs.next().await.unwrap().unwrap().text(), Some("after"));
}

#[quorate_tests::test]
async fn record_acked_by_the_next_is_not_lost() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["one", "two"]).await;

    for order in ["partition", "none", "key"] {
        let joining = member(&client, order).commit(Commit::OnNext);
        let mut group = joining.set("group.order", order).await.unwrap();
        let first = next(&mut group).await;
        let _second = next(&mut group).await;

        assert!(first.is_owned(), "{order}");
        assert!(first.try_ack(), "{order}");
    }
}
