//! Notices of the partitions that a member gets and loses.

use std::time::Duration;

use futures_util::FutureExt;
use quorate::{Commit, PartitionChange, Start};
use quorate_tests::eventually;

use crate::job_topic::{member, next, start};
use crate::world::Site;

#[quorate_tests::test]
async fn partition_waits_for_its_notices() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;
    let joining = member(&client, "partition").session_timeout(Duration::from_secs(3_600));
    let mut group = joining.commit(Commit::Manual).await.unwrap();
    let mut notices = group.notices();
    assert!(group.notices().next().await.is_none());
    let assigned = notices.next().await.unwrap();
    assert_eq!(
        (assigned.change, &*assigned.topic),
        (PartitionChange::Assigned, "jobs")
    );
    eventually("a lag of 3", async || (group.lag() >= 3).then_some(())).await;
    assert!(group.next().now_or_never().is_none());
    drop(assigned);
    next(&mut group).await.reject("no");
    group.commit().await.unwrap();
    next(&mut group).await.ack();

    // A redrive makes the broker ask for the partition.
    client
        .admin()
        .redrive_group("partition", None)
        .await
        .unwrap();
    let revoked = notices.next().await.unwrap();
    assert_eq!(revoked.change, PartitionChange::Revoked);
    group.commit().await.unwrap();
    drop(revoked);
    assert_eq!(
        notices.next().await.unwrap().change,
        PartitionChange::Assigned
    );
    let records = [next(&mut group).await, next(&mut group).await];
    assert_eq!(records.each_ref().map(|record| record.offset.get()), [0, 2]);

    client
        .admin()
        .reset_group("partition", Start::Earliest)
        .await
        .unwrap();
    assert_eq!(notices.next().await.unwrap().change, PartitionChange::Lost);
    group.close().await;
    while notices.next().await.is_some() {}
}

#[quorate_tests::test]
async fn notice_that_is_kept_holds_records_for_the_session_time() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = member(&client, "partition")
        .session_timeout(Duration::from_secs(2))
        .await
        .unwrap();
    let _unread = group.notices();
    assert_eq!(next(&mut group).await.offset.get(), 0);
}
