//! One row for each promise about a dropped future. A row is tried with each cancellation point,
//! until its future is ready before that point.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{StreamExt, stream};
use quorate::{
    Client, Commit, Event, Group, JoinGroup, Message, MessageRef, PartitionChange, Permit,
    Producer, Record, Start,
};
use quorate_test::Cluster;
use quorate_tests::eventually;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::observe::{
    WAIT_MAX, connect, is_logged, label, report, start_broker, stored, unacknowledged,
};
use crate::schedule::{NEVER, cancel_at};

/// Ends a row whose future is woken more often the longer it waits.
const POINTS_MAX: u64 = 32;
const BUFFER_BYTES: usize = 1 << 16;
/// The buffer has space for `SLOTS` messages of this size.
const SLOT_BYTES: usize = 15_000;
const SLOTS: usize = 4;
/// How long a buffer stays full. No check depends on it.
const FULL_TIME: Duration = Duration::from_millis(30);
const LABELS: [&str; 3] = ["a", "b", "c"];

type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;
type Check = fn(Rc<Trial>) -> LocalBoxFuture<'static, Checked>;

pub(crate) struct Row {
    pub(crate) call: &'static str,
    check: Check,
}

const fn row(call: &'static str, check: Check) -> Row {
    Row { call, check }
}

pub(crate) const ROWS: &[Row] = &[
    row("Producer::send", |t| Box::pin(send(t))),
    row("Producer::send_ref", |t| Box::pin(send_ref(t))),
    row("Producer::reserve", |t| Box::pin(reserve(t))),
    row("Producer::send_all", |t| Box::pin(send_all(t))),
    row("Producer::send_atomic", |t| Box::pin(send_atomic(t))),
    row("Producer::publish_atomic", |t| Box::pin(publish_atomic(t))),
    row("Producer::flush", |t| Box::pin(flush(t))),
    row("Producer::close", |t| Box::pin(close_producer(t))),
    row("Producer::close_within", |t| Box::pin(close_producer(t))),
    row("Delivery::or_message", |t| Box::pin(or_message(t))),
    row("Subscription::next", |t| Box::pin(subscribe(t))),
    row("Subscription::next_batch", |t| Box::pin(subscribe(t))),
    row("Subscription::visit_batch", |t| Box::pin(subscribe(t))),
    row("Subscription::caught_up", |t| Box::pin(subscribe(t))),
    row("TopicsSubscription::next", |t| Box::pin(topics(t))),
    row("TopicsSubscription::next_batch", |t| Box::pin(topics(t))),
    row("TopicsSubscription::visit_batch", |t| Box::pin(topics(t))),
    row("TopicsSubscription::caught_up", |t| Box::pin(topics(t))),
    row("ReadStream::next", |t| Box::pin(read(t))),
    row("Events::next", |t| Box::pin(events(t))),
    row("Group::next", |t| Box::pin(take(t, "partition"))),
    row("Group::next", |t| Box::pin(take(t, "none"))),
    row("Group::next_batch", |t| Box::pin(take(t, "none"))),
    row("Group::next_independent", |t| {
        Box::pin(take(t, "partition"))
    }),
    row("Group::commit", |t| Box::pin(commit(t))),
    row("Group::close", |t| Box::pin(close_group(t))),
    row("Group::leave", |t| Box::pin(close_group(t))),
    row("GroupRecord::ack_wait", |t| Box::pin(ack_wait(t))),
    row("PartitionNotices::next", |t| Box::pin(notices(t))),
    row("Client::close", |t| Box::pin(close_client(t))),
];

#[quorate_tests::test]
async fn cancelled_calls_keep_their_promises() {
    let cluster = Rc::new(start_broker().await);
    let rows = ROWS.iter().enumerate();
    let rows = rows.map(|(number, row)| try_each_point(&cluster, number, row));
    report(&LocalSet::new().run_until(join_all(rows)).await.concat());
}

async fn try_each_point(cluster: &Rc<Cluster>, number: usize, row: &Row) -> Vec<String> {
    let client = connect(cluster).await;
    let mut findings = Vec::new();
    for point in (0..POINTS_MAX).chain([NEVER]) {
        let trial = Rc::new(Trial {
            cluster: Rc::clone(cluster),
            client: client.clone(),
            call: row.call,
            name: format!("row-{number}-{point}-trial"),
            point,
            has_cancelled: Cell::new(false),
        });
        let partitions = if trial.calls("flush") { 2 } else { 1 };
        let topic = client.admin().create_topic(&trial.name);
        topic.partitions(partitions).await.unwrap();
        // In a task of its own, no other row wakes the future, and a panic is one finding.
        let ended = spawn_local(timeout(WAIT_MAX, (row.check)(Rc::clone(&trial)))).await;
        let has_hung = matches!(ended, Ok(Err(_)));
        let finding = match ended {
            Ok(Ok(checked)) => checked.err().map(|error| error.to_string()),
            Ok(Err(_)) => Some("what it promises never happens".to_owned()),
            Err(panic) => Some(panic.to_string()),
        };
        findings.extend(finding.map(|what| format!("{} at point {point}: {what}", row.call)));
        if has_hung || !trial.has_cancelled.get() {
            break;
        }
    }
    findings
}

