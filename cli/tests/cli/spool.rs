//! `pub --spool` and `spool`: what they print, and their exit statuses. The conformance suite kills
//! them.

use std::net::UdpSocket;

use crate::messages::cluster;
use crate::process::{CommandOutput, Home, assert_keys};

const STATUS: [&str; 13] = [
    "topic",
    "accepted",
    "waiting",
    "oldest",
    "bytes",
    "bytes_max",
    "blocked",
    "error",
    "dropped",
    "rejected",
    "damaged",
    "maybe_repeated",
    "lost_by_cluster",
];

/// Runs a command whose only server never answers.
fn offline(home: &Home, line: &str, input: &str) -> CommandOutput {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let line = format!(
        "{line} --servers {} --set client.connect_timeout_ms=100 \
         --set client.request_timeout_ms=5000",
        silent.local_addr().unwrap()
    );
    home.run_with_input(&line.split(' ').collect::<Vec<_>>(), input)
}

fn run(home: &Home, line: &str) -> CommandOutput {
    home.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_says(ran: &CommandOutput, code: i32, texts: &[&str]) {
    let printed = format!("{}{}", ran.stdout, ran.stderr);
    assert!(
        ran.code == code && texts.iter().all(|text| printed.contains(text)),
        "{ran:?}"
    );
}

#[quorate_tests::test]
fn waiting_messages_are_reported_and_drained_later() {
    let home = Home::new();
    let _dev = cluster(&home);
    let ran = offline(&home, "-q pub readings --stdin-lines --spool out", "a\nb\n");
    assert_says(
        &ran,
        0,
        &[
            "not in the topic readings yet: 2 messages",
            "QRT-0801",
            "quorate spool drain out",
        ],
    );
    let waiting = ["readings: 2 waiting of 2 accepted", "oldest", "QRT-0801"];
    assert_says(&run(&home, "spool status out"), 0, &waiting);
    assert_keys(&home.json(&["spool", "status", "out"]), &STATUS);
    assert_says(
        &offline(&home, "spool drain out --timeout 1ms", ""),
        124,
        &["2 messages waiting"],
    );
    assert_says(&run(&home, "spool drain out"), 0, &["2 messages forwarded"]);
    assert_says(
        &run(&home, "pub readings c --spool out"),
        0,
        &["1 message accepted by the spool, nothing waits"],
    );
    assert_eq!(
        run(&home, "sub readings --from earliest --until tail").stdout,
        "a\nb\nc\n"
    );

    assert_says(
        &run(&home, "pub readings d --partition 99 --spool out"),
        3,
        &["rejected: 1 message"],
    );
    assert_eq!(home.json(&["spool", "rejected", "out"])["value"], "d");
    home.json(&["topic", "delete", "readings", "--yes"]);
    assert_says(
        &run(&home, "pub readings e --spool out"),
        0,
        &["1 message waiting", "blocked: QRT-040A"],
    );
    assert_says(
        &run(&home, "spool status out"),
        1,
        &["blocked: QRT-040A", "topic create readings"],
    );
    assert_says(&run(&home, "spool drain out"), 1, &["error[QRT-040A]"]);

    let small =
        "--spool small --drain-timeout 0 --set spool.bytes_max=64KiB --set spool.full_timeout_ms=0";
    let full = offline(
        &home,
        &format!("pub t --sequence --count 50000 {small}"),
        "",
    );
    assert_says(&full, 3, &["error[QRT-080B]", "accepted before"]);
    let large = offline(
        &home,
        &format!("pub t --stdin-lines {small}"),
        &"x".repeat(40_000),
    );
    assert_says(&large, 1, &["message 0", "QRT-0409"]);
    assert_says(
        &run(&home, "pub other x --spool out"),
        2,
        &["belongs to the topic readings"],
    );
    assert_says(&run(&home, "spool status ."), 1, &["is not a spool"]);
}

#[quorate_tests::test]
fn messages_that_the_cluster_lacks_end_with_status_3() {
    let home = Home::new();
    let _dev = cluster(&home);
    let recreate = || {
        assert_says(&run(&home, "topic delete readings -y"), 0, &[]);
        assert_says(&run(&home, "spool drain out"), 1, &["QRT-040A"]);
        assert_says(&run(&home, "topic create readings"), 0, &[]);
    };
    for line in ["pub readings a --spool out", "pub readings b --spool out"] {
        assert_says(&run(&home, line), 0, &["nothing waits"]);
    }
    recreate();
    let lacks = [
        "lost_by_cluster: 2 messages",
        "but the topic lacks 2 messages",
    ];
    assert_says(&run(&home, "spool drain out"), 3, &lacks);
    assert_says(
        &run(&home, "pub readings c --spool out"),
        0,
        &["nothing waits"],
    );
    recreate();
    assert_says(
        &run(&home, "pub readings d --spool out"),
        3,
        &["lost_by_cluster: 1 message"],
    );
    assert_says(&run(&home, "spool drain out"), 0, &["0 messages forwarded"]);
}

#[cfg(feature = "tools")]
#[quorate_tests::test]
fn bench_measures_a_spool_and_deletes_it() {
    let home = Home::new();
    std::fs::create_dir(home.path("disk")).unwrap();
    let ran = run(
        &home,
        "bench pub --nodes 1 --spool disk --messages 2000 --size 64B --keys 9 --partitions 2 --json",
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    for rate in ["accepted_per_s", "drained_per_s", "producer_per_s"] {
        assert!(ran.objects()[0][rate].as_f64().unwrap() > 0.0, "{ran:?}");
    }
    assert_eq!(std::fs::read_dir(home.path("disk")).unwrap().count(), 0);
}

#[quorate_tests::test]
fn messages_that_never_reach_the_topic_are_counted_once() {
    let home = Home::new();
    let _dev = cluster(&home);
    let lines = format!("{}\n", "x".repeat(2_000)).repeat(6) + "last\n";
    home.json(&[
        "topic",
        "create",
        "small",
        "--set",
        "topic.record_bytes_max=1KiB",
    ]);
    let publish = |line: &str, input: &str| {
        let line = format!("{line} --stdin-lines --set spool.bytes_max=64KiB");
        offline(&home, &line, input)
    };
    assert_says(
        &publish("pub small --spool out", &lines),
        0,
        &["7 messages"],
    );
    let blocked = run(&home, "spool drain out");
    assert_says(&blocked, 1, &["rejected: 4 messages", "3 messages waiting"]);
    std::fs::remove_file(home.path("out/rejected")).unwrap();
    assert_says(&run(&home, "spool drain out"), 3, &["1 message forwarded"]);

    let dropping = "pub small --spool tiny --set spool.when_full=drop_oldest";
    assert_says(&publish(dropping, &lines.repeat(10)), 3, &["dropped: "]);
    assert_says(&run(&home, "spool rejected ."), 1, &["not a spool"]);
    assert_says(&run(&home, "spool status none"), 1, &["not a directory"]);
}
