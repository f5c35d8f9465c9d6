//! Runs several futures concurrently within one task.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

enum JoinSlot<F: Future> {
    Running(Pin<Box<F>>),
    Done(F::Output),
}

/// Returns the outputs in the order of the futures. Polls all of them at each wake-up, so it is
/// meant for small numbers.
pub(crate) async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let running = futures
        .into_iter()
        .map(|future| JoinSlot::Running(Box::pin(future)));
    let mut slots: Vec<JoinSlot<F>> = running.collect();
    poll_fn(|context| {
        let mut waiting = false;
        for slot in &mut slots {
            if let JoinSlot::Running(future) = slot {
                match future.as_mut().poll(context) {
                    Poll::Ready(output) => *slot = JoinSlot::Done(output),
                    Poll::Pending => waiting = true,
                }
            }
        }
        if waiting {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
    let outputs = slots.into_iter().filter_map(|slot| match slot {
        JoinSlot::Done(output) => Some(output),
        JoinSlot::Running(_) => None,
    });
    outputs.collect()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn outputs_keep_the_order_of_the_futures() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let (first, first_heard) = oneshot::channel();
        let (second, second_heard) = oneshot::channel();
        let outputs = runtime.block_on(async {
            let all = join_all([first_heard, second_heard]);
            let speak = async {
                second.send(2).unwrap();
                tokio::task::yield_now().await;
                first.send(1).unwrap();
            };
            tokio::join!(all, speak).0
        });
        assert_eq!(outputs, [Ok(1), Ok(2)]);
    }
}
