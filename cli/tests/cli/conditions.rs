//! `get`, and `pub` with conditions and deletions, with a real broker.

use crate::messages::cluster;
use crate::process::Home;

#[track_caller]
fn assert_unmet(home: &Home, arguments: &[&str]) {
    let refused = home.run(&[arguments, &["--json"]].concat());
    assert_eq!(refused.code, 1, "{refused:?}");
    let printed = format!("{}{}", refused.stdout, refused.stderr);
    assert!(printed.contains("QRT-040E"), "{printed}");
}

#[quorate_tests::test]
fn get_prints_the_newest_value_until_the_key_is_deleted() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["topic", "create", "users", "--storage", "compacted"]);
    for (key, value) in [("ann", "6"), ("ann", "7"), ("bob", "9")] {
        home.json(&["pub", "users", value, "--key", key]);
    }
    assert_eq!(home.run(&["get", "users", "ann"]).stdout, "7\n");
    assert_eq!(home.json(&["get", "users", "ann"])["offset"], 1);
    home.json(&["pub", "users", "--key", "ann", "--delete"]);
    let deleted = home.run(&["get", "users", "ann"]);
    assert_eq!((deleted.code, deleted.stdout.as_str()), (1, ""));
    assert!(deleted.stderr.contains("no message"), "{deleted:?}");
    assert_eq!(home.run(&["get", "users", "bob"]).stdout, "9\n");
    home.json(&["topic", "create", "orders"]);
    let plain = home.run(&["get", "orders", "ann"]);
    assert!(plain.stderr.contains("is not compacted"), "{plain:?}");
    // Only "there is no value" has the exit status 1.
    assert_eq!(home.run(&["get", "no-such-topic", "ann"]).code, 4);
}

#[quorate_tests::test]
fn key_changes_only_after_the_expected_message() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["topic", "create", "users", "--storage", "compacted"]);
    let change = |value, newest| {
        [
            "pub",
            "users",
            value,
            "--key",
            "ann",
            "--expect-newest",
            newest,
        ]
    };
    assert_eq!(home.json(&change("6", "none"))["offset"], 0);
    assert_unmet(&home, &change("new", "none"));
    assert_eq!(home.json(&change("7", "0"))["offset"], 1);
    assert_unmet(&home, &change("stale", "0"));
    assert_eq!(home.run(&["get", "users", "ann"]).stdout, "7\n");
}

#[quorate_tests::test]
fn messages_are_stored_only_at_the_expected_end() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["topic", "create", "seats"]);
    let two = home.run(&["pub", "seats", "a", "--count", "2", "--expect-end", "0"]);
    assert_eq!(two.code, 0, "{two:?}");
    assert_unmet(&home, &["pub", "seats", "stale", "--expect-end", "1"]);
    home.json(&["pub", "seats", "b", "--expect-end", "2"]);
    assert_eq!(home.run(&["read", "seats"]).stdout, "a\na\nb\n");
}

#[quorate_tests::test]
fn no_line_is_stored_after_an_unmet_expected_end() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["pub", "seats", "other"]);
    for ack in ["quorum", "none"] {
        let lines = [
            "pub",
            "seats",
            "--stdin-lines",
            "--expect-end",
            "0",
            "--ack",
            ack,
        ];
        let refused = home.run_with_input(&lines, "a\nb\nc\n");
        assert_eq!(refused.code, 1, "{refused:?}");
        assert!(refused.stderr.contains("no later message"), "{refused:?}");
    }
    assert_eq!(home.run(&["read", "seats"]).stdout, "other\n");
}

#[quorate_tests::test]
fn atomic_lines_are_stored_together_or_not_at_all() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["topic", "create", "seats", "--partitions", "3"]);
    let first = home.json(&["pub", "seats", "first", "--key", "ann"]);
    let partition = home.run(&["topic", "partition", "seats", "ann"]).stdout;
    let partition = partition.trim_end();
    assert_eq!(partition.parse::<u64>().ok(), first["partition"].as_u64());
    let publish = |options: &[&str], input: &str| {
        let command = ["pub", "seats", "--atomic", "--stdin-lines"];
        home.run_with_input(
            &[&command[..], &["--partition", partition], options].concat(),
            input,
        )
    };
    let stale = publish(&["--expect-end", "0"], "a\nb\n");
    assert_eq!((stale.code, stale.stdout.as_str()), (1, ""), "{stale:?}");
    let large = format!("{}\n", "x".repeat(700_000)).repeat(2);
    assert_eq!(publish(&[], &large).code, 1);
    assert_eq!(publish(&[], "").code, 2);
    let id = "00000000-0000-4000-8000-000000000001";
    for duplicates in [0, 2] {
        let stored = publish(&["--expect-end", "1", "--id", id], "a\nb\n");
        assert_eq!(stored.code, 0, "{stored:?}");
        assert_eq!(stored.stdout.matches("duplicate").count(), duplicates);
    }
    assert_eq!(publish(&["--id", id], "a\nb\nc\n").code, 1);
    let read = home.run(&["read", "seats", "--partition", partition]);
    assert_eq!(read.stdout, "first\na\nb\n");
}
