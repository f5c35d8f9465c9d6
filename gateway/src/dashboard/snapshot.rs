//! Caches the last response of the cluster, so that many open pages cause no more load than one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::Error;
use tokio::sync::Mutex;

use crate::clock::GatewayClock;

/// How old a cached response may be.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The maximum number of viewers with a snapshot. Beyond it, the cache is cleared.
const VIEWERS_MAX: usize = 64;

/// The result of a query, which all callers share.
type SharedResult<T> = Result<Arc<T>, Error>;

/// The last result of a query, including errors, and when it was queried.
#[derive(Debug)]
pub(super) struct Snapshot<T>(Mutex<Option<(Duration, SharedResult<T>)>>);

impl<T> Default for Snapshot<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Snapshot<T> {
    /// The last result, or that of `query`. Callers that arrive during a query wait for its result.
    pub(super) async fn get(
        &self,
        clock: GatewayClock,
        query: impl Future<Output = Result<T, Error>>,
    ) -> SharedResult<T> {
        let mut last = self.0.lock().await;
        if let Some((at, result)) = &*last
            && clock.monotonic().saturating_sub(*at) < AGE_MAX
        {
            return result.clone();
        }
        let result = query.await.map(Arc::new);
        *last = Some((clock.monotonic(), result.clone()));
        result
    }
}

/// One snapshot for each viewer, of a query whose result depends on the viewer's rights.
#[derive(Debug)]
pub(super) struct Snapshots<T>(parking_lot::Mutex<BTreeMap<String, Arc<Snapshot<T>>>>);

impl<T> Default for Snapshots<T> {
    fn default() -> Self {
        Self(parking_lot::Mutex::default())
    }
}

impl<T> Snapshots<T> {
    pub(super) fn of(&self, viewer: &str) -> Arc<Snapshot<T>> {
        let mut kept = self.0.lock();
        if kept.len() >= VIEWERS_MAX && !kept.contains_key(viewer) {
            kept.clear();
        }
        Arc::clone(kept.entry(viewer.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_have_their_own_snapshots_up_to_a_limit() {
        let snapshots = Snapshots::<()>::default();
        let first = snapshots.of("0");
        for viewer in 1..VIEWERS_MAX {
            assert!(!Arc::ptr_eq(&first, &snapshots.of(&viewer.to_string())));
        }
        assert!(Arc::ptr_eq(&first, &snapshots.of("0")));
        snapshots.of("one more");
        assert_eq!(snapshots.0.lock().len(), 1);
    }
}
