//! `topic create|list|describe|delete` with a real broker.

use crate::process::{Home, JsonProcess, assert_keys};

const LISTED: [&str; 9] = [
    "name",
    "partitions",
    "replicas",
    "storage",
    "flush",
    "ack",
    "records",
    "bytes",
    "subscribers",
];

pub(crate) fn cluster(home: &Home) -> JsonProcess {
    let mut dev = JsonProcess::start(&mut home.command(&[
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--json",
    ]));
    dev.event("ready");
    dev
}

const PARTITION: [&str; 9] = [
    "partition",
    "leader",
    "preferred",
    "term",
    "replicas",
    "in_sync",
    "start_offset",
    "high_watermark",
    "bytes",
];

#[quorate_tests::test]
fn topic_is_created_once() {
    let home = Home::new();
    let _dev = cluster(&home);
    let create = ["topic", "create", "orders", "--partitions", "2"];
    let created = home.json(&create);
    assert_keys(
        &created,
        &["topic", "id", "partitions", "replicas", "created"],
    );
    assert_eq!(
        (&created["partitions"], &created["created"]),
        (&2.into(), &true.into())
    );
    assert_eq!(created["id"].as_str().unwrap().len(), 36);
    let ran = home.run(&[&create[..], &["--json"]].concat());
    assert_eq!((ran.code, &ran.error()["code"]), (1, &"QRT-040C".into()));
    let again = home.json(&[&create[..], &["--if-not-exists"]].concat());
    assert_eq!(
        (&again["created"], &again["id"]),
        (&false.into(), &created["id"])
    );
}

#[quorate_tests::test]
fn list_and_describe_show_settings_and_records() {
    let home = Home::new();
    let _dev = cluster(&home);
    let retention = ["--retention-time", "1h", "--retention-bytes", "1MiB"];
    let create = [
        &["topic", "create", "orders", "--partitions", "2"][..],
        &retention,
    ]
    .concat();
    let created = home.json(&create);
    for partition in ["0", "1", "1"] {
        assert_eq!(
            home.run(&["pub", "orders", "x", "--partition", partition])
                .code,
            0
        );
    }
    let listed = home.json(&["topic", "list"])["topics"][0].clone();
    assert_keys(&listed, &LISTED);
    assert_eq!(
        (&listed["name"], &listed["records"]),
        (&"orders".into(), &3.into())
    );
    assert_eq!(
        (&listed["storage"], &listed["flush"]),
        (&"file".into(), &"batch".into())
    );

    let described = home.json(&["topic", "describe", "orders"]);
    assert_eq!(described["retention_time_ms"], 3_600_000);
    assert_eq!(described["retention_bytes"], 1_048_576);
    assert_eq!(described["id"], created["id"]);
    let partition = &described["partition_list"][1];
    assert_keys(partition, &PARTITION);
    assert_eq!(
        (&partition["leader"], &partition["high_watermark"]),
        (&1.into(), &2.into())
    );
}

#[quorate_tests::test]
fn deleted_topic_is_not_listed() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(home.run(&["topic", "create", "orders"]).code, 0);
    let dry = home.json(&["topic", "delete", "orders", "--dry-run"]);
    assert_eq!(
        dry,
        serde_json::json!({"topic": "orders", "deleted": false})
    );
    let deleted = home.json(&["topic", "delete", "orders", "-y"]);
    assert_eq!(
        deleted,
        serde_json::json!({"topic": "orders", "deleted": true})
    );
    assert_eq!(
        home.json(&["topic", "list"]),
        serde_json::json!({"topics": []})
    );
    let ran = home.run(&["topic", "delete", "orders", "--json"]);
    assert_eq!((ran.code, &ran.error()["code"]), (1, &"QRT-040A".into()));
}

#[quorate_tests::test]
fn dry_run_creates_no_topic() {
    let home = Home::new();
    let _dev = cluster(&home);
    let planned = home.json(&["topic", "create", "orders", "--dry-run"]);
    assert_eq!(
        (&planned["id"], &planned["created"]),
        (&serde_json::Value::Null, &false.into())
    );
    assert_eq!(
        home.json(&["topic", "list"]),
        serde_json::json!({"topics": []})
    );
}

