//! Raises the alarm `open_files` while replicas, connections or writes get no file descriptor.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::OpenFiles;

use crate::alarms::{AlarmKind, OwnState};
use crate::platform::lacks_descriptors;

const TICK: Duration = Duration::from_secs(1);
/// Ticks without a shortage that end the alarm. A closed replica is tried every 2 s.
const CALM_TICKS: u32 = 4;

/// Never ends.
pub(crate) async fn watch_open_files(account: Arc<OpenFiles>, own_state: Arc<OwnState>) {
    let (mut seen, mut ticks_left) = (0, 0_u32);
    loop {
        account.close_caches();
        let shortages = account.shortages();
        if shortages != seen || lacks_descriptors() {
            seen = shortages;
            let (limit, files, sockets) = (account.limit(), account.files(), account.sockets());
            if ticks_left == 0 {
                tracing::warn!(limit, files, sockets, "too few open files are allowed");
            }
            let text = format!(
                "it is short of open files, so partitions stay closed, writes wait or HTTP connections are refused; \
                 its limit is {limit}, logs have {files} and the gateway {sockets}: raise LimitNOFILE or \
                 `ulimit -n`, delete topics, or add brokers"
            );
            own_state.set_alarm(AlarmKind::OpenFiles, Some(text));
            ticks_left = CALM_TICKS;
        } else {
            ticks_left = ticks_left.saturating_sub(1);
        }
        if ticks_left == 0 {
            own_state.set_alarm(AlarmKind::OpenFiles, None);
        }
        tokio::time::sleep(TICK).await;
    }
}
