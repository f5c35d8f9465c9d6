//! The publishers of a growing topic. The value of a message is its number within its key.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::{Client, Delivery, Message, MessageId, Receipt};
use tokio::time::sleep;

use crate::clock;
use crate::growth::{FINISH_TIME_MAX, Shared, TOPIC};
use crate::random::Random;
use crate::spool_disk::SimulatedDirectory;

const KEYS: u64 = 24;

/// In every other turn of all keys, the messages have ids.
fn message(writer: &str, number: u64) -> Message {
    let (key, turn) = (format!("{writer}-{}", number % KEYS), number / KEYS);
    let message = Message::new(turn.to_string()).key(key);
    if has_id(number) {
        message.id(MessageId::new(
            u128::from(number) << 8 | writer.len() as u128,
        ))
    } else {
        message
    }
}

fn has_id(number: u64) -> bool {
    (number / KEYS).is_multiple_of(2)
}

/// A message whose receipt has not come.
struct Sent {
    number: u64,
    at: Duration,
    delivery: Delivery,
}

/// Keeps messages in flight, and repeats some that have a receipt among them.
pub(super) async fn publish(client: Client, seed: u64, shared: Shared) {
    let mut random = Random::new(seed, "producer");
    let producer = client.producer(TOPIC).await.unwrap();
    let send = async |number| Sent {
        number,
        at: clock::now(),
        delivery: producer.send(message("producer", number)).await.unwrap(),
    };

    let (mut next, mut sent, mut receipts) = (0, VecDeque::new(), Vec::new());
    while !(shared.lock().is_stopped && sent.is_empty()) {
        if !shared.lock().is_stopped && sent.len() < 1_000 {
            for _ in 0..random.within(1..6) {
                sent.push_back(send(next).await);
                next += 1;
            }
            let earlier = random.within(0..next);
            if has_id(earlier) && earlier < receipts.len() as u64 {
                sent.push_back(send(earlier).await);
            }
        }
        sleep(Duration::from_millis(random.within(0..30))).await;

        while let Some(result) = sent
            .front_mut()
            .and_then(|one| (&mut one.delivery).now_or_never())
        {
            let Sent { number, at, .. } = sent.pop_front().unwrap();
            let mut seen = shared.lock();
            seen.longest_publish = seen.longest_publish.max(clock::now() - at);
            match (result, receipts.get(number as usize)) {
                (Ok(receipt), None) => receipts.push(receipt),
                (Ok(receipt), Some(first)) if is_repeat(&receipt, first) => seen.repeated_ids += 1,
                (other, first) => {
                    let violation = format!("message {number} got {other:?} after {first:?}");
                    return seen.violations.push(violation);
                }
            }
        }
    }
    shared.lock().written.push(next);
}

fn is_repeat(receipt: &Receipt, first: &Receipt) -> bool {
    receipt.duplicate && (receipt.partition, receipt.offset) == (first.partition, first.offset)
}

/// Sends through a spool, and repeats some ids there too.
pub(super) async fn spool(client: Client, seed: u64, shared: Shared) {
    let mut random = Random::new(seed, "spool");
    let opening = client.spool("spool", TOPIC);
    let spool = opening.files(SimulatedDirectory::new()).await.unwrap();

    let mut next = 0;
    while !shared.lock().is_stopped {
        let end = next + random.within(1..8);
        let repeated = Some(random.within(0..end)).filter(|number| has_id(*number));
        let repeated = repeated.filter(|_| random.within(0..8) == 0);
        let messages = (next..end)
            .chain(repeated)
            .map(|number| message("spool", number));
        spool.send_all(messages).await.unwrap();
        next = end;
        sleep(Duration::from_millis(random.within(0..60))).await;
    }

    let drained = spool.drain(FINISH_TIME_MAX).await;
    let status = spool.status().await.unwrap();
    let mut seen = shared.lock();
    if drained.is_err() || status.maybe_repeated + status.lost_by_cluster > 0 {
        seen.violations
            .push(format!("the spool reports {status:?}"));
    }
    seen.written.push(next);
}
