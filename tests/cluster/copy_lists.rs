//! The lists that backups and mirrors read are complete beyond one page.

use futures_util::future::try_join_all;
use quorate::copy::{CopyMark, GroupDefinition};
use quorate_tests::ClusterPlan;

use crate::topic;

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
    let marks = copies.list_with_marks().await.unwrap().marks.unwrap();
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
