//! Collects the outcomes, errors and findings of all clients during one phase.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_tests::Answer;
use tokio::time::{sleep, timeout};

/// How long an application waits before it repeats a call.
pub(crate) const REPEAT_PAUSE: Duration = Duration::from_millis(500);

/// Distinct texts in the order of their first occurrence. Numbers do not distinguish them.
#[derive(Default)]
pub(crate) struct Texts(Vec<CountedText>);

struct CountedText {
    letters: String,
    first: String,
    count: usize,
}

impl Texts {
    fn add(&mut self, text: String) {
        let letters = text.replace(|c: char| c.is_ascii_digit(), "");
        match self.0.iter_mut().find(|known| known.letters == letters) {
            Some(known) => known.count += 1,
            None => self.0.push(CountedText {
                letters,
                first: text,
                count: 1,
            }),
        }
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|text| match text.count {
            1 => text.first.clone(),
            count => format!("{} ({count} times)", text.first),
        })
    }
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) receipts: usize,
    pub(crate) failed: usize,
    pub(crate) unknown: usize,
    pub(crate) notes: Vec<String>,
    pub(crate) errors: Texts,
    pub(crate) findings: Texts,
}

#[derive(Clone, Default)]
pub(crate) struct Tally(Arc<Mutex<Counts>>);

impl Tally {
    pub(crate) fn take(&self) -> Counts {
        std::mem::take(&mut self.0.lock())
    }

    pub(crate) fn count(&self, answer: Answer) {
        let mut counts = self.0.lock();
        match answer {
            Answer::Applied { .. } => counts.receipts += 1,
            Answer::NotApplied => counts.failed += 1,
            Answer::Unknown => counts.unknown += 1,
        }
    }

    /// Adds a measurement that has no column.
    pub(crate) fn note(&self, text: String) {
        self.0.lock().notes.push(text);
    }

    /// Adds an error that a client saw. It is shown, but by itself does not fail the test.
    pub(crate) fn error(&self, what: &str, error: impl Display) {
        let text = format!("{what}: {error}").replace('\n', " ");
        self.0.lock().errors.add(text);
    }

    /// Makes the test fail at its end.
    pub(crate) fn fail(&self, finding: String) {
        self.0.lock().findings.add(finding);
    }

    /// Cancels `work` after `limit`, which is a finding.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        what: &str,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let result = timeout(limit, work).await.ok();
        if result.is_none() {
            self.fail(format!("{what} took more than {limit:?}"));
        }
        result
    }

    /// Repeats a call until it succeeds, as a supervisor restarts a service. The caller limits the
    /// time.
    pub(crate) async fn repeat<T, F: Future<Output = quorate::Result<T>>>(
        &self,
        what: &str,
        call: impl Fn() -> F,
    ) -> T {
        loop {
            match Box::pin(call()).await {
                Ok(value) => return value,
                Err(error) => self.error(what, error),
            }
            sleep(REPEAT_PAUSE).await;
        }
    }
}
