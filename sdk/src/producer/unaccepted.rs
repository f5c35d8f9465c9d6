//! Calls of `Client::publish` whose message no producer has accepted yet, so that closing the
//! client waits for them and counts them.

use std::sync::Arc;

use quorate_protocol::Outcome;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::producer::shared::Shared;

/// The calls of one client. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Unaccepted(Arc<watch::Sender<PublishCalls>>);

#[derive(Debug, Default)]
struct PublishCalls {
    waiting: u64,
    is_closing: bool,
    /// The calls that have ended without a producer since the client began to close.
    failed: u64,
    /// The waiting and the failed calls for which a close has failed.
    reported: u64,
    /// The producers that have accepted a message since then.
    producers: Vec<Arc<Shared>>,
}

impl Default for Unaccepted {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(PublishCalls::default())))
    }
}

impl Unaccepted {
    /// Counts a call until the result is dropped. Fails if the client has begun to close.
    pub(super) fn begin(&self) -> Result<UnacceptedCall> {
        let is_counted = self.0.send_if_modified(|calls| {
            calls.waiting += u64::from(!calls.is_closing);
            !calls.is_closing
        });
        if is_counted {
            Ok(UnacceptedCall {
                calls: self.clone(),
                producer: None,
            })
        } else {
            Err(Error::closed("client").with_outcome(Outcome::NotApplied))
        }
    }

    /// Refuses further calls. Returns whether any call waits.
    pub(super) fn close(&self) -> bool {
        self.0.send_modify(|calls| calls.is_closing = true);
        self.0.borrow().waiting > 0
    }

    /// Waits until each call has failed or its message is accepted. Cancel-safe.
    pub(super) async fn wait(&self) {
        let mut changes = self.0.subscribe();
        let ended = changes.wait_for(|calls| calls.waiting == 0).await.is_ok();
        assert!(ended, "this value is a sender");
    }

    pub(super) fn take_producers(&self) -> Vec<Arc<Shared>> {
        let mut producers = Vec::new();
        self.0
            .send_modify(|calls| producers = std::mem::take(&mut calls.producers));
        producers
    }

    /// The calls that still wait or have failed since [`Self::close`].
    pub(super) fn abandoned(&self) -> u64 {
        let calls = self.0.borrow();
        calls.waiting + calls.failed
    }

    /// Those of [`Self::abandoned`] that no earlier call has returned.
    pub(super) fn take_unreported(&self) -> u64 {
        let mut unreported = 0;
        self.0.send_modify(|calls| {
            unreported = (calls.waiting + calls.failed).saturating_sub(calls.reported);
            calls.reported += unreported;
        });
        unreported
    }
}

/// One call. It has failed if it is dropped without [`Self::accepted_by`].
#[derive(Debug)]
pub(super) struct UnacceptedCall {
    calls: Unaccepted,
    producer: Option<Arc<Shared>>,
}

impl UnacceptedCall {
    pub(super) fn accepted_by(mut self, producer: &Arc<Shared>) {
        self.producer = Some(Arc::clone(producer));
    }
}

impl Drop for UnacceptedCall {
    fn drop(&mut self) {
        self.calls.0.send_modify(|calls| {
            calls.waiting -= 1;
            if calls.is_closing {
                calls.failed += u64::from(self.producer.is_none());
                calls.producers.extend(self.producer.take());
            }
        });
    }
}
