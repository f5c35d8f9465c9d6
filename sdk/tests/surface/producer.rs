//! Messages, producers, deliveries and receipts.

use std::num::NonZeroU64;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_core::Stream;
use quorate::{
    AckLevel, BatchReceipt, BatchReport, CloseReport, Compression, Delivery, Error, Message,
    MessageId, MessageRef, Offset, PartitionId, Partitioner, Permit, Producer, ProducerBuilder,
    Publish, Receipt, ReportSink, Result, Term, TrySendError,
};

use crate::{build, has_type, is_comparable, is_copied, is_shared, is_text, is_value, wait};

#[test]
fn message_has_its_released_methods() {
    is_value::<Message>();
    has_type::<fn() -> Message>(Message::empty);
    has_type::<fn(Message, MessageId) -> Message>(Message::id);
    has_type::<fn(Message, u32) -> Message>(Message::partition);
    has_type::<fn(Message, u64) -> Message>(Message::timestamp_us);
    has_type::<fn(&Message) -> &[u8]>(Message::value_bytes);
    let message = Message::new("3 apples")
        .key("customer-1")
        .key(vec![1])
        .header("origin", "till-7")
        .header(String::from("origin"), Bytes::new());
    has_type::<Message>(message);
    has_type::<[Message; 6]>([
        Message::default(),
        Message::from(Bytes::new()),
        Message::from(Vec::new()),
        Message::from(String::new()),
        Message::from(""),
        Message::from(b"".as_slice()),
    ]);
}

#[test]
fn borrowed_message_is_built_from_its_fields() {
    has_type::<MessageRef<'_>>(MessageRef {
        value: Some(b"3 apples"),
        key: None,
        headers: &[("origin", Some(b"till-7")), ("empty", None)],
        id: Some(MessageId::hash("o-1")),
        partition: Some(1),
        timestamp_us: Some(1),
    });
    let copied: MessageRef<'_> = MessageRef::default();
    has_type::<[MessageRef<'_>; 2]>([copied, copied]);
}

#[test]
fn producer_builder_has_its_released_methods() {
    type Builder = ProducerBuilder;
    has_type::<fn(Builder, &str, &str) -> Builder>(Builder::set);
    has_type::<fn(Builder, Arc<dyn ReportSink>) -> Builder>(Builder::reports_to);
    has_type::<fn(Builder, AckLevel) -> Builder>(Builder::ack);
    has_type::<fn(Builder, Duration) -> Builder>(Builder::linger);
    has_type::<fn(Builder, usize) -> Builder>(Builder::batch_bytes_max);
    has_type::<fn(Builder, usize) -> Builder>(Builder::in_flight_bytes_max);
    has_type::<fn(Builder, Compression) -> Builder>(Builder::compression);
    has_type::<fn(Builder, Partitioner) -> Builder>(Builder::partitioner);
    has_type::<fn(Builder, Duration) -> Builder>(Builder::delivery_timeout);
    let _calls = open_producer;
}

async fn open_producer(builder: ProducerBuilder) -> Result<Producer> {
    build(builder.name("till-7").name(String::from("till-7"))).await
}

#[test]
fn producer_has_its_released_methods() {
    is_value::<Producer>();
    is_shared::<Permit>();
    is_shared::<TrySendError>();
    has_type::<fn(&Producer) -> &str>(Producer::topic);
    has_type::<fn(&Producer) -> bool>(Producer::is_closed);
    has_type::<fn(&Producer) -> u64>(Producer::in_flight);
    has_type::<fn(&Producer, &MessageRef<'_>, Option<NonZeroU64>) -> Result<()>>(
        Producer::try_send_ref,
    );
    let _calls = (send, send_many, read_try_send_error);
}

async fn send(producer: &Producer, message: &MessageRef<'_>) -> Result<()> {
    has_type::<Delivery>(wait(producer.send("")).await?);
    has_type::<Delivery>(wait(producer.send(Message::empty())).await?);
    has_type::<Result<Delivery, TrySendError>>(producer.try_send(Message::empty()));
    has_type::<()>(wait(producer.send_ref(message, NonZeroU64::new(1))).await?);
    let permit: Permit = wait(producer.reserve(100)).await?;
    has_type::<Delivery>(permit.send(""));
    has_type::<()>(wait(producer.flush()).await?);
    has_type::<CloseReport>(wait(producer.close_within(Duration::ZERO)).await?);
    has_type::<CloseReport>(wait(producer.close()).await?);
    Ok(())
}

