//! The lists that backups and mirrors read are complete beyond one page.

use futures_util::future::try_join_all;
use quorate::copy::{CopyMark, GroupDefinition};
use quorate_tests::{ClusterPlan, topic};

/// `count` names in ascending order.
fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("n{number:04}")).collect()
}

#[quorate_tests::test]
async fn copies_and_groups_are_listed_beyond_one_page() {
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    let copies = client.copies();
    let source = copies.topics().await.unwrap().remove(0);
    // A creation mostly waits for its partition to open.
    for names in names(1_001).chunks(8) {
        let creations = names.iter().map(|name| copies.create(name, &source));
        try_join_all(creations).await.unwrap();
    }
    let listed = copies.list().await.unwrap().into_iter();
    let listed: Vec<_> = listed.map(|copy| copy.name).collect();
    assert_eq!(listed, names(1_001));
    let listed = copies.list().await.unwrap().into_iter();
    let ids: Vec<_> = listed.map(|copy| copy.id).collect();
    copies.mark(&ids, CopyMark::new(7, None)).await.unwrap();
    let marks = copies.list_with_marks().await.unwrap().marks;
    assert_eq!(marks.len(), 1_001);

    for name in names(201) {
        let group = GroupDefinition {
            name,
            ..GroupDefinition::default()
        };
        copies.restore_group(&group, false).await.unwrap();
    }
    let listed = copies.groups().await.unwrap().into_iter();
    let listed: Vec<_> = listed.map(|group| group.name).collect();
    assert_eq!(listed, names(201));
}

#[quorate_tests::test(full_load)]
async fn topics_beyond_one_frame_are_listed() {
    // With the longest names, so many are more than a megabyte.
    const TOPICS: usize = 5_600;
    let brokers = ClusterPlan::single().start().await;
    let client = brokers.client().await;
    let admin = client.admin();
    let names: Vec<_> = (0..TOPICS).map(|at| format!("{at:0128}")).collect();
    for some in names.chunks(32) {
        let mut creating = tokio::task::JoinSet::new();
        for name in some {
            creating.spawn(
                admin
                    .create_topic(name)
                    .set("topic.storage", "memory")
                    .set("topic.retention_bytes", "1MiB")
                    .into_future(),
            );
        }
        for created in creating.join_all().await {
            created.unwrap();
        }
    }
    let listed = admin.topics().await.unwrap();
    assert!(listed.iter().map(|topic| &topic.name).eq(&names));
    let inventory = admin.inventory().await.unwrap();
    assert!(inventory.topics.iter().map(|topic| &topic.name).eq(&names));
    assert_eq!(
        (inventory.hidden.len(), inventory.unnamed_partitions),
        (0, 0)
    );
}
