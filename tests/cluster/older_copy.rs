//! Restoring a stale copy of a data directory, or of one of its files. The copy lacks records that
//! its broker has acknowledged since.

use std::fs;

use quorate_tests::{ClusterPlan, copy_dir, read_all, topic};

const REFUSED: &str = "was started on an older copy of its data directory";

#[quorate_tests::test]
async fn older_copy_of_a_data_directory_is_rejected_at_every_start() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    topic::create(&client, 1).await;
    let before = topic::publish(&client, 0, 0..10, 100).await;
    let victim = 2;
    assert_eq!(brokers.terminate(victim).await, Some(0));
    let data = brokers.data_dir(victim);
    let copy = brokers.dir().join("copy");
    let newest = brokers.dir().join("newest");
    copy_dir(&data, &copy);
    brokers.restart(victim).await;
    let since = topic::publish(&client, 0, 10..20, 100).await;
    brokers.wait_caught_up(&client, "orders").await;
    brokers.kill(victim).await;
    fs::rename(&data, &newest).unwrap();
    fs::rename(&copy, &data).unwrap();
    // The other brokers still reject the copy after it was started several times, and after their
    // own restarts.
    brokers.expect_rejected(victim, &[], REFUSED).await;
    for other in [1, 3] {
        assert_eq!(brokers.terminate(other).await, Some(0));
        brokers.restart(other).await;
        brokers.expect_rejected(victim, &[], REFUSED).await;
    }
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&newest, &data).unwrap();
    brokers.restart(victim).await;
    brokers.wait_caught_up(&client, "orders").await;
    let kept = read_all(&client, "orders", 0).await.unwrap();
    assert_eq!(kept.len(), before.len() + since.len());
    brokers.terminate_all().await;
}

#[quorate_tests::test]
async fn copy_of_a_running_broker_is_refused() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    topic::create(&client, 1).await;
    topic::publish(&client, 0, 0..10, 100).await;
    let victim = 2;
    let data = brokers.data_dir(victim);
    let copy = brokers.dir().join("copy");
    let newest = brokers.dir().join("newest");
    copy_dir(&data, &copy);
    topic::publish(&client, 0, 10..20, 100).await;
    brokers.kill(victim).await;
    fs::rename(&data, &newest).unwrap();
    fs::rename(&copy, &data).unwrap();
    for _ in 0..2 {
        let refused = brokers.expect_failed_start(victim, &[]).await;
        assert_eq!(refused.code, Some(1), "{refused:?}");
        let why = "copied before its broker had shut down";
        assert!(refused.stderr.contains(why), "{refused:?}");
    }
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&newest, &data).unwrap();
    brokers.restart(victim).await;
    brokers.wait_caught_up(&client, "orders").await;
    brokers.terminate_all().await;
}

#[quorate_tests::test]
async fn older_storage_file_continues_at_the_newest_start() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    topic::create(&client, 1).await;
    topic::publish(&client, 0, 0..10, 100).await;
    let victim = 2;
    let data = brokers.data_dir(victim);
    let copy = brokers.dir().join("copy");
    assert_eq!(brokers.terminate(victim).await, Some(0));
    let older = fs::read(data.join("storage.json")).unwrap();
    for _ in 0..2 {
        brokers.restart(victim).await;
        assert_eq!(brokers.terminate(victim).await, Some(0));
    }
    fs::write(data.join("storage.json"), older).unwrap();
    // A directory that was copied after the broker had shut down is as good as the original.
    copy_dir(&data, &copy);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    brokers.restart(victim).await;
    brokers.wait_caught_up(&client, "orders").await;
    brokers.terminate_all().await;
}
