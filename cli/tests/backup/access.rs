//! Who may make a backup, and who has access after its restore.

use std::fs;

use quorate_certs::Role;
use quorate_copy::{AccessPoint, Backup, Store};
use quorate_tests::{LogDir, copy_dir, flip, now};

use crate::estate::{Cluster, Estate};

async fn rules(cluster: &Cluster) -> Vec<String> {
    let rules = AccessPoint::of(&cluster.client).await.unwrap().rules;
    let texts = rules.iter().map(|rule| {
        let effect = if rule.denies { "deny" } else { "allow" };
        format!("{effect} {} {} {}", rule.principals, rule.actions, rule.on)
    });
    let mut texts: Vec<_> = texts.collect();
    texts.sort();
    texts
}

#[quorate_tests::test]
async fn restore_behind_a_standby_is_refused_before_any_change() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    let mirror = format!(
        "mirror --from {} --to {} --once --rules",
        prod.name, standby.name
    );
    let setup = [
        "topic create orders",
        "backup create old",
        "acl deny client/mal all orders",
        "pub orders first",
    ];
    estate.must(&prod, &setup).await;
    estate.run(&mirror).await.says(0, "");
    for options in ["--dry-run", "--rules"] {
        let line = format!("backup restore old {options}");
        estate
            .on(&standby, &line)
            .await
            .says(1, "holds another state");
    }
    assert_eq!(rules(&standby).await, rules(&prod).await);
}

#[quorate_tests::test]
async fn backup_right_makes_the_backup_of_an_administrator() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    let setup = [
        "topic create orders --partitions 2",
        "pub orders --sequence --count 9",
        "sub orders --group billing --from earliest --count 4",
        "acl allow client/backup backup *",
        "acl allow client/shop consume --group billing",
        "acl remove 1",
        "quota set client/shop --publish 1MiB/s",
        "quota set topic:orders --partitions 1",
        "cert revoke client/laptop --ban",
        "backup create of-admin",
    ];
    estate.must(&prod, &setup).await;
    let identity = estate.issue(Role::Client, "backup");
    estate.add_context("reader", &prod, &identity).await;
    let create = "--context reader backup create of-reader";
    estate.run(create).await.says(0, "1 topic, 1 group");
    let mut points = Vec::new();
    for name in ["of-admin", "of-reader"] {
        let backup = Backup::open(Store::directory(estate.path(name))).await;
        let mut point = backup.unwrap().point(1).await.unwrap();
        // The header of a data file has the time of its round.
        point.topics[0].files.sha256.clear();
        for partition in &mut point.topics[0].partitions {
            partition.read_us = 0;
        }
        points.push((point.topics, point.groups, point.access));
    }
    assert_eq!(points[0], points[1]);
    let mirror = format!("mirror --from reader --to {} --once --rules", standby.name);
    estate.run(&mirror).await.says(0, "");
    assert_eq!(rules(&standby).await, rules(&prod).await);
    estate
        .on(&standby, "quota list")
        .await
        .says(0, "topic:orders");

    // The restore needs a topic that the rules of the backup deny to administrators.
    let setup = ["acl deny admin/* all orders"];
    let mut orders = prod.values("orders").await;
    estate.must(&prod, &setup).await;
    estate.run(create).await.says(0, "1 topic");
    let new = estate.cluster().await;
    estate.must(&new, &["backup restore of-reader"]).await;
    assert_eq!(rules(&new).await, rules(&prod).await);
    let reader = new.admit(&identity).await.unwrap();
    let mut restored = Vec::new();
    for partition in 0..2 {
        let page = reader.read("orders").partition(partition).offsets(..).await;
        let records = page.unwrap().records.into_iter();
        restored.extend(records.map(|record| record.text().unwrap().to_owned()));
    }
    orders.sort();
    restored.sort();
    assert_eq!(restored, orders);
}

