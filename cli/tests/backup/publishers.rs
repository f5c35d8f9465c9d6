//! The publishers of records outlast compaction, a restore and a mirror.

use quorate_certs::Role;

use crate::estate::{Cluster, Estate};

async fn publishers(cluster: &Cluster, topic: &str, key: &str) -> Vec<String> {
    let records = cluster.records(topic).await;
    let of_key = records
        .iter()
        .filter(|record| record.key.as_deref() == Some(key.as_bytes()));
    of_key
        .map(|record| record.publisher.as_deref().unwrap().to_owned())
        .collect()
}

#[quorate_tests::test]
async fn compaction_restore_and_mirror_keep_the_publishers() {
    let estate = Estate::new();
    let prod = estate.cluster().await;
    let topics = [
        "topic create readings --store-publisher",
        "topic create users --storage compacted --store-publisher",
    ];
    estate.must(&prod, &topics).await;
    let replaced = prod.set_user("press", Some("old")).await;
    for name in ["press", "lathe"] {
        let identity = estate.issue(Role::Client, name);
        let device = prod.admit(&identity).await.unwrap();
        device.publish("readings", "7").key("hall").await.unwrap();
        device.publish("users", "new").key(name).await.unwrap();
    }
    prod.compact_away(replaced).await;

    let restored = estate.cluster().await;
    estate.must(&prod, &["backup create b"]).await;
    estate.must(&restored, &["backup restore b"]).await;
    let standby = estate.cluster().await;
    let mirror = format!("mirror --from {} --to {} --once", prod.name, standby.name);
    estate.run(&mirror).await.says(0, "");

    for cluster in [&prod, &restored, &standby] {
        let both = ["client/press", "client/lathe"];
        assert_eq!(publishers(cluster, "readings", "hall").await, both);
        assert_eq!(publishers(cluster, "users", "press").await, both[..1]);
        assert_eq!(publishers(cluster, "users", "lathe").await, both[1..]);
        let described = estate.on(cluster, "topic describe readings --json").await;
        described.says(0, r#""store_publisher":true"#);
    }
}
