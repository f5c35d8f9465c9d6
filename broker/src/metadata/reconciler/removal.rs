//! Detects that this broker was removed from its cluster. Runs separately from the reconciler's
//! rounds, which may wait for a leader that a removed broker never finds.
//!
//! A removed broker is cut off before it can receive its removal, so it infers the removal from its
//! peers refusing it. Its own refusals of them do not count. If it continued, it would mislead
//! clients with outdated metadata.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::liveness::{Liveness, MembershipDenial};

/// Interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Checks with a rejection after which a broker concludes that it was removed. The other brokers
/// may not yet know a broker that has just joined. A check counts five times if most of them reject
/// it.
const REJECTED_MAX: u32 = 10;

/// Reports the removal of this broker.
pub(crate) async fn watch_removal(context: ReconcilerContext, stop: CancellationToken) {
    let mut was_member = false;
    let mut rejected = 0;
    loop {
        let topology = context.topology();
        let own = topology.brokers.get(&context.own_id());
        rejected = count_rejection(rejected, &context.liveness);
        // The remaining brokers may close the connection before this broker learns of its removal.
        let gone = match own {
            Some(own) if own.leaving => rejected > 0,
            Some(_) => rejected > REJECTED_MAX,
            None => was_member,
        };
        was_member |= own.is_some();
        if gone {
            context.removed.send_replace(true);
            return;
        }
        let pause = tokio::time::sleep(INTERVAL);
        if stop.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

/// Resolves if the other brokers refuse a starting broker as a non-member. Cancel safe.
pub(crate) async fn removed_before_start(liveness: &Liveness) {
    let mut rejected = 0;
    while rejected <= REJECTED_MAX {
        tokio::time::sleep(INTERVAL).await;
        rejected = count_rejection(rejected, liveness);
    }
}

fn count_rejection(rejected: u32, liveness: &Liveness) -> u32 {
    match liveness.denial() {
        MembershipDenial::Most => rejected + 5,
        MembershipDenial::Some => rejected + 1,
        MembershipDenial::None => 0,
    }
}
