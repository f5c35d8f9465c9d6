//! Subscriptions, pages of history, and records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_core::Stream;
use quorate::{
    Cursor, End, Gap, GapReason, Headers, HybridTime, MessageId, Offset, OnTruncated, Page,
    PartitionId, Read, ReadStream, Record, Result, Start, Subscribe, Subscription, Term, WhenSlow,
};

use crate::{build, has_type, is_comparable, is_copied, is_text, is_value, wait};

#[test]
fn subscribe_has_its_released_methods() {
    has_type::<fn(Subscribe, &str, &str) -> Subscribe>(Subscribe::set);
    has_type::<fn(Subscribe, Start) -> Subscribe>(Subscribe::from);
    has_type::<fn(Subscribe, BTreeMap<PartitionId, Offset>) -> Subscribe>(Subscribe::resume);
    has_type::<fn(Subscribe, End) -> Subscribe>(Subscribe::until);
    has_type::<fn(Subscribe, usize) -> Subscribe>(Subscribe::prefetch_bytes);
    has_type::<fn(Subscribe, OnTruncated) -> Subscribe>(Subscribe::on_truncated);
    has_type::<fn(Subscribe, WhenSlow) -> Subscribe>(Subscribe::when_slow);
    has_type::<fn(Subscribe, u32) -> Subscribe>(Subscribe::audience);
    has_type::<fn(Subscribe, Duration) -> Subscribe>(Subscribe::ordered_within);
    let _calls = subscribe;
}

async fn subscribe(subscribe: Subscribe) -> Result<Subscription> {
    build(subscribe.partitions([0, 1]).partitions(0..2)).await
}

#[test]
fn subscription_has_its_released_methods() {
    has_type::<fn(&Subscription) -> &str>(Subscription::topic);
    has_type::<fn(&Subscription) -> BTreeMap<PartitionId, Offset>>(Subscription::position);
    has_type::<fn(&Subscription) -> u64>(Subscription::lag);
    has_type::<fn(&Subscription, u32)>(Subscription::audience);
    has_type::<fn(&mut Subscription)>(Subscription::close);
    let _calls = (read_subscription, caught_up);
}

async fn read_subscription(mut subscription: Subscription) -> Result<()> {
    has_type::<&dyn std::fmt::Debug>(&subscription);
    has_type::<Option<Record>>(subscription.next().await.transpose()?);
    has_type::<Vec<Record>>(wait(subscription.next_batch(100)).await?);
    has_type::<()>(wait(subscription.seek(Start::Earliest)).await?);
    has_type::<Box<dyn Stream<Item = Result<Record>> + Send + Unpin>>(Box::new(subscription));
    Ok(())
}

/// The future outlives the subscription that gave it.
fn caught_up(subscription: Subscription) -> impl Future<Output = ()> + Send + 'static {
    subscription.caught_up()
}

#[test]
fn read_has_its_released_methods() {
    has_type::<fn(Read, &str, &str) -> Read>(Read::set);
    has_type::<fn(Read, u32) -> Read>(Read::partition);
    has_type::<fn(Read, Start) -> Read>(Read::from);
    has_type::<fn(Read, End) -> Read>(Read::until);
    has_type::<fn(Read, u64) -> Read>(Read::last);
    has_type::<fn(Read, Cursor) -> Read>(Read::after);
    has_type::<fn(Read, u32) -> Read>(Read::limit);
    has_type::<fn(Read) -> ReadStream>(Read::stream);
    let _calls = (read_page, read_records);
}

async fn read_page(read: Read) -> Result<Page> {
    let late = SystemTime::UNIX_EPOCH..;
    build(read.offsets(1..).offsets(..=9).times(late).times(..)).await
}

async fn read_records(mut records: ReadStream) {
    has_type::<&dyn std::fmt::Debug>(&records);
    has_type::<Option<Result<Record>>>(records.next().await);
}

#[test]
fn bounds_have_their_released_values() {
    is_copied::<Start>();
    is_copied::<End>();
    is_copied::<OnTruncated>();
    is_copied::<WhenSlow>();
    let (time, wait) = (SystemTime::UNIX_EPOCH, Duration::ZERO);
    has_type::<[Start; 6]>([
        Start::Earliest,
        Start::Latest,
        Start::Offset(0),
        Start::Time(time),
        Start::Ago(wait),
        Start::Last(0),
    ]);
    has_type::<[End; 5]>([
        End::Tail,
        End::Offset(0),
        End::Time(time),
        End::Ago(wait),
        End::Never,
    ]);
    has_type::<std::result::Result<Start, String>>("latest".parse());
    has_type::<std::result::Result<End, String>>("tail".parse());
    has_type::<[OnTruncated; 4]>([
        OnTruncated::Error,
        OnTruncated::Earliest,
        OnTruncated::Latest,
        OnTruncated::default(),
    ]);
    has_type::<[WhenSlow; 4]>([
        WhenSlow::Pause,
        WhenSlow::SkipToLatest,
        WhenSlow::Disconnect,
        WhenSlow::default(),
    ]);
}

#[test]
fn records_have_their_released_fields() {
    is_value::<Record>();
    is_value::<Page>();
    is_comparable::<Headers>();
    is_comparable::<Cursor>();
    is_text::<Cursor>();
    has_type::<fn(&Record) -> &[u8]>(Record::value_bytes);
    has_type::<fn(&Record) -> Option<&str>>(Record::text);
    has_type::<for<'a> fn(&'a Headers, &str) -> Option<&'a [u8]>>(Headers::get);
    has_type::<fn(&Headers) -> usize>(Headers::len);
    has_type::<fn(&Headers) -> bool>(Headers::is_empty);
    let headers = Headers::default();
    has_type::<Vec<(&str, Option<&Bytes>)>>(headers.iter().collect());
    let _fields = (read_record, read_page_fields, read_gap);
}

fn read_record(record: Record) {
    has_type::<Arc<str>>(record.topic);
    has_type::<PartitionId>(record.partition);
    has_type::<Offset>(record.offset);
    has_type::<Term>(record.term);
    has_type::<SystemTime>(record.timestamp);
    has_type::<HybridTime>(record.hlc);
    has_type::<SystemTime>(record.producer_timestamp);
    has_type::<Option<MessageId>>(record.id);
    has_type::<Option<Bytes>>(record.key);
    has_type::<Option<Bytes>>(record.value);
    has_type::<Headers>(record.headers);
    has_type::<Arc<str>>(record.broker);
}

fn read_page_fields(page: Page) {
    has_type::<Vec<Record>>(page.records);
    has_type::<Option<Cursor>>(page.next);
    has_type::<Offset>(page.tail);
}

fn read_gap(gap: Gap) {
    is_comparable::<Gap>();
    is_copied::<GapReason>();
    has_type::<&dyn std::fmt::Display>(&gap);
    has_type::<Arc<str>>(gap.topic);
    has_type::<PartitionId>(gap.partition);
    has_type::<[Offset; 2]>([gap.from, gap.to]);
    match gap.reason {
        GapReason::Retention | GapReason::Slow | GapReason::DataLoss | GapReason::Unexplained => {}
        _ => {}
    }
}
