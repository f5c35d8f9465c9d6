//! What each release has stored opens, whole: its data directories, its backup and its spool.
//! `tests/releases/store` has made the archives, and says what is in them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use quorate::{Client, Message};
use quorate_protocol::internal::levels::{BALANCING_LEVEL, BOUNDARY_LEVEL};
use quorate_protocol::{FEATURE_LEVELS, GroupOwner, LEVEL_MIN, Text};
use quorate_tests::{Brokers, ClusterPlan, eventually};

use crate::operator::{Operator, contents, stored};

const BROKERS: [u16; 3] = [1, 2, 3];
/// A broker notices that the directory of a killed one is a copy.
const UNPACKED: &[&str] = &["--accept-copy"];
const ORDERS_PER_PARTITION: u64 = 150;
/// The first release with consumer groups, compacted topics and access rules.
const WITH_GROUPS: u16 = 2;
/// The first release with backups, spools and quotas.
const WITH_BACKUPS: u16 = 3;
/// The first release with stored publishers and owners of groups.
const WITH_OWNERS: u16 = 10;
/// The messages of the topic `grown` from before it got its second partition.
const BEFORE_GROWTH: u64 = 8;

fn archive(minor: u16) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../tests/releases/0.{minor}.tar.gz"))
}

/// Unpacks an archive into the operator's directory. The brokers have new certificates and ports.
fn unpack(minor: u16, operator: &Operator) -> Brokers {
    let file = GzDecoder::new(File::open(archive(minor)).unwrap());
    tar::Archive::new(file).unpack(operator.path("")).unwrap();

    let plan = ClusterPlan::of(3);
    for id in BROKERS {
        let directory = plan.data_dir(id);
        fs::create_dir_all(directory.parent().unwrap()).unwrap();
        fs::rename(operator.path(&format!("broker-{id}")), directory).unwrap();
    }
    plan.stopped()
}

/// Kills one broker before the level is raised, and all of them right after it.
async fn crash_around_the_raise(brokers: &mut Brokers, minor: u16) {
    let level_file = brokers.data_dir(1).join("level");
    // Level 1 has no file.
    let stored_level = fs::read(&level_file).ok();

    // Without a majority, it cannot get further.
    brokers
        .kill_when_logged(&[1], UNPACKED, "waiting for the metadata group")
        .await;
    assert_eq!(fs::read(&level_file).ok(), stored_level);

    if minor < LEVEL_MIN {
        let raised = "the cluster has a new feature level";
        brokers.kill_when_logged(&BROKERS, UNPACKED, raised).await;
        // The file follows the log, so a crash may leave the old one.
        match (stored_level, level_file.exists()) {
            (Some(text), _) => fs::write(&level_file, text).unwrap(),
            (None, true) => fs::remove_file(&level_file).unwrap(),
            (None, false) => {}
        }
    }
}

async fn check_orders(client: &Client) {
    let orders = stored(client, "orders").await;
    assert_eq!(orders.len() as u64, 2 * ORDERS_PER_PARTITION);

    let producer = client.producer("orders").await.unwrap();
    for ((partition, offset), record) in orders {
        assert_eq!(record.text(), Some(format!("{offset:08000}").as_str()));
        assert_eq!(record.key, Some(format!("key-{partition}").into()));
        assert_eq!(record.headers.get("origin"), Some(&b"store"[..]));

        // Some of these ids are in files, and the last ones only in the log.
        if offset % 10 == 9 {
            let again = Message::new("again").id(record.id.unwrap());
            let delivery = producer.send(again.partition(partition)).await.unwrap();
            let receipt = delivery.await.unwrap();
            assert!(receipt.duplicate, "{partition}@{offset}");
            assert_eq!(receipt.offset, Some(record.offset));
        }
    }
}

async fn check_groups_and_keys(client: &Client) {
    let price = client.get("prices", "apple").await.unwrap().unwrap();
    assert_eq!(price.text(), Some("new"));

    let admin = client.admin();
    let billing = admin.group("billing").await.unwrap();
    assert_eq!(billing.partitions[0].committed.get(), 2);
    let parked = admin.list_parked("crew", None).await.unwrap().records;
    assert!(
        parked.iter().map(|job| job.offset.get()).eq([1]),
        "{parked:?}"
    );
    let crew = admin.group("crew").await.unwrap();
    assert_eq!(crew.partitions[0].lag, 0, "{crew:?}");
}

async fn check_owners(client: &Client, minor: u16) {
    let groups = client.copies().groups().await.unwrap();
    let owners: Vec<_> = groups.into_iter().map(|group| group.owner).collect();

    // In the order of their names: `billing`, `crew` and `owned`.
    if minor < WITH_OWNERS {
        assert_eq!(owners, [GroupOwner::Shared, GroupOwner::Shared]);
    } else {
        let shop = GroupOwner::Application(Text::clipped("client/shop"));
        assert_eq!(owners, [GroupOwner::Unclaimed, GroupOwner::Unclaimed, shop]);
    }
}

async fn check_publishers(client: &Client) {
    client
        .publish("signed", Message::new("third"))
        .await
        .unwrap();

    let signed = stored(client, "signed").await;
    let publishers: Vec<_> = signed
        .values()
        .map(|one| one.publisher.as_deref())
        .collect();
    let shop = Some("client/shop");
    assert_eq!(publishers, [shop, shop, Some("admin/admin")]);
}