#[quorate_tests::test]
async fn restore_adds_later_revocations_but_not_its_own() {
    let estate = Estate::new();
    let (prod, new) = (estate.cluster().await, estate.cluster().await);
    let laptop = estate.issue(Role::Client, "laptop");
    let former = estate.issue(Role::Admin, "former");
    let setup = ["topic create orders", "pub orders first", "backup create b"];
    estate.must(&prod, &setup).await;
    let before = quorate_json::timestamp(now());
    let harm = [
        "pub orders harm",
        "cert revoke client/laptop --ban",
        "cert revoke admin/former",
        "backup create b",
    ];
    estate.must(&prod, &harm).await;

    estate.add_context("former", &new, &former).await;
    for option in ["--dry-run", ""] {
        let line = format!("--context former backup restore b --point 1 {option}");
        let refused = estate.run(&line).await;
        refused.says(1, "revokes the certificate of admin/former");
    }
    let texts = [
        ("QUORATE_CLIENT__CERT_PEM", &former.cert_file),
        ("QUORATE_CLIENT__KEY_PEM", former.key_file.as_ref().unwrap()),
    ];
    let texts = texts.map(|(name, file)| (name, fs::read_to_string(file).unwrap()));
    let line = format!("--context {} backup restore b --point 1", new.name);
    let refused = estate.run_with(&line, &texts).await;
    refused.says(1, "revokes the certificate of admin/former");
    assert!(new.admit(&former).await.is_some());
    let line = format!("backup restore b --until {before} --topics orders");
    estate.on(&new, &line).await.says(0, "with 2 revocations");
    assert_eq!(new.values("orders").await, ["first"]);
    assert!(new.admit(&laptop).await.is_none() && new.admit(&former).await.is_none());

    // The source itself knows that the ban was lifted.
    let lifted = [
        "cert revoke client/laptop --undo",
        "backup restore b --topics orders --as again",
        "backup create b",
    ];
    estate.must(&prod, &lifted).await;
    assert!(prod.admit(&laptop).await.is_some());
    fs::write(estate.path("b/points/000000000003.json"), "damaged").unwrap();
    let line = "backup restore b --point 1 --topics orders --as third";
    let restored = estate.on(&new, line).await;
    restored.says(3, "the newest revocations may be missing");
}

#[quorate_tests::test]
async fn damaged_metadata_never_opens_a_cluster() {
    let estate = Estate::new();
    let (prod, laptop) = (estate.cluster().await, estate.issue(Role::Client, "laptop"));
    let setup = [
        "topic create orders",
        "pub orders first",
        "acl allow client/shop all orders --note THIS-ENTRY",
        "acl remove 1",
        "cert revoke client/laptop --ban",
        "topic create later",
        "backup create b",
        "pub orders second",
    ];
    estate.must(&prod, &setup).await;
    let data = prod.stop().await;
    copy_dir(&estate.path(&data), &estate.path("intact"));
    let log = LogDir::holding(&estate.path(&data), b"THIS-ENTRY");
    let (segment, at) = log.place_of(b"THIS-ENTRY").unwrap();
    flip(&segment, at);
    let recover = format!("cluster recover --data {data} --into rescue");
    let recovered = estate.run(&recover).await;
    recovered.says(3, "may have removed it: allow * all,monitor *");

    let (both, alone) = (estate.cluster().await, estate.cluster().await);
    let restored = estate.on(&both, "backup restore rescue b").await;
    restored.says(3, "rescue: its metadata is damaged");
    assert_eq!(both.values("orders").await, ["first", "second"]);
    assert_eq!(
        rules(&both).await,
        [
            "allow client/shop all orders",
            "deny client/* all unnamed.*"
        ]
    );
    assert!(both.admit(&laptop).await.is_none());
    let restored = estate.on(&alone, "backup restore rescue").await;
    restored.says(3, "the restore closes the cluster");
    assert_eq!(rules(&alone).await, [""; 0]);

    let recover = |into| format!("cluster recover --data intact --into {into}");
    estate.run(&recover("own")).await.says(0, "2 topics");
    let other = estate.path(&alone.stop().await);
    fs::remove_dir_all(estate.path("intact/state")).unwrap();
    copy_dir(&other.join("state"), &estate.path("intact/state"));
    let foreign = estate.run(&recover("foreign")).await;
    foreign.says(3, "state/partitions: it belongs to another data directory");
    let mut lines = foreign.stdout.lines();
    assert!(lines.any(|line| line.starts_with("orders/0: ") && line.contains("another data")));
}

