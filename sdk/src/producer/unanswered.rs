//! Messages that producers accepted and brokers have not answered when their client ends.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::caller::UnreportedResult;
use crate::error::Error;
use crate::producer::failures::FailureTotals;
use crate::producer::lane::Lane;
use crate::producer::registry::ProducerRegistry;
use crate::producer::unaccepted::Unaccepted;
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::timers::Timers;
use crate::stats::CloseReport;

/// How long to wait until brokers have received messages of level `none`, which they do not answer.
const RECEIVED_WITHIN: Duration = Duration::from_secs(1);

/// The lanes of a client's producers, with what was answered before the client was closed.
#[derive(Debug)]
pub(crate) struct Unanswered {
    /// Each with the number of its receipts.
    lanes: Vec<(Arc<Lane>, u64)>,
    failures: Arc<FailureTotals>,
    /// The failures that the application had read.
    read: u64,
    unaccepted: Unaccepted,
}

impl Unanswered {
    /// Closes every producer of a client, except those that calls of `publish` still need. Messages
    /// of producers that were dropped count too.
    pub(crate) fn close(producers: &Mutex<ProducerRegistry>) -> Self {
        let unaccepted = producers.lock().unaccepted.clone();
        let lanes = producers.lock().lanes.live().into_iter();
        let counted = lanes.map(|lane| {
            let acked = lane.acked();
            (lane, acked)
        });
        let failures = Arc::clone(&producers.lock().lanes.failures);
        let mut unanswered = Self {
            read: failures.read(),
            failures,
            lanes: counted.collect(),
            unaccepted,
        };
        if unanswered.unaccepted.close() {
            let open = producers.lock().live();
            for producer in open.iter().filter(|open| !open.is_kept_by_client()) {
                producer.close();
            }
        } else {
            unanswered.close_rest(producers);
        }
        unanswered
    }

    /// Waits until each call of `publish` has failed or its message is accepted. Cancel-safe.
    pub(crate) async fn wait_for_calls(&self) {
        self.unaccepted.wait().await;
    }

    /// Closes the producers that [`Self::close`] has left open, and those that were opened since.
    pub(crate) fn close_rest(&mut self, producers: &Mutex<ProducerRegistry>) {
        let open = producers.lock().release();
        for producer in &open {
            producer.close();
        }
        // These keep the lanes that have answered their messages already.
        let _accepting = self.unaccepted.take_producers();
        let lanes = producers.lock().lanes.live();
        let known = self.lanes.iter().map(|(lane, _)| Arc::as_ptr(lane));
        let known: BTreeSet<_> = known.collect();
        for lane in lanes {
            if !known.contains(&Arc::as_ptr(&lane)) {
                self.lanes.push((lane, 0));
            }
        }
    }

    /// Waits until each message is answered or its delivery timeout has passed. Cancel-safe.
    pub(crate) async fn wait(&self, executor: &ClientRuntime) {
        for (lane, _) in &self.lanes {
            lane.wait_below(lane.stop_lingering()).await;
        }
        let receiving = async {
            for (lane, _) in &self.lanes {
                lane.received().await;
            }
        };
        // Level `none` promises nothing: closing does not wait longer for a broker that is gone.
        let _ = executor.timeout(RECEIVED_WITHIN, receiving).await;
    }

    /// The results of the messages since the producers were closed, and earlier unread failures.
    pub(crate) fn report(&self) -> CloseReport {
        let acked = self
            .lanes
            .iter()
            .map(|(lane, before)| lane.acked() - before);
        CloseReport {
            flushed: acked.sum(),
            abandoned: self.failures.failed() - self.read + self.unaccepted.abandoned(),
        }
    }

    /// Fails for the messages without a receipt of which the application has not been told.
    pub(crate) fn into_result(self) -> UnreportedResult {
        let Self {
            failures,
            unaccepted,
            ..
        } = self;
        UnreportedResult::new(move || {
            let mut losses = failures.take_losses();
            let cause = Error::closed("client").at("a call of `publish` was cut off");
            losses.add(unaccepted.take_unreported(), &cause);
            losses.into_result()
        })
    }
}
