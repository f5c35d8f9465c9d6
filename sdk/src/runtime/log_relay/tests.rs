//! The relay with subscribers that block, are slow or panic.

use std::fmt::Debug;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::field::Field;

use super::queue::{EVENTS_MAX, WAIT_MAX};
use super::*;

/// Calls its function with the fields of each event.
struct LineSubscriber<F>(F);

impl<F: Fn(String) + 'static> Subscriber for LineSubscriber<F> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= tracing::Level::DEBUG
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |_: &Field, value: &dyn Debug| fields.push(format!("{value:?}")));
        self.0(fields.join(" "));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        unreachable!("spans are not relayed")
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs `log` with a relayed subscriber, which calls `after_line` after it has passed on a line.
fn relayed(after_line: impl Fn() + Send + Sync + 'static, log: impl FnOnce(&Receiver<String>)) {
    let (sender, lines) = channel();
    let _default = tracing::subscriber::set_default(LineSubscriber(move |line| {
        if sender.send(line).is_ok() {
            after_line();
        }
    }));
    let _relay = LogRelay::with_queue().enter();
    log(&lines);
}

fn next(lines: &Receiver<String>) -> String {
    lines.recv_timeout(Duration::from_secs(60)).unwrap()
}

#[test]
fn enabled_events_keep_their_fields_and_order() {
    relayed(
        || (),
        |lines| {
            let _span = tracing::info_span!("connection").entered();
            tracing::trace!("filtered");
            tracing::debug!(none = None::<u8>, text = "a", shown = %"b", count = -1, "first");
            tracing::warn!("second");

            assert_eq!(next(lines), r#"first "a" b -1"#);
            assert_eq!(next(lines), "second");
        },
    );
}

#[test]
fn event_beyond_the_limit_is_dropped_and_counted() {
    static OUTPUT: Mutex<()> = Mutex::new(());
    let locked = OUTPUT.lock();

    relayed(
        || drop(OUTPUT.lock()),
        |lines| {
            tracing::warn!("blocks");
            assert_eq!(next(lines), "blocks");
            (0..=EVENTS_MAX).for_each(|number| tracing::warn!(number));
            drop(locked);

            assert!((0..EVENTS_MAX).all(|number| next(lines) == number.to_string()));
            assert!(next(lines).ends_with("blocked or too slow 1"));
        },
    );
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the subscriber is slow")]
fn waits_for_a_slow_subscriber_share_one_limit() {
    const EVENTS: usize = 100;

    relayed(
        || std::thread::sleep(WAIT_MAX / 2),
        |lines| {
            (0..EVENTS).for_each(|number| tracing::warn!(number));

            assert!(lines.try_iter().count() < EVENTS);
        },
    );
}

#[test]
fn panic_of_a_subscriber_loses_no_later_event() {
    relayed(
        || std::panic::resume_unwind(Box::new(())),
        |lines| {
            (0..2).for_each(|number| tracing::warn!(number));

            assert_eq!([next(lines), next(lines)], ["0", "1"]);
        },
    );
}

#[test]
fn thread_without_a_subscriber_gets_none() {
    assert!(LogRelay::with_queue().enter().is_none());
}