#[quorate_tests::test]
async fn restore_widens_no_access_in_silence() {
    const DENY: &str = "deny client/mal all orders";
    let estate = Estate::new();
    let (prod, new) = (estate.cluster().await, estate.cluster().await);
    let setup = [
        "topic create orders",
        "backup create old",
        "backup create b",
        "acl deny client/mal all orders",
        "acl allow client/shop all orders",
        "acl remove 1",
        "backup create b",
    ];
    estate.must(&prod, &setup).await;
    let earlier = estate
        .on(&new, "backup restore b --point 1 --dry-run")
        .await;
    earlier.says(3, "the restored rules have `allow '*' all,monitor '*'`");
    earlier.says(3, &format!("adding the rule `{DENY}`"));
    let exact = estate
        .on(&new, "backup restore b --point 1 --rules --dry-run")
        .await;
    exact.says(
        3,
        &format!("`quorate acl {DENY} --context {}` adds it", new.name),
    );

    estate
        .must(
            &new,
            &[
                "backup restore b --topics orders",
                "topic delete orders --yes",
            ],
        )
        .await;
    assert_eq!(rules(&new).await, rules(&prod).await);
    let older = estate.on(&new, "backup restore old").await;
    older.says(3, "the cluster keeps its access rules");
    assert_eq!(rules(&new).await, rules(&prod).await);

    estate.must(&new, &["topic delete orders --yes"]).await;
    estate
        .on(&new, "backup restore b --point 1 --rules")
        .await
        .says(3, DENY);
    estate.must(&new, &["topic delete orders --yes"]).await;
    estate
        .on(&new, "backup restore b --point 1")
        .await
        .says(3, DENY);
    assert_eq!(rules(&new).await, ["allow * all,monitor *", DENY]);
    let renamed = estate
        .on(&new, "backup restore b --topics orders --as again")
        .await;
    estate
        .run(&renamed.suggested("quorate acl deny"))
        .await
        .says(0, "");
    let added = "deny client/mal all again".to_owned();
    assert!(rules(&new).await.contains(&added));
}

#[quorate_tests::test]
async fn failback_removes_no_denial_and_names_what_it_allows() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    let mirror = |from: &Cluster, to: &Cluster| {
        format!(
            "mirror --from {} --to {} --once --rules",
            from.name, to.name
        )
    };
    let late = [
        "topic create orders",
        "acl allow client/shop all orders",
        "acl remove 1",
    ];
    estate.must(&prod, &late).await;
    estate.run(&mirror(&prod, &standby)).await.says(0, "");
    let deny = "acl deny client/mal all orders";
    let late = [
        deny,
        "acl remove 2",
        "cert revoke client/eve --ban",
        "cluster fence",
        "topic delete orders --yes",
    ];
    estate.must(&prod, &late).await;
    estate.must(&standby, &["topic promote orders --yes"]).await;
    let back = mirror(&standby, &prod);
    estate
        .run(&back)
        .await
        .says(2, "lack `deny client/mal all orders`");
    assert_eq!(rules(&prod).await, ["deny client/mal all orders"]);
    estate.must(&standby, &[deny]).await;
    estate
        .run(&back)
        .await
        .says(3, "have `allow client/shop all orders`");
    estate.run(&back).await.says(0, "to ban it in both");
    assert_eq!(rules(&prod).await, rules(&standby).await);
}
