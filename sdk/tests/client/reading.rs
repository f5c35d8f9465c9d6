//! Pages of history: ranges, limits and cursors.

use std::time::Duration;

use quorate::{Client, Cursor, End, ErrorKind, Event, Message, Page, Start};
use quorate_tests::now;

use crate::setup::{BrokerFiles, broker_and_client, publish};

fn numbers(page: &Page) -> Vec<u32> {
    let texts = page.records.iter().map(|record| record.text().unwrap());
    texts.map(|text| text.parse().unwrap()).collect()
}

#[quorate_tests::test]
async fn consecutive_pages_have_every_record_once() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..100).await;
    let mut page = client.read("orders").limit(30).await.unwrap();
    let mut all = numbers(&page);
    let mut sizes = vec![page.records.len()];
    while let Some(next) = page.next {
        let next = next.to_string().parse().unwrap();
        page = client.read("orders").after(next).limit(30).await.unwrap();
        all.extend(numbers(&page));
        sizes.push(page.records.len());
    }
    assert_eq!(all, (0..100).collect::<Vec<_>>());
    assert_eq!(sizes, [30, 30, 30, 10]);
    assert_eq!(page.tail.get(), 100);
}

#[quorate_tests::test]
async fn page_has_exactly_the_requested_range() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..50).await;
    let middle = now();
    publish(&client, "orders", 50..100).await;
    let read = || client.read("orders").limit(1000);
    let cases = [
        (read().offsets(20..30), 20..30),
        (read().offsets(95..), 95..100),
        (read().offsets(..=4), 0..5),
        (read().last(3), 97..100),
        (read().times(middle..), 50..100),
        (read().times(..middle), 0..50),
        (read().from(Start::Offset(98)).until(End::Tail), 98..100),
        (read().offsets(100..), 100..100),
    ];
    for (at, (read, expected)) in cases.into_iter().enumerate() {
        let page = read.await.unwrap();
        assert_eq!(numbers(&page), expected.collect::<Vec<_>>(), "case {at}");
        assert_eq!(page.next, None, "case {at}");
    }
}

#[quorate_tests::test]
async fn stream_of_pages_has_every_record_once() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..100).await;
    let mut stream = client.read("orders").limit(7).stream();
    let mut count = 0;
    while let Some(record) = stream.next().await {
        assert_eq!(record.unwrap().offset.get(), count);
        count += 1;
    }
    assert_eq!(count, 100);
}

#[quorate_tests::test]
async fn stream_of_pages_continues_after_a_dropped_call() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..10).await;
    let mut stream = client.read("orders").limit(5).stream();
    for expected in 0..10 {
        // The page cannot arrive within no time.
        let dropped = tokio::time::timeout(Duration::ZERO, stream.next()).await;
        let record = match dropped {
            Ok(record) => record,
            Err(_) => stream.next().await,
        };
        assert_eq!(record.unwrap().unwrap().offset.get(), expected);
    }
    assert!(stream.next().await.is_none());
}

#[quorate_tests::test]
async fn missing_topic_and_offset_are_errors() {
    let files = BrokerFiles::new().with_setting("limits.auto_create_partitions", "0");
    let (_broker, client) = broker_and_client(files).await;
    let error = client.read("nothing").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnknownTopic);
    assert!(error.to_string().contains("nothing"), "{error}");
    let error = client.publish("nothing", "x").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnknownTopic);
    client.admin().create_topic("orders").await.unwrap();
    let error = client.read("orders").offsets(5..).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OffsetOutOfRange);
    assert!(error.offsets().is_some());
}

#[quorate_tests::test]
async fn cursor_of_a_deleted_topic_is_refused_by_the_next() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..20).await;
    let page = client.read("orders").limit(5).await;
    let old = page.unwrap().next.unwrap().to_string();
    let admin = client.admin();
    admin.delete_topic("orders").await.unwrap();
    publish(&client, "orders", 0..20).await;
    let read = client.read("orders").set("read.cursor", &old);
    let error = read.clone().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TopicMismatch);
    assert!(error.to_string().contains("deleted and created again"));
    assert!(error.to_string().contains("`earliest`"), "{error}");
    let anew = read.from(Start::Earliest).limit(5).await;
    let next: Cursor = anew.unwrap().next.unwrap();
    let page = client.read("orders").after(next).await;
    assert_eq!(numbers(&page.unwrap()), (5..20).collect::<Vec<_>>());
    // A cursor in the first version of the format has no topic id, and still works.
    let stored = client.read("orders").set("read.cursor", "c1-0-18");
    let page = stored.await.unwrap();
    assert_eq!(numbers(&page), [18, 19]);
}

