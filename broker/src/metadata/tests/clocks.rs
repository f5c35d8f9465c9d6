//! Retention by time.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Offset;
use quorate_storage::SimulatedStorage;

use crate::clock::Clock;
use crate::metadata::tests::fixture::{TestMachine, contents, create, draft, publish, run};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn expired_records_are_hidden_while_their_segment_stays() {
    run(async {
        let machine = TestMachine::new(Arc::new(SimulatedStorage::inline()), "/data".as_ref());
        let broker = machine.start().await;
        let mut request = create("short", 1);
        request.settings.retention_time_ms = 3_600_000;
        let topic = broker.metadata.create_topic(&request).await.unwrap().id;
        let partition = broker.partition(topic, 0);
        for sequence in 0..10 {
            let value = vec!["value".to_owned()];
            let published = publish(&partition, draft(topic, sequence, &value, false)).await;
            published.unwrap();
            broker.clock.advance(5 * MINUTE);
        }
        for (minutes, hidden) in [(0, 0), (13, 1), (10, 3)] {
            broker.clock.advance(minutes * MINUTE);
            broker.registry.retain(broker.clock.now_micros()).await;
            assert_eq!(*partition.log_start().borrow(), Offset::new(hidden));
            assert_eq!(contents(&partition).await.len() as u64, 10 - hidden);
        }
        let oldest = partition.log().segments()[0];
        assert_eq!(oldest.base_offset, Offset::ZERO);
        broker.shutdown().await;
    });
}

#[test]
fn retention_removes_records_dated_a_day_ahead() {
    run(async {
        let machine = TestMachine::new(Arc::new(SimulatedStorage::inline()), "/data".as_ref());
        let broker = machine.start().await;
        let mut request = create("short", 1);
        request.settings.retention_time_ms = 60_000;
        let topic = broker.metadata.create_topic(&request).await.unwrap().id;
        let partition = broker.partition(topic, 0);
        let value = || vec!["value".to_owned()];
        broker.clock.shift(DAY);
        let first = publish(&partition, draft(topic, 0, &value(), false)).await;
        broker.clock.shift(Duration::ZERO);
        let mut times = vec![first.unwrap().append_time];
        // Segments of a busy topic are closed by the time of the log.
        for sequence in 1..12 {
            broker.clock.advance(MINUTE / 2);
            let next = publish(&partition, draft(topic, sequence, &value(), false)).await;
            times.push(next.unwrap().append_time);
            broker.registry.retain(broker.clock.now_micros()).await;
        }
        assert!(times.is_sorted() && times[1] < times[2], "{times:?}");
        let mut start = partition.log_start();
        start.wait_for(|start| *start > Offset::ZERO).await.unwrap();
        assert!(
            !contents(&partition).await.is_empty(),
            "the newest records remain"
        );
        // Trimming the older segments appends an entry to the newest one, which is then closed and
        // removed as well.
        for _ in 0..8 {
            broker.clock.advance(2 * MINUTE);
            broker.registry.retain(broker.clock.now_micros()).await;
        }
        start.wait_for(|start| start.get() == 12).await.unwrap();
        broker.shutdown().await;
    });
}
