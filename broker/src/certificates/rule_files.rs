//! Follows the `[[identity]]` rules of a running broker: reloads the CAs in their files, and tells
//! the other brokers their hash.

use std::sync::Arc;

use quorate_storage::Storage;

use crate::alarms::{AlarmKind, OwnState};
use crate::certificates::files::read_on;
use crate::config::FileChange;
use crate::transport::{BrokerTls, TlsConfigError};

/// Reports the hash of the rules at once. The returned task never ends.
pub(crate) fn watch_rules(
    tls: Arc<BrokerTls>,
    own_state: Arc<OwnState>,
    threads: Arc<dyn Storage>,
) -> impl Future<Output = ()> + Send {
    let mut rules = tls.rules().subscribe();
    own_state.set_identity_rules(rules.borrow_and_update().hash());
    async move {
        let mut last = FileChange::None;
        loop {
            let is_polled = last != FileChange::None || !rules.borrow().is_empty();
            let is_replaced = tokio::select! {
                biased;
                Ok(()) = rules.changed() => true,
                () = tokio::time::sleep(last.next_look()), if is_polled => false,
            };
            if is_replaced {
                own_state.set_identity_rules(rules.borrow_and_update().hash());
                tracing::info!("reloaded the identity rules");
                own_state.set_alarm(AlarmKind::TlsReload, None);
                last = FileChange::None;
                continue;
            }
            let (tls, own_state) = (Arc::clone(&tls), Arc::clone(&own_state));
            let polled = read_on(&*threads, move || poll(&tls, &own_state, &last));
            last = polled.await.unwrap_or(FileChange::Incomplete);
        }
    }
}

/// Reads the files again. A file that is being written gets a second look before the alarm.
fn poll(tls: &BrokerTls, own_state: &OwnState, last: &FileChange) -> FileChange {
    let Err(error) = tls.replace_rules(None) else {
        own_state.set_alarm(AlarmKind::TlsReload, None);
        return FileChange::None;
    };
    match last {
        // The alarm `open_files` reports this.
        FileChange::Incomplete if matches!(error, TlsConfigError::NoDescriptors { .. }) => {
            FileChange::Incomplete
        }
        FileChange::Incomplete => {
            tracing::error!(%error, "cannot use the changed ca_file of an identity rule; keeping the loaded CAs");
            let text =
                "the changed ca_file of an [[identity]] rule cannot be used: see this broker's log";
            own_state.set_alarm(AlarmKind::TlsReload, Some(text.to_owned()));
            FileChange::StillRefused
        }
        FileChange::StillRefused => FileChange::StillRefused,
        _ => FileChange::Incomplete,
    }
}