#[quorate_tests::test]
async fn pages_are_not_limited_by_the_rate_of_streams() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..1).await;
    let mut events = client.events();
    // At the rate of streams, the broker would close the connection after 2,400 pages.
    let readers = (0..10).map(|_| async {
        for _ in 0..250 {
            assert_eq!(numbers(&client.read("orders").await.unwrap()), [0]);
        }
    });
    futures_util::future::join_all(readers).await;
    drop(client);
    while let Some(event) = events.next().await {
        assert!(!matches!(event, Event::Disconnected { .. }), "{event:?}");
    }
}

#[quorate_tests::test]
async fn read_stream_advances_when_each_call_is_cancelled() {
    use futures_util::{FutureExt, StreamExt};

    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    publish(&client, "orders", 0..5).await;
    let mut records = client.read("orders").limit(2).stream();
    let first = quorate_tests::eventually("a record", async || records.next().now_or_never()).await;
    assert_eq!(first.unwrap().unwrap().text(), Some("0"));
    let rest = records.map(|record| record.unwrap().offset.get());
    assert_eq!(rest.collect::<Vec<_>>().await, [1, 2, 3, 4]);
}

#[quorate_tests::test]
async fn pages_divide_a_large_batch() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").linger(Duration::from_secs(60));
    let producer = producer.await.unwrap();
    for n in 0..100 {
        producer.send(format!("{n:01000}")).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    publish(&client, "orders", 100..101).await;
    let middle = client.read("orders").offsets(30..).limit(2).await.unwrap();
    assert_eq!(numbers(&middle), [30, 31]);
    // With all of the first batch, the page would be full before the second one.
    let rest = client.read("orders").offsets(98..).bytes_max(10_000);
    assert_eq!(numbers(&rest.await.unwrap()), [98, 99, 100]);
}

/// Creates `orders` with four partitions: the first has 0..10, the third 10..20, the fourth 20..30.
async fn fill_partitions(client: &Client) {
    let create = client.admin().create_topic("orders").partitions(4);
    create.await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    for (partition, numbers) in [(0, 0..10), (2, 10..20), (3, 20..30)] {
        for n in numbers {
            let message = Message::new(n.to_string()).partition(partition);
            producer.send(message).await.unwrap().detach();
        }
    }
    producer.flush().await.unwrap();
}

/// The records of each page. A later page gets only the text of the cursor, and the limit.
async fn pages(client: &Client, from: Start, limit: u32) -> Vec<Vec<u32>> {
    let read = || client.read("orders").limit(limit);
    let mut page = read().from(from).await.unwrap();
    let mut pages = vec![numbers(&page)];
    while let Some(next) = page.next {
        page = read().set("read.cursor", &next.to_string()).await.unwrap();
        pages.push(numbers(&page));
    }
    pages
}

#[quorate_tests::test]
async fn read_without_a_partition_covers_the_topic() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    fill_partitions(&client).await;
    let all = Vec::from_iter(0..30);

    for limit in [1, 7, 10, 30, 1000] {
        let expected = Vec::from_iter(all.chunks(limit as usize));
        assert_eq!(pages(&client, Start::Earliest, limit).await, expected);
    }

    let one = client.read("orders").partition(2).await.unwrap();
    assert_eq!((numbers(&one), one.next), (Vec::from_iter(10..20), None));
}

#[quorate_tests::test]
async fn cursor_carries_the_start_to_later_partitions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    fill_partitions(&client).await;

    let pages = pages(&client, Start::Last(2), 3).await;

    assert_eq!(pages, [[8, 9, 18], [19, 28, 29]]);
}

#[quorate_tests::test]
async fn size_limits_a_page_of_several_partitions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    fill_partitions(&client).await;
    let read = client.read("orders").bytes_max(1);

    let first = read.clone().await.unwrap();
    let mut all = read.stream();

    assert!(numbers(&first).iter().all(|n| *n < 10));
    for n in 0..30 {
        let record = all.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(n.to_string().as_str()));
    }
    assert!(all.next().await.is_none());
}

#[quorate_tests::test]
async fn offset_is_refused_without_its_partition() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    fill_partitions(&client).await;

    for read in [
        client.read("orders").offsets(5..),
        client.read("orders").offsets(..5),
    ] {
        let error = read.clone().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
        assert_eq!(read.partition(3).await.unwrap().records.len(), 5);
    }
}
