//! Caches totals of the cluster that anyone may request, so that they are queried at most once a
//! second.

use std::time::Duration;

use quorate::{Client, Error};
use tokio::sync::Mutex;

use crate::clock::GatewayClock;

/// How old a cached result may be.
const AGE_MAX: Duration = Duration::from_secs(1);

/// Sums over all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) topics: usize,
    pub(crate) subscribers: u64,
}

/// The last result, including errors.
#[derive(Debug, Default)]
pub(crate) struct TotalsCache {
    last: Mutex<Option<(Duration, Result<Totals, Error>)>>,
}

impl TotalsCache {
    /// The cached totals, or new ones. Callers that arrive during a query wait for its result.
    pub(crate) async fn get(&self, client: &Client, clock: GatewayClock) -> Result<Totals, Error> {
        let mut last = self.last.lock().await;
        if let Some((at, totals)) = &*last
            && clock.monotonic().saturating_sub(*at) < AGE_MAX
        {
            return totals.clone();
        }
        let totals = client.admin().topics().await.map(|topics| Totals {
            topics: topics.len(),
            subscribers: topics.iter().map(|topic| topic.subscribers).sum(),
        });
        *last = Some((clock.monotonic(), totals.clone()));
        totals
    }
}
