//! Reads the cluster's counters: for open pages, and at intervals for the charts of the last hour.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::Error;
use quorate_json::TopicView;

use crate::app::App;
use crate::dashboard::last_hour::{LastHour, SAMPLE_INTERVAL};
use crate::dashboard::rates::{ClusterRates, CounterReading};
use crate::dashboard::snapshot::Snapshot;

/// Brokers report their partitions once a second, so present rates are means over at least this
/// time.
const RATE_WINDOW: Duration = Duration::from_secs(4);

/// The cluster at present.
#[derive(Debug)]
pub(super) struct ClusterActivity {
    /// The Unix time in seconds.
    pub(super) at: u64,
    pub(super) topics: Vec<TopicView>,
    pub(super) reading: Arc<CounterReading>,
    pub(super) rates: ClusterRates,
}

/// The present and the past activity of the cluster.
#[derive(Debug, Default)]
pub(crate) struct ActivityRecorder {
    present: Snapshot<ClusterActivity>,
    /// Oldest first. Only the first one is older than [`RATE_WINDOW`].
    recent: Mutex<VecDeque<Arc<CounterReading>>>,
    last_hour: Mutex<LastHour>,
}

impl ActivityRecorder {
    /// Records until the gateway stops.
    pub(crate) fn start(app: &App) -> Arc<Self> {
        let recorder = Arc::<Self>::default();
        let (recording, state) = (Arc::clone(&recorder), app.clone());
        app.tasks()
            .start_background("charts of the dashboard", async move {
                state
                    .stop()
                    .run_until_cancelled(Box::pin(recording.record(&state)))
                    .await;
            });
        recorder
    }

    pub(super) async fn present(&self, app: &App) -> Result<Arc<ClusterActivity>, Error> {
        self.present.get(app.clock(), self.read(app)).await
    }

    pub(super) fn last_hour(&self) -> MutexGuard<'_, LastHour> {
        self.last_hour.lock()
    }

    async fn record(&self, app: &App) {
        let mut sampled: Option<Arc<CounterReading>> = None;
        loop {
            match self.present(app).await {
                Ok(now) => {
                    if let Some(before) = sampled.replace(Arc::clone(&now.reading)) {
                        let rates = ClusterRates::between(&before, &now.reading);
                        self.last_hour().push(now.at, &rates);
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot read the counters for the charts"),
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn read(&self, app: &App) -> Result<ClusterActivity, Error> {
        let admin = app.unrestricted_client().admin();
        // A broker keeps the last report of a partition, so none is missing once all have come.
        let has_all = self
            .recent
            .lock()
            .back()
            .is_some_and(|last| last.unreported == 0);
        let unreported = if has_all {
            0
        } else {
            admin.cluster_status().await?.partitions.leaderless
        };
        let topics = admin.topics().await?;
        let at = app.clock().monotonic();
        let (counters, clients) = tokio::join!(app.host().counters(), app.host().clients());
        let records = topics
            .iter()
            .map(|topic| (topic.name.clone(), (topic.id, topic.records)));
        let reading = Arc::new(CounterReading {
            at,
            records: records.collect(),
            unreported,
            counters,
            clients,
        });
        let mut recent = self.recent.lock();
        recent.push_back(Arc::clone(&reading));
        while recent
            .get(1)
            .is_some_and(|next| next.at + RATE_WINDOW <= at)
        {
            recent.pop_front();
        }
        Ok(ClusterActivity {
            at: app.clock().wall().as_secs(),
            topics: topics.iter().map(TopicView::from).collect(),
            rates: ClusterRates::between(recent.front().unwrap_or(&reading), &reading),
            reading,
        })
    }
}