#[quorate_tests::test]
fn invalid_topic_is_refused_with_a_message() {
    let home = Home::new();
    let _dev = cluster(&home);
    for arguments in [
        &["--replicas", "3"][..],
        &["--partitions", "0"],
        &["--storage", "tape"],
    ] {
        let ran = home.run(&[&["topic", "create", "orders", "--json"], arguments].concat());
        assert!(
            ran.code == 1 || ran.code == 2,
            "{arguments:?}: {}",
            ran.stdout
        );
        assert_ne!(ran.error()["message"], "", "{arguments:?}");
    }
    for name in ["__quorate", "a/b", ""] {
        assert_eq!(home.run(&["topic", "create", name]).code, 2, "{name:?}");
    }
    assert_eq!(
        home.json(&["topic", "list"]),
        serde_json::json!({"topics": []})
    );
}

#[quorate_tests::test]
fn error_names_the_missing_topic() {
    let home = Home::new();
    let _dev = cluster(&home);
    for arguments in [&["topic", "describe", "nope"][..], &["read", "nope"]] {
        let ran = home.run(&[arguments, &["--json"]].concat());
        assert_eq!(
            (ran.code, &ran.error()["code"]),
            (1, &"QRT-040A".into()),
            "{}",
            ran.stderr
        );
        assert!(ran.error()["message"].as_str().unwrap().contains("nope"));
    }
}

#[quorate_tests::test]
fn topic_is_created_by_a_publisher_only_and_announced() {
    let home = Home::new();
    let _dev = cluster(&home);
    for arguments in [&["sub", "orders"][..], &["read", "orders"]] {
        let ran = home.run(&[arguments, &["--json"]].concat());
        assert_eq!((ran.code, &ran.error()["code"]), (1, &"QRT-040A".into()));
        assert_eq!(ran.error()["help"], "quorate topic create orders");
    }
    assert_eq!(
        home.json(&["topic", "list"])["topics"],
        serde_json::json!([])
    );

    let ran = home.run(&["pub", "orders", "x"]);
    assert!(
        ran.stderr
            .contains("`orders` did not exist and was created"),
        "{}",
        ran.stderr
    );
    let ran = home.run(&["pub", "orders", "x"]);
    assert!(!ran.stderr.contains("created"), "{}", ran.stderr);
    let ran = home.run(&["pub", "ordres", "x"]);
    assert!(
        ran.stderr.contains("if you meant orders: "),
        "{}",
        ran.stderr
    );
}

#[quorate_tests::test]
fn unknown_topic_is_answered_with_similar_ones() {
    let home = Home::new();
    let never = ["--set", "limits.auto_create_partitions=0"];
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&[&dev[..], &never].concat()));
    dev.event("ready");
    assert_eq!(home.run(&["topic", "create", "orders"]).code, 0);
    for arguments in [
        &["pub", "ordres", "x"][..],
        &["sub", "ordres"],
        &["read", "ordres"],
        &["topic", "describe", "ordres"],
        &["topic", "delete", "ordres", "-y"],
    ] {
        let ran = home.run(&[arguments, &["--json"]].concat());
        let error = ran.error();
        assert_eq!((ran.code, &error["code"]), (1, &"QRT-040A".into()));
        let told = "there is no topic ordres; similar: orders";
        assert!(
            error["message"].as_str().unwrap().ends_with(told),
            "{error}"
        );
        assert!(
            error["help"]
                .as_str()
                .unwrap()
                .contains("quorate topic create"),
            "{error}"
        );
    }
}

#[quorate_tests::test]
fn oldest_records_are_deleted() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["topic", "create", "orders"]);
    home.run(&["pub", "orders", "apples", "--count", "5"]);
    let delete = ["topic", "delete-records", "orders", "--before", "offset:3"];
    let planned = home.json(&[&delete[..], &["--dry-run"]].concat());
    let deleted = home.json(&delete);
    assert_eq!(
        (&planned["changed"], &planned["partitions"]),
        (&false.into(), &deleted["partitions"])
    );
    let ranges = serde_json::json!([{"partition": 0, "from": 0, "to": 3}]);
    assert_eq!(
        (&deleted["changed"], &deleted["partitions"]),
        (&true.into(), &ranges)
    );
    let left = home.run(&["read", "orders", "--json"]).stdout;
    assert_eq!(left.matches("\"apples\"").count(), 2, "{left}");
}

#[quorate_tests::test]
fn dots_name_no_new_topic_or_group() {
    let home = Home::new();
    let _dev = crate::messages::cluster(&home);
    for kind in ["topic", "group"] {
        for name in [".", ".."] {
            let refused = home.run(&[kind, "create", name]);
            assert!(refused.stderr.contains("cannot be a name"), "{refused:?}");
        }
    }
}