/// One row with one cancellation point.
struct Trial {
    cluster: Rc<Cluster>,
    client: Client,
    call: &'static str,
    /// Of the topic and of the group.
    name: String,
    point: u64,
    has_cancelled: Cell<bool>,
}

impl Trial {
    fn calls(&self, method: &str) -> bool {
        self.call.ends_with(method)
    }

    async fn cancel<F: Future>(&self, future: F) -> Option<F::Output> {
        let output = cancel_at(self.point, future).await;
        if output.is_none() {
            self.has_cancelled.set(true);
        }
        output
    }

    /// Calls again if the first call is cancelled.
    async fn repeat<T>(&self, call: &mut impl AsyncFnMut() -> T) -> T {
        let first = self.cancel(Box::pin(call())).await;
        match first {
            Some(output) => output,
            None => call().await,
        }
    }

    /// A producer whose buffer is full for a moment.
    async fn full_producer(&self) -> Checked<Producer> {
        let producer = self.client.producer(&self.name).delivery_timeout(WAIT_MAX);
        let producer = producer.in_flight_bytes_max(BUFFER_BYTES).await?;
        let permits = reserve_all(&producer).await?;
        spawn_local(async move {
            sleep(FULL_TIME).await;
            drop(permits);
        });
        Ok(producer)
    }

    /// The topic has exactly the first `count` labels, and the whole buffer is free.
    async fn expect_sent(&self, producer: &Producer, count: usize) -> Checked {
        producer.flush().await?;
        drop(reserve_all(producer).await?);
        expect_labels(&stored(&self.client, &self.name).await, count)
    }

    async fn await_stored(&self, count: usize) -> Checked {
        let labels = eventually("the messages are stored", async || {
            let labels = stored(&self.client, &self.name).await;
            (labels.len() >= count).then_some(labels)
        });
        expect_labels(&labels.await, count)
    }

    async fn await_acks(&self) -> Checked {
        eventually("the acknowledgements are stored", async || {
            let left = unacknowledged(&self.client, &self.name).await.ok()?;
            (left == 0).then_some(Ok(()))
        })
        .await
    }

    async fn expect_acks(&self) -> Checked {
        // The new topic of another row may have no leader yet. The first complete answer counts.
        let left = eventually(
            "a leader for each partition",
            async || match unacknowledged(&self.client, &self.name).await {
                Err(error) if error.code() == quorate::ErrorCode::LEADER_UNKNOWN => None,
                answer => Some(answer),
            },
        );

        match left.await? {
            0 => Ok(()),
            left => Err(format!("{left} acknowledgements are not stored").into()),
        }
    }

    async fn publish(self: Rc<Self>) -> Checked {
        for value in LABELS {
            self.client.publish(&self.name, value).await?;
        }
        Ok(())
    }

    /// Each record comes once and in order, while another task publishes them.
    async fn receive(
        self: &Rc<Self>,
        mut next: impl AsyncFnMut() -> Checked<Vec<Record>>,
    ) -> Checked {
        let publishing = spawn_local(Rc::clone(self).publish());
        let mut labels = Vec::new();
        while labels.len() < LABELS.len() {
            let records = self.repeat(&mut next).await?;
            if records.is_empty() {
                break;
            }
            labels.extend(records.iter().map(label));
        }
        publishing.await??;
        expect_labels(&labels, LABELS.len())
    }

    /// A member that parks a record after one failed attempt, so that the failure stays visible.
    fn join(&self, client: &Client) -> JoinGroup {
        let join = client.group(&self.name).topics([self.name.as_str()]);
        join.session_timeout(WAIT_MAX)
            .set("group.retry_attempts_max", "1")
    }

    /// A member that has acknowledged all records, and whose timer does not commit them.
    async fn acknowledge(self: &Rc<Self>, client: &Client, commit: Commit) -> Checked<Group> {
        Rc::clone(self).publish().await?;
        let join = self.join(client).commit(commit);
        let mut group = join.commit_interval(2 * WAIT_MAX).await?;
        for _ in LABELS {
            group.next().await.ok_or("the group has ended")??.ack();
        }
        Ok(group)
    }
}

