//! A data directory is used by one process at a time, and only by its own broker and cluster.

use quorate_tests::{ClusterPlan, FailedStart};

/// The arguments of a later start and of the first one.
const STARTS: [&[&str]; 2] = [&[], &["--init"]];

fn assert_refused(refused: &FailedStart, names: &[&str]) {
    let FailedStart { code, stderr } = refused;
    assert!(matches!(code, Some(1 | 2)), "{refused:?}");
    for name in names {
        assert!(stderr.contains(name), "no {name} in {stderr}");
    }
}

#[quorate_tests::test]
async fn second_process_on_a_data_directory_is_refused() {
    let broker = ClusterPlan::single().start().await;
    let data = broker.data_dir(1).display().to_string();
    let second = ClusterPlan::single().with_data(1, &data);
    for arguments in STARTS {
        let refused = second.expect_failed_start(1, arguments).await;
        assert_refused(&refused, &[&data, "lock"]);
    }
    broker.client().await;
}

#[quorate_tests::test]
async fn data_directory_of_another_broker_or_cluster_is_refused() {
    let mut broker = ClusterPlan::single().start().await;
    assert_eq!(broker.terminate(1).await, Some(0));
    let data = broker.data_dir(1);
    let named = data.display().to_string();
    for arguments in STARTS {
        let other = ClusterPlan::single_named("another").with_data(1, &data);
        let refused = other.expect_failed_start(1, arguments).await;
        assert_refused(&refused, &[&named, "promises", "another"]);
        let other = ClusterPlan::single()
            .with_data(1, &data)
            .with("node.id", "2");
        let refused = other.expect_failed_start(1, arguments).await;
        assert_refused(&refused, &[&named]);
    }
    broker.restart(1).await;
}

#[quorate_tests::test]
async fn empty_data_directory_is_refused_without_init() {
    let cluster = ClusterPlan::single();
    let refused = cluster.expect_failed_start(1, &[]).await;
    let data = cluster.data_dir(1).display().to_string();
    assert_refused(&refused, &[&data, "--init"]);
    assert!(!cluster.data_dir(1).join("storage.json").exists());
    cluster.start().await;
}
