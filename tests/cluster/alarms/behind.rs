//! The alarm of a broker that cannot confirm its metadata.

use crate::alarms::Walk;
use crate::alarms::lab::Lab;

pub(super) async fn lost_majority(walk: &Walk) {
    let mut lab = Lab::of(2);
    lab.start(&[1, 2]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    lab.kill(2).await;
    let behind = walk.raised(admin, "metadata_behind", "broker 1").await;
    lab.start(&[2]).await;
    behind.ended(admin).await;
}