async fn check_boundaries(client: &Client) {
    let grown = client.copies().growths().await.unwrap();
    let growths = grown.values().flat_map(|growths| growths.list.iter());
    let growths: Vec<_> = growths
        .map(|one| (one.partitions, one.boundaries[0].get()))
        .collect();
    assert_eq!(growths, [(2, BEFORE_GROWTH)]);

    let records = stored(client, "grown").await;
    let has_moved_keys = records.keys().any(|(partition, _)| *partition == 1);
    assert!(has_moved_keys);
    for old in records
        .range(..(0, BEFORE_GROWTH))
        .map(|(_, record)| record)
    {
        let again = Message::new("again").key(old.key.clone().unwrap());
        let receipt = client.publish("grown", again.id(old.id.unwrap())).await;
        assert!(receipt.unwrap().duplicate, "{:?}", old.key);
    }
}

/// What a backup has too, beside the records.
async fn check_features(client: &Client, minor: u16) {
    if minor >= WITH_GROUPS {
        check_groups_and_keys(client).await;
        check_owners(client, minor).await;
    }
    if minor >= WITH_OWNERS {
        check_publishers(client).await;
    }
    if minor >= BOUNDARY_LEVEL {
        check_boundaries(client).await;
    }
}

async fn check_rules_and_quotas(client: &Client, minor: u16) {
    let admin = client.admin();
    let rules = admin.access_rules().await.unwrap().rules;
    let rules: Vec<_> = rules
        .iter()
        .map(|rule| format!("{} {} {}", rule.principals, rule.actions, rule.on))
        .collect();
    let expected = ["* all,monitor *", "client/shop publish orders"];
    assert_eq!(rules, expected[..if minor < WITH_GROUPS { 1 } else { 2 }]);

    let quotas = admin.quotas().await.unwrap().quotas;
    let limits = quotas.iter().map(|quota| quota.connections);
    assert!(limits.eq((minor >= WITH_BACKUPS).then_some(Some(7))));
}

async fn check_spool(operator: &Operator, client: &Client) {
    operator.ok("spool drain spool").await;

    let readings = stored(client, "readings").await;
    let values: Vec<_> = readings.values().filter_map(|one| one.text()).collect();
    assert_eq!(values, ["forwarded", "waits", "waits too"]);
}

/// Restores the backup as it is stored, and then continues it.
async fn check_backup(operator: &Operator, source: &Client, minor: u16) {
    let target = ClusterPlan::of(3).start().await;
    operator.add_context("target", &target).await;
    operator.ok("backup verify backup").await;
    operator
        .ok("backup restore backup --yes --context target")
        .await;

    let restored = target.client().await;
    for topic in ["orders", "jobs"] {
        assert!(
            contents(&restored, topic).await == contents(source, topic).await,
            "{topic}"
        );
    }
    check_features(&restored, minor).await;

    operator.ok("backup create backup --context stored").await;
    operator.ok("backup verify backup").await;
}

async fn check_release(minor: u16) {
    let operator = Operator::new();
    let mut brokers = unpack(minor, &operator);
    crash_around_the_raise(&mut brokers, minor).await;
    brokers.start_with(&BROKERS, UNPACKED).await;

    let client = brokers.client().await;
    let status = client.admin().cluster_status().await.unwrap();
    assert_eq!(status.feature_level, LEVEL_MIN);
    assert!(client.admin().cluster().await.unwrap().id.is_some());
    for id in BROKERS {
        let file = brokers.data_dir(id).join("level");
        eventually("the level in the data directory", async || {
            let text = fs::read_to_string(&file).ok()?;
            (text == format!("{LEVEL_MIN}\n{LEVEL_MIN}\n")).then_some(())
        })
        .await;
    }

    check_orders(&client).await;
    check_rules_and_quotas(&client, minor).await;
    check_features(&client, minor).await;
    if minor >= WITH_BACKUPS {
        operator.add_context("stored", &brokers).await;
        check_spool(&operator, &client).await;
        check_backup(&operator, &client, minor).await;
    }

    // The balancer must not begin to move the data of a cluster that has never had it.
    let balancing = client.admin().balance().await.unwrap().settings;
    assert_eq!(balancing.replicas, minor >= BALANCING_LEVEL);

    brokers.wait_caught_up(&client, "orders").await;
    let finalized = client.admin().finalize().await.unwrap();
    assert_eq!(finalized.changed, LEVEL_MIN < *FEATURE_LEVELS.end());
    brokers.kill_all().await;
    brokers.restart_all().await;
    check_orders(&brokers.client().await).await;
}

macro_rules! releases {
    ($($test:ident: $minor:literal,)*) => {
        $(
            #[quorate_tests::test]
            async fn $test() {
                Box::pin(check_release($minor)).await;
            }
        )*

        #[test]
        fn every_release_is_checked() {
            assert!([$($minor),*].into_iter().eq(1..=LEVEL_MIN));
        }
    };
}

releases! {
    data_of_0_1_opens: 1,
    data_of_0_2_opens: 2,
    data_of_0_3_opens: 3,
    data_of_0_4_opens: 4,
    data_of_0_5_opens: 5,
    data_of_0_6_opens: 6,
    data_of_0_7_opens: 7,
    data_of_0_8_opens: 8,
    data_of_0_9_opens: 9,
    data_of_0_10_opens: 10,
}
