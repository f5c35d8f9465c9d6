//! Warns of unconfirmed messages and answers when the program may be about to exit.
//!
//! The end of a process stops the client threads without a notice. The last sign of it is the end
//! of the runtime that opened the client or, without that runtime, the drop of the client.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::runtime::weak_list::WeakList;

/// What an exit would lose.
#[derive(Debug, Default)]
pub(crate) struct ExitLosses {
    pub(crate) messages: u64,
    /// The groups with answers that are not stored.
    pub(crate) groups: Vec<String>,
}

/// A part of a client that keeps messages or answers until a broker confirms them.
pub(crate) trait UnconfirmedWork: Debug + Send + Sync {
    fn add_to(&self, losses: &mut ExitLosses);
}

#[derive(Debug, Default)]
pub(crate) struct ExitWarning {
    parts: Mutex<WeakList<dyn UnconfirmedWork>>,
    watches_runtime: AtomicBool,
}

impl ExitWarning {
    /// Watches the runtime that opens a client, until that client has `ended`.
    pub(crate) fn start(opener: Option<&Handle>, ended: CancellationToken) -> Arc<Self> {
        let warning = Arc::new(Self::default());
        if let Some(opener) = opener {
            warning.watches_runtime.store(true, Ordering::SeqCst);
            let watch = RuntimeWatch {
                warning: Arc::clone(&warning),
                ended,
            };
            opener.spawn(watch.wait());
        }
        warning
    }

    pub(crate) fn add(&self, part: &Arc<impl UnconfirmedWork + 'static>) {
        let part: Arc<dyn UnconfirmedWork> = part.clone();
        self.parts.lock().add(&part);
    }

    pub(crate) fn note_dropped_client(&self) {
        if !self.watches_runtime.load(Ordering::SeqCst) {
            self.warn();
        }
    }

    fn warn(&self) {
        let parts = self.parts.lock().live();
        let mut losses = ExitLosses::default();
        for part in parts {
            part.add_to(&mut losses);
        }

        if losses.messages > 0 {
            tracing::warn!(
                messages = losses.messages,
                "accepted messages are not delivered yet, and an exit loses them; await `Client::close` first"
            );
        }
        for group in losses.groups {
            tracing::warn!(
                group,
                "answers are not stored yet, and an exit loses them; await `Client::close` first"
            );
        }
    }
}

/// A task of the program's runtime, which drops it when it ends.
struct RuntimeWatch {
    warning: Arc<ExitWarning>,
    ended: CancellationToken,
}

impl RuntimeWatch {
    async fn wait(self) {
        self.ended.cancelled().await;
    }
}

impl Drop for RuntimeWatch {
    fn drop(&mut self) {
        self.warning.watches_runtime.store(false, Ordering::SeqCst);
        if !self.ended.is_cancelled() {
            self.warning.warn();
        }
    }
}
