//! Applies quotas and fair shares to the streams of a session.

use std::sync::Arc;

use crate::auth::Role;
use crate::quotas::{Delay, Direction, Throttle};
use crate::session::connection::Session;
use crate::session::service::Service;
use crate::session::stream::{Stream, StreamError};

impl Service {
    /// Exchanges the delayed identities with the other brokers, which write to the same disks.
    /// Never returns.
    pub async fn follow_delays(self: Arc<Self>) {
        let mut here = self.fairness().watch_delayed();
        let mut elsewhere = self.metadata().watch_delayed();
        let reporting = async {
            while here.changed().await.is_ok() {
                let delayed = *here.borrow_and_update();
                if let Some(delayed) = delayed {
                    self.fairness().protect(delayed);
                    self.metadata().report_delayed(delayed).await;
                }
            }
        };
        let hearing = async {
            while elsewhere.changed().await.is_ok() {
                if let Some(delayed) = *elsewhere.borrow_and_update() {
                    self.fairness().protect(delayed);
                }
            }
        };
        tokio::join!(reporting, hearing);
    }

    /// Applies each change of the quotas, until the broker stops.
    pub async fn follow_quotas(self: Arc<Self>) {
        let mut topology = self.metadata().watch();
        loop {
            let table = Arc::clone(topology.borrow_and_update().quotas());
            self.quotas().update(&table);
            if topology.changed().await.is_err() {
                return;
            }
        }
    }
}

impl Session {
    /// The throttle of a new stream. The gateway in the broker's process has counted the bytes of
    /// its callers already.
    pub(crate) fn throttle(&self, direction: Direction) -> Throttle {
        let is_counted = self.connection().principal().role() == Role::Broker;
        let principal = (!is_counted).then(|| self.identity());
        Throttle::new(self.service().quotas(), principal, direction, true).counted_in(&self.waits)
    }

    /// Waits until the quota admits `bytes`, and notifies the client of the delay. Returns false if
    /// the session ends first.
    pub(crate) async fn await_quota(
        &self,
        throttle: &mut Throttle,
        stream: &mut Stream,
        bytes: u64,
    ) -> Result<bool, StreamError> {
        while let Some(delay) = throttle.poll(bytes) {
            // The box keeps the memory for waiting out of streams that never wait.
            if !Box::pin(self.delay(stream, delay)).await? {
                throttle.cancel();
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn delay(&self, stream: &mut Stream, delay: Delay) -> Result<bool, StreamError> {
        if let Some(notice) = &delay.notice {
            stream.send(notice).await?;
        }
        tokio::select! {
            biased;
            () = self.ending() => Ok(false),
            _ = stream.sender.stopped() => Err(StreamError::Gone),
            () = tokio::time::sleep(delay.time) => Ok(true),
        }
    }
}