fn expect_labels(found: &[String], count: usize) -> Checked {
    let expected: Vec<_> = LABELS.into_iter().take(count).collect();
    if found == expected.as_slice() {
        Ok(())
    } else {
        Err(format!("found {found:?} instead of {expected:?}").into())
    }
}

fn padded(value: &str) -> String {
    format!("{value:SLOT_BYTES$}")
}

async fn reserve_all(producer: &Producer) -> Checked<Vec<Permit>> {
    let mut permits = Vec::new();
    for _ in 0..SLOTS {
        permits.push(producer.reserve(SLOT_BYTES).await?);
    }
    Ok(permits)
}

async fn send(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let sent = trial.cancel(producer.send(padded("a"))).await.transpose()?;
    trial
        .expect_sent(&producer, usize::from(sent.is_some()))
        .await
}

async fn send_ref(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let value = padded("a");
    let message = MessageRef {
        value: Some(value.as_bytes()),
        ..MessageRef::default()
    };
    let sent = trial.cancel(producer.send_ref(&message, None)).await;
    let count = usize::from(sent.transpose()?.is_some());
    trial.expect_sent(&producer, count).await
}

async fn reserve(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let permit = trial.cancel(producer.reserve(SLOT_BYTES)).await;
    drop(permit.transpose()?);
    trial.expect_sent(&producer, 0).await
}

async fn send_all(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let mut taken = 0;
    let messages = stream::iter(LABELS.map(padded)).inspect(|_| taken += 1);
    trial
        .cancel(producer.send_all(messages))
        .await
        .transpose()?;
    trial.expect_sent(&producer, taken).await
}

async fn send_atomic(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let messages = LABELS.map(|value| Message::new(padded(value)));
    let sent = trial.cancel(producer.send_atomic(messages)).await;
    let count = sent.transpose()?.map_or(0, |_| LABELS.len());
    trial.expect_sent(&producer, count).await
}

async fn publish_atomic(trial: Rc<Trial>) -> Checked {
    let producer = trial.full_producer().await?;
    let messages = LABELS.map(|value| Message::new(padded(value)));
    let published = trial.cancel(producer.publish_atomic(messages)).await;
    let has_receipts = published.transpose()?.is_some();
    producer.flush().await?;
    let is_sent = has_receipts || !stored(&trial.client, &trial.name).await.is_empty();
    let count = if is_sent { LABELS.len() } else { 0 };
    trial.expect_sent(&producer, count).await
}

/// One partition has a failure while the flush waits for the other.
async fn flush(trial: Rc<Trial>) -> Checked {
    let producer = trial.client.producer(&trial.name).await?;
    let refused = Message::new("refused").partition(0).expect_end(7);
    producer.send(refused).await?.detach();
    eventually("the refusal", async || {
        (producer.in_flight() == 0).then_some(())
    })
    .await;
    producer
        .send(Message::new("a").partition(1))
        .await?
        .detach();
    let first = trial.cancel(producer.flush()).await;
    trial.await_stored(1).await?;
    let flushed = match first {
        Some(flushed) => flushed,
        None => producer.flush().await,
    };
    flushed.err().ok_or("no flush reports the failed message")?;
    Ok(())
}

async fn close_producer(trial: Rc<Trial>) -> Checked {
    let producer = trial.client.producer(&trial.name).await?;
    producer.send("a").await?.detach();
    let closed = if trial.calls("close") {
        trial.cancel(producer.close()).await
    } else {
        trial.cancel(producer.close_within(WAIT_MAX)).await
    };
    closed.transpose()?;
    trial.await_stored(1).await
}

async fn or_message(trial: Rc<Trial>) -> Checked {
    let producer = trial.client.producer(&trial.name).await?;
    let delivery = producer.send("a").await?.or_message(Message::new("a"));
    drop(producer);
    trial.cancel(delivery).await.transpose()?;
    trial.await_stored(1).await
}

/// The two kinds of subscription have the same methods, and no common trait.
macro_rules! check_subscription {
    ($trial:ident, $subscription:ident) => {
        if $trial.calls("caught_up") {
            let (first, second) = ($subscription.caught_up(), $subscription.caught_up());
            let reading = spawn_local(async move { while $subscription.next().await.is_some() {} });
            $trial.cancel(first).await;
            second.await;
            reading.abort();
            Ok(())
        } else if $trial.calls("next_batch") {
            $trial
                .receive(async || Ok($subscription.next_batch(2).await?))
                .await
        } else if $trial.calls("visit_batch") {
            let visit = async || {
                let mut records = Vec::new();
                let keep = |record: quorate::RecordRef<'_>| records.push(record.to_record());
                $subscription.visit_batch(2, keep).await?;
                Ok(records)
            };
            $trial.receive(visit).await
        } else {
            $trial
                .receive(async || Ok(Vec::from_iter($subscription.next().await.transpose()?)))
                .await
        }
    };
}

