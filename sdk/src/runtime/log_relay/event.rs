//! A copy of a `tracing` event, which another thread passes to its subscriber.

use std::fmt;

use tokio::runtime::Handle;
use tracing::field::{Field, Visit, display};
use tracing::{Dispatch, Event, Level, Metadata, Value, dispatcher};

pub(super) struct CopiedEvent {
    metadata: &'static Metadata<'static>,
    /// One for each field of the call site.
    values: Vec<Option<Box<dyn Value + Send>>>,
    subscriber: Dispatch,
    /// A subscriber may spawn a task that sends the line somewhere.
    runtime: Option<Handle>,
    /// How many events were dropped right after this one.
    pub(super) dropped_after: u64,
}

impl CopiedEvent {
    pub(super) fn of(event: &Event<'_>, subscriber: Dispatch) -> Self {
        let mut copy = Self {
            metadata: event.metadata(),
            values: event.fields().map(|_| None).collect(),
            subscriber,
            runtime: Handle::try_current().ok(),
            dropped_after: 0,
        };
        event.record(&mut copy);
        copy
    }

    pub(super) fn level(&self) -> Level {
        *self.metadata.level()
    }

    /// Blocks for as long as the subscriber does.
    pub(super) fn write(self) {
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        let _default = dispatcher::set_default(&self.subscriber);

        // The filters of single layers remember their answer in the thread that has asked.
        if self.subscriber.enabled(self.metadata) {
            let values = self.values.iter().map(Option::as_deref);
            let values: Vec<_> = values.map(|value| Some(value? as &dyn Value)).collect();
            Event::dispatch(
                self.metadata,
                &self.metadata.fields().value_set_all(&values),
            );
        }

        if self.dropped_after > 0 {
            tracing::warn!(
                lines = self.dropped_after,
                "log lines of the client were dropped, because the logger was blocked or too slow"
            );
        }
    }

    fn keep(&mut self, field: &Field, value: impl Value + Send + 'static) {
        let Some(slot) = self.values.get_mut(field.index()) else {
            unreachable!("an event records only the fields of its call site");
        };
        *slot = Some(Box::new(value));
    }
}

impl Visit for CopiedEvent {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.keep(field, display(format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.keep(field, value.to_owned());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.keep(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.keep(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.keep(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.keep(field, value);
    }
}

impl fmt::Debug for CopiedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.metadata.name())
    }
}
