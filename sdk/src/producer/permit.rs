//! Buffer space that is reserved before the message exists.

use std::fmt;
use std::sync::Arc;

use quorate_protocol::PartitionId;

use crate::caller::CallerId;
use crate::error::{Error, Result};
use crate::message::{Message, MessageRef};
use crate::producer::batch_state::Destination;
use crate::producer::batcher::PushOptions;
use crate::producer::delivery::end_with_result;
use crate::producer::shared::{Shared, push_error};
use crate::producer::{Delivery, Producer};
use crate::telemetry::is_traced;

/// What a permit reserves for the headers of a trace context. `tracestate` may have 512 bytes.
const CONTEXT_BYTES: usize = 1_024;

/// Buffer space for one message. Dropping the permit gives the space back.
#[must_use = "a permit holds space in the producer's buffers"]
pub struct Permit {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Producer {
    /// Waits until the buffers have space for a message of `bytes` (value, key and headers), and
    /// reserves it.
    ///
    /// Cancel-safe: if this future is dropped before it is ready, nothing is reserved.
    ///
    /// # Errors
    /// A message of this size is never accepted, or the client is closed.
    pub async fn reserve(&self, bytes: usize) -> Result<Permit> {
        let shared = &self.shared;
        let mut cost = MessageRef::default().cost().saturating_add(bytes);
        shared.check_cost(cost)?;
        if is_traced() && shared.message_limit.allows(cost + CONTEXT_BYTES) {
            cost += CONTEXT_BYTES;
        }

        shared.context.budget.reserve(cost).await?.keep();
        Ok(Permit {
            shared: Arc::clone(shared),
            bytes: cost,
        })
    }
}

impl Permit {
    /// Accepts a message without waiting. The returned [`Delivery`] is a future of the receipt; it
    /// has failed already if the message is larger than what was reserved, or if the producer is
    /// closed.
    pub fn send(mut self, message: impl Into<Message>) -> Delivery {
        let mut message = message.into();
        let reserved = self.bytes;
        let shared = Arc::clone(&self.shared);

        let own_headers = message.headers.len();
        let span = shared.trace(&mut message);
        // The permit has promised to take the message, if necessary without its context.
        if span.is_open() && message.with_ref(|message| message.cost()) > reserved {
            message.headers.truncate(own_headers);
        }

        let mut send = || {
            let cost = message.with_ref(|message| message.cost());
            if cost > reserved {
                let why =
                    format!("a message of about {cost} bytes exceeds the permit of {reserved}");
                return Err(Error::invalid(why));
            }
            let options = PushOptions {
                prepaid: true,
                ..shared.push_options(shared.timeout, CallerId::current())
            };
            let pushed = shared
                .accept_message(&message, options)
                .map_err(push_error)?;
            self.bytes = reserved - cost;
            Ok(Delivery::new(pushed.state, pushed.index))
        };
        let sent = send();
        end_with_result(span, sent.as_ref());

        sent.unwrap_or_else(|error| {
            let partition = PartitionId::new(message.partition.unwrap_or_default());
            let destination = Destination::new(Arc::clone(&shared.topic), partition, None);
            // The delivery may be detached, so a flush has to report this too.
            let failure = shared.record_refusal(CallerId::current(), 1, &error);
            Delivery::failed(&destination, error, failure)
        })
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit")
            .field("topic", &self.shared.topic)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shared.context.budget.give_back(self.bytes);
    }
}
