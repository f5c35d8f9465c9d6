//! The alarm of a broker that cannot confirm its metadata.

use crate::alarms::Walk;
use crate::alarms::lab::Lab;

/// At this feature level the brokers may be of a version that knows no read index.
const EARLIER_LEVEL: u16 = 4;

pub(super) async fn lost_majority(walk: &Walk) {
    let mut lab = Lab::of(2);
    for id in [1, 2] {
        lab.host(id).newest_level = EARLIER_LEVEL;
    }
    lab.start(&[1, 2]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    lab.kill(2).await;
    let behind = walk.raised(admin, "metadata_behind", "broker 1").await;
    lab.start(&[2]).await;
    behind.ended(admin).await;
}
