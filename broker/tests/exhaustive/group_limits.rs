//! Consumer groups just beyond the limits that take hundreds of thousands of records to reach.

use quorate::{ErrorCode, Start};
use quorate_tests::eventually;

use crate::job_topic::{member, next, start};
use crate::world::Site;

#[quorate_tests::test]
async fn group_beyond_the_positions_of_a_partition_is_refused() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let (client, admin) = (&client, &client.admin());
    for first in (0..1_000).step_by(20) {
        let groups = (first..first + 20).map(|number| async move {
            let name = format!("group-{number}");
            admin.create_group(&name).await?;
            admin
                .reset_group(&name, Start::Earliest)
                .topic("jobs")
                .await
        });
        for reset in futures_util::future::join_all(groups).await {
            reset.unwrap();
        }
    }
    let refused = member(client, "none").await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::QUOTA_EXCEEDED, "{refused}");
    client.group("group-7").topics(["jobs"]).await.unwrap();
    let alarm = eventually("the alarm", async || {
        admin.cluster_status().await.unwrap().alarms.pop()
    });
    let text = alarm.await.text;
    assert!(
        text.contains("jobs/0 has") && text.contains("of at most 1000 groups"),
        "{text}"
    );
}

#[quorate_tests::test]
async fn position_that_no_copy_can_carry_is_named() {
    const RANGES_MAX: u64 = 200_000;
    let site = Site::new();
    let (_broker, client) = start(&site, 2 * RANGES_MAX + 2).await;
    let id = client.admin().topic("jobs").await.unwrap().summary.id;
    let stored = client.copies().partition("jobs", id, 0);
    let mut group = member(&client, "partition").await.unwrap();
    for (ranges, cut) in [(RANGES_MAX, &[][..]), (1, &["partition"])] {
        for _ in 0..ranges {
            next(&mut group).await.reject("");
            next(&mut group).await.ack();
        }
        group.commit().await.unwrap();
        assert_eq!(stored.state_with_cuts().await.unwrap().1, cut);
    }
}
