//! A broker whose limit of open files is too low for its partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_storage::OpenFiles;
use quorate_tests::topic;

use crate::alarms::Walk;
use crate::alarms::lab::Lab;

pub(super) async fn low_limit(walk: &Walk) {
    let mut lab = Lab::of(1);
    let limit = Arc::new(AtomicU64::new(1_024));
    let current = Arc::clone(&limit);
    lab.machine(1).open_files = Some(OpenFiles::within(move || current.load(Ordering::Relaxed)));
    lab.start(&[1]).await;
    topic::create_with(&lab.client().await, 1, &[]).await;
    lab.kill(1).await;
    limit.store(40, Ordering::Relaxed);
    lab.start(&[1]).await;
    let client = lab.client().await;
    let admin = &client.admin();
    let short = walk.raised(admin, "open_files", "its limit is 40").await;
    limit.store(1_024, Ordering::Relaxed);
    short.ended(admin).await;
    topic::publish(&client, 0, 0..1, 0).await;
}
