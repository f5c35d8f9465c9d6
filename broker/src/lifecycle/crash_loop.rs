//! Counts the crashes of this broker in a row, and raises the alarm that keeps leaderships away
//! from it.
//!
//! The file `running` exists from the moment that the broker is ready until it is asked to stop. A
//! start that finds it follows a crash. A start that fails and a shutdown that takes too long
//! therefore do not count, and a planned restart ends the series.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::internal::doubled;
use quorate_storage::{IoPool, Storage, read_file, write_file};
use tokio::sync::oneshot;

use crate::alarms::{AlarmKind, OwnState};

const FILE: &str = "running";
/// More than the two numbers in the file.
const FILE_BYTES_MAX: usize = 64;
/// Crashes in a row after which a broker leads again as soon as it has caught up.
const CRASHES_TOLERATED: u32 = 2;
/// The wait after one more crash. It doubles with each further one.
const WAIT_MIN: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(15 * 60);
/// A crash begins a new series if the broker was ready this much longer ago than its wait.
const STEADY_AFTER: Duration = Duration::from_secs(10 * 60);

/// The crashes in a row before a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Crashes(u32);

impl Crashes {
    /// The count for a start at `now` that finds the file with this content.
    fn after(content: &[u8], now: Duration) -> Self {
        let parsed = std::str::from_utf8(content).ok().and_then(|text| {
            let (crashes, ready_s) = text.trim_end().split_once(' ')?;
            let ready = Duration::from_secs(ready_s.parse().ok()?);
            Some((Self(crashes.parse().ok()?), ready))
        });
        let series = parsed
            .filter(|(before, ready)| now.saturating_sub(*ready) <= before.wait() + STEADY_AFTER);
        Self(series.map_or(1, |(before, _)| before.0.saturating_add(1)))
    }

    /// How long the broker gets no leaderships after it is ready.
    fn wait(self) -> Duration {
        match self.0.checked_sub(CRASHES_TOLERATED + 1) {
            None => Duration::ZERO,
            Some(doublings) => doubled(WAIT_MIN, doublings, WAIT_MAX),
        }
    }

    /// Raises the alarm if the broker has to wait. This precedes its first report to the other
    /// brokers.
    pub(crate) fn raise_alarm(self, own_state: &OwnState) {
        let (Self(crashes), wait_s) = (self, self.wait().as_secs());
        if wait_s > 0 {
            tracing::warn!(
                crashes,
                wait_s,
                "this broker is in a crash loop; its leaderships return after a wait"
            );
            let text = format!(
                "it has crashed {crashes} times in a row, so it leaves its leaderships to others for {wait_s} s after its start: see \
                 its log, and whether it was killed for lack of memory"
            );
            own_state.set_alarm(AlarmKind::CrashLoop, Some(text));
        }
    }

    /// Ends the alarm after the wait.
    pub(crate) async fn end_alarm(self, own_state: Arc<OwnState>) {
        tokio::time::sleep(self.wait()).await;
        own_state.set_alarm(AlarmKind::CrashLoop, None);
    }
}

/// The file `running`. It only affects who leads, so its errors are logged and stop nothing.
pub(crate) struct RunningFile {
    storage: Arc<dyn Storage>,
    data_dir: PathBuf,
}

impl RunningFile {
    pub(crate) fn new(storage: &Arc<dyn Storage>, data_dir: &Path) -> Self {
        Self {
            storage: Arc::clone(storage),
            data_dir: data_dir.to_owned(),
        }
    }

    /// The crashes before a start at the Unix time `now`. Blocks on disk I/O.
    pub(crate) fn crashes(&self, now: Duration) -> Crashes {
        let path = self.data_dir.join(FILE);
        match read_file(self.storage.as_ref(), &path, FILE_BYTES_MAX) {
            Ok(content) => content.map_or(Crashes(0), |content| Crashes::after(&content, now)),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the number of recent crashes");
                Crashes(0)
            }
        }
    }

    /// Records that the broker is ready at the Unix time `now`.
    pub(crate) async fn create(self, crashes: Crashes, now: Duration) {
        let content = format!("{} {}\n", crashes.0, now.as_secs());
        self.change(move |storage, dir| write_file(storage, &dir.join(FILE), content.as_bytes()))
            .await;
    }

    /// Records that the broker was asked to stop.
    pub(crate) async fn remove(self) {
        self.change(|storage, dir| {
            let path = dir.join(FILE);
            if storage.exists(&path)? {
                storage.remove(&path)?;
            }
            storage.sync_dir(dir)
        })
        .await;
    }

    async fn change(
        self,
        change: impl FnOnce(&dyn Storage, &Path) -> io::Result<()> + Send + 'static,
    ) {
        let (sender, receiver) = oneshot::channel();
        let volume = Arc::clone(&self.storage);
        let Self { storage, data_dir } = self;
        let work = move || drop(sender.send(change(storage.as_ref(), &data_dir)));
        volume.submit(IoPool::Flush, Box::new(work));
        if let Ok(Err(error)) = receiver.await {
            tracing::warn!(%error, "could not change the file `{FILE}`; the next start may count the crashes wrongly");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_doubles_from_the_third_crash_up_to_its_limit() {
        let waits = [0, 2, 3, 4, 7, 8, u32::MAX].map(|count| Crashes(count).wait().as_secs());
        assert_eq!(waits, [0, 0, 30, 60, 480, 900, 900]);
    }

    #[test]
    fn crash_after_a_steady_time_begins_a_new_series() {
        let after = |content: &str, s| Crashes::after(content.as_bytes(), Duration::from_secs(s)).0;
        assert_eq!(after("4 1000\n", 1660), 5);
        assert_eq!(after("4 1000\n", 1661), 1);
        assert_eq!(after("4 1000\n", 0), 5, "the clock was set back");
        assert_eq!(after("4294967295 1000\n", 1000), u32::MAX);
        assert_eq!([after("", 1000), after("4 x", 1000)], [1, 1]);
    }
}
