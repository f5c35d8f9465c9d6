//! Followers of a feed whose ring gets only what the test puts there.

use quorate::Message;
use quorate_broker::Broker;
use quorate_tests::{InProcess, with_long_timeouts};

use super::*;
use crate::feeds::follower::{EventWriter, FollowStart, Follower, MissingRange};

const FORMAT: EventFormat = EventFormat::Stream;

/// Writes a word for each event.
struct WordWriter;

impl EventWriter for WordWriter {
    fn write_event(&self, out: &mut Vec<u8>, _: &[u8], _: &Positions) {
        out.extend(b"record ");
    }

    fn write_gap(&self, out: &mut Vec<u8>, _: MissingRange, _: &Positions) {
        out.extend(b"gap ");
    }

    fn write_caught_up(&self, out: &mut Vec<u8>, _: &Positions) {
        out.extend(b"caught_up");
    }
}

struct StalledFeed {
    feeds: Arc<TopicFeeds>,
    topic: quorate::TopicId,
    _broker: (Broker, InProcess),
}

impl StalledFeed {
    /// With three records in the topic.
    async fn start() -> Self {
        let single = InProcess::single("test");
        let broker = single.start().await;
        let client = with_long_timeouts(single.builder(broker.client_address()))
            .await
            .unwrap();

        client
            .admin()
            .create_topic("orders")
            .partitions(1)
            .await
            .unwrap();
        for _ in 0..3 {
            client.publish("orders", "apples").await.unwrap();
        }

        Self {
            topic: client.read("orders").await.unwrap().topic_id,
            feeds: TopicFeeds::new(
                client,
                GatewayClock::start(),
                &GatewayTasks::new(|_, _| {}),
                &CancellationToken::new(),
                &Limits::default(),
                &MemoryAccount::default(),
            ),
            _broker: (broker, single),
        }
    }

    async fn follower(&self, in_ring: std::ops::Range<u64>) -> Follower {
        let mut ring = EventRing::new(format!("0:{}", in_ring.start).parse().unwrap());
        for offset in in_ring {
            ring.push(0, offset, offset + 1, RingContent::Event(Box::default()));
        }

        let feed = Arc::new(TopicFeed::new("orders".into(), self.topic, false, ring));
        self.feeds
            .feeds_by_topic
            .lock()
            .insert(("orders".to_owned(), FORMAT), Arc::new(feed.into()));

        let start = FollowStart::At(Start::Earliest, Vec::new());
        Follower::start(&self.feeds, "orders", FORMAT, start, None, &Arc::default())
            .await
            .unwrap()
    }
}

async fn history_of(follower: &mut Follower) -> String {
    let mut out = Vec::new();
    let writing = poll_fn(|cx| {
        assert!(
            follower
                .poll_write(cx, &WordWriter, &mut out, usize::MAX)
                .is_pending()
        );
        if out.ends_with(b"caught_up") {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });

    writing.await;
    String::from_utf8(out).unwrap()
}

#[quorate_tests::test]
async fn caught_up_follows_all_history_wherever_the_ring_is() {
    let feed = StalledFeed::start().await;

    for in_ring in [0..0, 0..2, 1..2, 0..3, 3..3] {
        let mut follower = feed.follower(in_ring.clone()).await;
        assert_eq!(
            history_of(&mut follower).await,
            "record record record caught_up",
            "{in_ring:?}"
        );
    }
}

#[quorate_tests::test]
async fn follower_catches_up_when_the_last_record_has_expired() {
    let feed = StalledFeed::start().await;
    let expired = Message::new("pears").header("quorate-expires", "1");
    feed.feeds.client.publish("orders", expired).await.unwrap();

    for in_ring in [0..3, 4..4] {
        let mut follower = feed.follower(in_ring.clone()).await;
        assert_eq!(
            history_of(&mut follower).await,
            "record record record caught_up",
            "{in_ring:?}"
        );
    }
}

#[quorate_tests::test]
async fn history_in_the_ring_does_not_count_as_lag() {
    let feed = StalledFeed::start().await;
    let follower = feed.follower(0..3).await;

    assert!(!follower.is_lagging(QueueLimit {
        entries: 1,
        bytes: 1
    }));
}
