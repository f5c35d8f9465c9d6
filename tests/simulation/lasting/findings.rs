//! The violations that the tasks of a history with lasting faults have noticed.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::trace;

#[derive(Clone, Debug, Default)]
pub(super) struct Findings(Arc<Mutex<Vec<String>>>);

impl Findings {
    pub(super) fn report(&self, what: String) {
        let mut found = self.0.lock();
        if !found.contains(&what) {
            trace::log("checker", &what);
            found.push(what);
        }
    }

    pub(super) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}