async fn send_many(
    producer: &Producer,
    messages: Pin<Box<dyn Stream<Item = &'static str> + Send>>,
) -> Result<BatchReceipt> {
    wait(producer.send_all(messages)).await
}

fn read_try_send_error(refused: TrySendError) -> Box<dyn std::error::Error + Send + Sync> {
    match &refused {
        TrySendError::Full(message) | TrySendError::Closed(message) => {
            has_type::<&Message>(message);
        }
        TrySendError::Invalid(message, error) => has_type::<(&Message, &Error)>((message, error)),
        _ => {}
    }
    Box::new(refused)
}

#[test]
fn publish_has_its_released_methods() {
    has_type::<fn(Publish, AckLevel) -> Publish>(Publish::ack);
    has_type::<fn(Publish, Duration) -> Publish>(Publish::timeout);
    has_type::<fn(Publish, MessageId) -> Publish>(Publish::id);
    has_type::<fn(Publish, u32) -> Publish>(Publish::partition);
    let _calls = publish;
}

async fn publish(publish: Publish) -> Result<Receipt> {
    build(publish.key("").header("origin", "till-7")).await
}

#[test]
fn delivery_is_a_future_of_a_receipt() {
    is_shared::<Delivery>();
    has_type::<fn(Delivery)>(Delivery::detach);
    has_type::<fn(&Delivery) -> Option<Result<Receipt>>>(Delivery::try_receipt);
    let _calls = |delivery: Delivery| -> Box<dyn Future<Output = Result<Receipt>> + Send + Unpin> {
        Box::new(delivery)
    };
}

#[test]
fn receipts_have_their_released_fields() {
    is_comparable::<Receipt>();
    is_value::<BatchReceipt>();
    let BatchReceipt {
        messages,
        duplicates,
        first,
        last,
        ..
    } = BatchReceipt::default();
    has_type::<[u64; 2]>([messages, duplicates]);
    has_type::<[Option<Receipt>; 2]>([first, last]);
    let _fields = read_receipt;
}

fn read_receipt(receipt: Receipt) {
    has_type::<Arc<str>>(receipt.topic);
    has_type::<PartitionId>(receipt.partition);
    has_type::<Option<Offset>>(receipt.offset);
    has_type::<Option<Term>>(receipt.term);
    has_type::<Option<SystemTime>>(receipt.timestamp);
    has_type::<AckLevel>(receipt.level);
    has_type::<bool>(receipt.duplicate);
}

/// A sink as an application writes it.
#[derive(Debug)]
struct Sink;

impl ReportSink for Sink {
    fn batch_ended(&self, report: BatchReport) {
        drop(report);
    }
}

#[test]
fn batch_report_has_its_released_methods() {
    is_shared::<BatchReport>();
    has_type::<Arc<dyn ReportSink>>(Arc::new(Sink));
    has_type::<fn(&BatchReport) -> &str>(BatchReport::topic);
    has_type::<fn(&BatchReport) -> PartitionId>(BatchReport::partition);
    has_type::<fn(&BatchReport) -> usize>(BatchReport::len);
    has_type::<fn(&BatchReport) -> bool>(BatchReport::is_empty);
    has_type::<fn(&BatchReport, usize) -> Option<NonZeroU64>>(BatchReport::tag);
    has_type::<fn(&BatchReport) -> bool>(BatchReport::is_acked);
    has_type::<fn(&BatchReport, usize) -> Result<Receipt>>(BatchReport::receipt);
}

#[test]
fn producer_options_have_their_released_values() {
    is_copied::<AckLevel>();
    is_text::<AckLevel>();
    is_copied::<Compression>();
    is_copied::<Partitioner>();
    has_type::<fn(AckLevel) -> &'static str>(AckLevel::as_str);
    let levels = [
        AckLevel::None,
        AckLevel::Leader,
        AckLevel::QuorumMemory,
        AckLevel::Quorum,
    ];
    assert!(levels.is_sorted());
    has_type::<[Compression; 3]>([Compression::None, Compression::Lz4, Compression::default()]);
    has_type::<[Partitioner; 3]>([
        Partitioner::Hash,
        Partitioner::Sticky,
        Partitioner::default(),
    ]);
}