async fn subscribe(trial: Rc<Trial>) -> Checked {
    if trial.calls("caught_up") {
        Rc::clone(&trial).publish().await?;
    }
    let builder = trial.client.subscribe(&trial.name);
    let mut subscription = builder.from(Start::Earliest).await?;
    check_subscription!(trial, subscription)
}

async fn topics(trial: Rc<Trial>) -> Checked {
    if trial.calls("caught_up") {
        Rc::clone(&trial).publish().await?;
    }
    let builder = trial.client.subscribe_topics([trial.name.as_str()]);
    let mut subscription = builder.from(Start::Earliest).await?;
    check_subscription!(trial, subscription)
}

async fn read(trial: Rc<Trial>) -> Checked {
    Rc::clone(&trial).publish().await?;
    let builder = trial.client.read(&trial.name).from(Start::Earliest);
    let mut pages = builder.limit(2).stream();
    let mut next = async || pages.next().await;
    let mut labels = Vec::new();
    while let Some(record) = trial.repeat(&mut next).await {
        labels.push(label(&record?));
    }
    expect_labels(&labels, LABELS.len())
}

async fn events(trial: Rc<Trial>) -> Checked {
    let client = connect(&trial.cluster).await;
    let mut events = client.events();
    let closing = spawn_local(async move { client.close(WAIT_MAX).await });
    let mut next = async || events.next().await;
    while let Some(event) = trial.repeat(&mut next).await {
        if matches!(event, Event::Closed) {
            closing.await??;
            return Ok(());
        }
    }
    Err("the last event is lost".into())
}

async fn take(trial: Rc<Trial>, order: &'static str) -> Checked {
    let mut group = trial.join(&trial.client).set("group.order", order).await?;
    let receiving = trial.receive(async || {
        let taken = if trial.calls("next_batch") {
            group.next_batch(2).await?
        } else if trial.calls("next_independent") {
            Vec::from_iter(group.next_independent().await.transpose()?)
        } else {
            Vec::from_iter(group.next().await.transpose()?)
        };
        let mut records = Vec::new();
        for record in taken {
            records.push(Record::clone(&record));
            record.ack();
        }
        Ok(records)
    });
    receiving.await?;
    group.commit().await?;
    trial.expect_acks().await
}

async fn commit(trial: Rc<Trial>) -> Checked {
    let group = trial.acknowledge(&trial.client, Commit::Manual).await?;
    match trial.cancel(group.commit()).await.transpose()? {
        Some(()) => trial.expect_acks().await,
        None => trial.await_acks().await,
    }
}

async fn close_group(trial: Rc<Trial>) -> Checked {
    let group = trial.acknowledge(&trial.client, Commit::OnAck).await?;
    if trial.calls("close") {
        trial.cancel(group.close()).await;
    } else {
        trial.cancel(group.leave()).await;
    }
    trial.await_acks().await
}

async fn ack_wait(trial: Rc<Trial>) -> Checked {
    trial.client.publish(&trial.name, "a").await?;
    let mut group = trial.join(&trial.client).set("group.order", "none").await?;
    let job = group.next().await.ok_or("the group has ended")??;
    if trial.cancel(job.ack_wait()).await.transpose()?.is_none() {
        group.commit().await?;
    }
    trial.expect_acks().await
}

async fn notices(trial: Rc<Trial>) -> Checked {
    let group = trial.join(&trial.client).await?;
    let mut notices = group.notices();
    let notice = trial.repeat(&mut async || notices.next().await).await;
    match notice.map(|notice| notice.change) {
        Some(PartitionChange::Assigned) => Ok(()),
        other => Err(format!("the first notice is {other:?}").into()),
    }
}

/// The member is dropped, as by a combinator. At point 0, the client is only dropped too.
async fn close_client(trial: Rc<Trial>) -> Checked {
    let client = connect(&trial.cluster).await;
    drop(trial.acknowledge(&client, Commit::OnAck).await?);
    let closed = trial.cancel(client.close(WAIT_MAX)).await.transpose()?;
    drop(client);
    if closed.is_some() && !is_logged(&trial.name) {
        return trial.expect_acks().await;
    }
    let logged = eventually("a warning", async || is_logged(&trial.name).then_some(()));
    tokio::select! {
        checked = trial.await_acks() => checked,
        () = logged => Ok(()),
    }
}
