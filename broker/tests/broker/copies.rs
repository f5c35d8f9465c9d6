//! Brokers that start on an older copy of their data directory.

use std::fs;
use std::path::Path;

use quorate_broker::InitMode;
use quorate_protocol::ClusterStatus;
use quorate_tests::RunningBroker;

use crate::data_dir::copy;
use crate::world::{Site, status_when};

/// Starts a broker on a copy of its directory, as `--accept-copy` does. Returns the error if it
/// exits before it is ready.
async fn start_on_copy(brokers: &Site, id: u16, copied: &Path) -> Result<(), String> {
    let dir = brokers.files.data_dir(id);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(copied, &dir).unwrap();
    let mut run = brokers.begin(id, InitMode::AcceptCopy, &[]);
    let ready = run.ready().await;
    run.kill();
    ready
}

#[quorate_tests::test]
async fn broker_on_an_older_copy_ends_with_the_reason() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let mut client = brokers.client(runs[0].client).await;
    let copied = brokers.files.data_dir(3).with_extension("copy");
    // Copied while the broker runs: nothing shows the others that this start is over.
    copy(&brokers.files.data_dir(3), &copied);
    client.create_topic("orders").await;
    let whole = |status: &ClusterStatus| status.total == 1 && status.under_replicated == 0;
    status_when(&mut client, whole).await;
    runs.pop().unwrap().kill();
    let newest = brokers.files.data_dir(3).with_extension("newest");
    copy(&brokers.files.data_dir(3), &newest);
    // The copy lacks metadata that the broker has confirmed. The leader sends that again, or
    // notices the loss.
    if let Err(refused) = start_on_copy(&brokers, 3, &copied).await {
        assert!(refused.contains("has lost entries"), "{refused}");
        assert!(refused.contains("quorate cluster replace"), "{refused}");
    }
    // The others have seen a start that the other directory lacks.
    let refused = start_on_copy(&brokers, 3, &newest).await.unwrap_err();
    assert!(refused.contains("older copy"), "{refused}");
    assert!(refused.contains("quorate cluster replace"), "{refused}");
    runs.into_iter().for_each(RunningBroker::kill);
}
