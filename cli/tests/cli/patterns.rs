//! `sub` with patterns, `--ordered-within` and `--show-clock`, with a real broker.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::messages::cluster;
use crate::process::{Home, JsonProcess};

#[quorate_tests::test]
fn pattern_prints_a_topic_that_is_created_later() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["pub", "orders.eu", "first"]);
    let sub = ["sub", "orders.*", "--from", "earliest", "--json"];
    let mut sub = JsonProcess::start(&mut home.command(&sub));
    assert_eq!(sub.next()["topic"], "orders.eu");
    home.json(&["pub", "other", "unwanted"]);
    home.json(&["pub", "orders.us", "second"]);
    assert_eq!(sub.next()["topic"], "orders.us");
    let many = [&["sub"][..], &["orders.*"; 65]].concat();
    let refused = home.run(&many);
    assert!(refused.stderr.contains("at most 64 names"), "{refused:?}");
}

#[quorate_tests::test]
fn history_of_topics_is_printed_in_the_order_of_time() {
    let home = Home::new();
    let _dev = cluster(&home);
    let topics = ["p.b", "p.b", "audit", "p.a", "p.a", "p.b", "audit"];
    for (number, topic) in topics.into_iter().enumerate() {
        home.json(&["pub", topic, &number.to_string()]);
    }
    let range = ["--from", "earliest", "--until", "tail"];
    let sub = [
        &["sub", "p.*", "audit", "--ordered-within", "30s"][..],
        &range,
    ]
    .concat();
    let ordered = home.run(&sub);
    assert_eq!(ordered.stdout, "0\n1\n2\n3\n4\n5\n6\n", "{ordered:?}");
    assert!(!ordered.stderr.contains("late"), "{ordered:?}");
}

#[quorate_tests::test]
fn show_clock_prints_the_time_of_the_producer() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["pub", "orders", "apples"]);
    let sub = [
        "sub",
        "orders",
        "--from",
        "earliest",
        "--count",
        "1",
        "--show-clock",
    ];
    let line = home.run(&sub).stdout;
    let difference = line.strip_prefix("[producer ");
    let difference = difference.and_then(|rest| rest.strip_suffix(" ms] apples\n"));
    let millis: f64 = difference.expect(&line).parse().unwrap();
    assert!(millis.abs() < 60_000.0, "one machine has one clock: {line}");
    let record = home.json(&sub);
    assert!(record["producer_timestamp"].is_string(), "{record}");
}

#[quorate_tests::test]
fn late_record_is_reported_on_standard_error() {
    let (home, till) = (Home::new(), Home::new());
    let _dev = cluster(&home);
    let token = home.json(&["cert", "token", "--name", "till"]);
    till.json(&["join", token["token"].as_str().unwrap()]);
    home.json(&["pub", "p.closed", "earlier"]);
    home.json(&["pub", "p.open", "later"]);
    // A topic that the client may not consume joins when it may.
    let denied = home.json(&["acl", "deny", "client/till", "consume", "p.closed"]);
    let sub = [
        "sub",
        "p.*",
        "--from",
        "earliest",
        "--ordered-within",
        "50ms",
    ];
    let mut sub = till.command(&[&sub[..], &["--count", "2", "--timeout", "60s"]].concat());
    let pipes = sub.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut sub = pipes.spawn().unwrap();
    let mut lines = BufReader::new(sub.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "later");
    let rule = denied["rules"][0]["id"].to_string();
    assert_eq!(home.run(&["acl", "remove", &rule]).code, 0);
    assert_eq!(lines.next().unwrap().unwrap(), "earlier");
    let stderr = String::from_utf8(sub.wait_with_output().unwrap().stderr).unwrap();
    assert!(stderr.contains("p.closed/0@0 is late"), "{stderr}");
    assert!(!stderr.contains("p.open"), "{stderr}");
}
