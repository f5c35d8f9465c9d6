//! Sends a stream of messages and waits for all receipts.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;

use futures_core::Stream;

use crate::error::Result;
use crate::message::Message;
use crate::producer::batcher::PushOptions;
use crate::producer::delivery::end_with_result;
use crate::producer::{Delivery, Producer, delivery};
use crate::record::Receipt;
use crate::telemetry::ClientSpan;

/// The result of [`Producer::send_all`]: every message has a receipt.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BatchReceipt {
    /// Messages that have a receipt.
    pub messages: u64,
    /// Messages in batches that were in the log before.
    pub duplicates: u64,
    /// The receipt of the first message.
    pub first: Option<Receipt>,
    /// The receipt of the last message.
    pub last: Option<Receipt>,
}

/// Deliveries of one batch. Once the batch has a result, the first and the last message are enough
/// for the report.
struct BatchRun {
    first: Delivery,
    last: Option<Delivery>,
    messages: u64,
}

/// A message that has left its stream. If `send_all` is dropped, only this value can send it.
struct TakenMessage<'a> {
    producer: &'a Producer,
    waiting: Option<&'a Message>,
    span: ClientSpan,
}

impl Drop for TakenMessage<'_> {
    fn drop(&mut self) {
        let Some(message) = self.waiting else {
            return;
        };
        let shared = &self.producer.shared;
        let options = PushOptions {
            overdraft: true,
            ..self.producer.push_options(shared.timeout)
        };
        let sent = delivery(shared.accept_message(message, options));
        end_with_result(std::mem::take(&mut self.span), sent.as_ref());

        match sent {
            Ok(_) => {
                let cost = message.with_ref(|message| message.cost());
                shared.overdraft.fetch_max(cost, Ordering::Relaxed);
            }
            Err(error) => drop(shared.record_refusal(options.caller, 1, &error)),
        }
    }
}

impl Producer {
    /// Sends every message of a stream in order, and waits for all receipts.
    ///
    /// If this future is dropped, the messages taken from the stream so far are still sent. The
    /// last one may exceed the limit of the buffers. [`Self::flush`] returns their failures.
    ///
    /// # Errors
    /// A message was refused or failed. Messages taken from the stream before are still sent.
    pub async fn send_all<S>(&self, messages: S) -> Result<BatchReceipt>
    where
        S: Stream,
        S::Item: Into<Message>,
    {
        let mut runs = VecDeque::new();
        let sent = self.send_in_runs(messages, &mut runs).await;

        // Runs are left only after an error, which speaks for all their messages.
        for run in runs {
            let last = run.last.as_ref().unwrap_or(&run.first);
            run.first.mark_reported_through(last);
        }
        sent
    }

    async fn send_in_runs<S>(
        &self,
        messages: S,
        runs: &mut VecDeque<BatchRun>,
    ) -> Result<BatchReceipt>
    where
        S: Stream,
        S::Item: Into<Message>,
    {
        let shared = &*self.shared;
        // Without this wait, each dropped call would add a message to the full buffers.
        let overdraft = shared.overdraft.load(Ordering::Relaxed);
        if overdraft > 0 {
            drop(shared.context.budget.reserve(overdraft).await?);
            shared.overdraft.store(0, Ordering::Relaxed);
        }

        let producer = self.for_current_caller();
        let mut messages = pin!(messages);
        let mut report = BatchReceipt::default();
        while let Some(message) = poll_fn(|cx| messages.as_mut().poll_next(cx)).await {
            let mut message: Message = message.into();
            let mut taken = TakenMessage {
                producer: &producer,
                span: shared.trace(&mut message),
                waiting: Some(&message),
            };
            let sent = producer.send_within(&message, shared.timeout).await;
            taken.waiting.take();
            end_with_result(std::mem::take(&mut taken.span), sent.as_ref());
            let delivery = sent.map_err(|error| error.in_topic(&shared.topic))?;
            match runs.back_mut() {
                Some(run) if run.first.is_in_batch_of(&delivery) => {
                    run.last = Some(delivery);
                    run.messages += 1;
                }
                _ => runs.push_back(BatchRun {
                    first: delivery,
                    last: None,
                    messages: 1,
                }),
            }
            while runs.len() > 1
                && let Some(run) = runs.front()
                && let Some(ended) = run.first.batch_delivery().try_receipt()
                && let Some(first) = run.first.try_receipt()
            {
                ended?;
                let last = run
                    .last
                    .as_ref()
                    .and_then(Delivery::try_receipt)
                    .transpose()?;
                report.note(first?, last, run.messages);
                runs.pop_front();
            }
        }

        while let Some(run) = runs.front_mut() {
            run.first.batch_delivery().await?;
            let first = (&mut run.first).await?;
            let last = match &mut run.last {
                Some(last) => Some(last.await?),
                None => None,
            };
            report.note(first, last, run.messages);
            runs.pop_front();
        }
        Ok(report)
    }
}

impl BatchReceipt {
    fn note(&mut self, first: Receipt, last: Option<Receipt>, messages: u64) {
        self.messages += messages;
        if first.duplicate {
            self.duplicates += messages;
        }
        let last = last.unwrap_or_else(|| first.clone());
        self.first.get_or_insert(first);
        self.last = Some(last);
    }
}
