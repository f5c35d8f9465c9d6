//! Warns when the process exits while an open producer has messages without a receipt.

use std::sync::mpsc;
use std::time::Duration;

use crate::producer::PRODUCERS;
use crate::threads::ExecutorId;
use crate::{boundary, log, threads};

/// How long the warning may delay the exit.
const WAIT_MAX: Duration = Duration::from_secs(1);

// Unlike a function given to `atexit`, this runs after all of the program's `atexit` functions and
// static destructors, which may still close its producers.
#[used]
#[unsafe(link_section = ".fini_array")]
static AT_EXIT: extern "C" fn() = warn_of_messages_in_flight;

extern "C" fn warn_of_messages_in_flight() {
    if !log::goes_to_stderr() || PRODUCERS.unlocked_objects().next().is_none() {
        return;
    }

    boundary::guard_status(|| {
        // A signal handler may have called `exit` while this thread holds a producer's lock.
        let (done, ended) = mpsc::sync_channel::<()>(0);
        let counting = threads::spawn(ExecutorId::new(), move || {
            let _done = done;
            let open = PRODUCERS.unlocked_objects();
            let messages: u64 = open.map(|producer| producer.sdk.in_flight()).sum();
            if messages > 0 {
                tracing::warn!(
                    messages,
                    "accepted messages were not delivered, or not confirmed, before the program ended; close the client first"
                );
            }
        });

        // The process ends in any case, so no failure can be reported.
        if let Ok(thread) = counting
            && ended.recv_timeout(WAIT_MAX) == Err(mpsc::RecvTimeoutError::Disconnected)
        {
            let _ = thread.join();
        }
        Ok(())
    });
}
