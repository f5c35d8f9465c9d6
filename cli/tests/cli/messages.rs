//! `pub`, `sub`, `read` and `doctor` with a real broker over mutual TLS.

use rustix::process::Signal;
use serde_json::Value;

use crate::process::{CommandOutput, Home, JsonProcess, assert_keys, kill};

const RECEIPT: [&str; 7] = [
    "topic",
    "partition",
    "offset",
    "term",
    "timestamp",
    "level",
    "duplicate",
];
const RECORD: [&str; 9] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    "headers",
    "id",
    "value",
    "broker",
];

/// Starts a development cluster of one broker, which commands in this home directory use.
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

fn assert_timestamp(value: &Value) {
    let text = value.as_str().unwrap();
    let (_, fraction) = text.split_once('.').unwrap();
    assert!(
        text.len() == 27 && fraction.len() == 7 && text.ends_with('Z'),
        "{text}"
    );
}

#[quorate_tests::test]
fn published_message_is_received_with_all_fields() {
    let home = Home::new();
    let _dev = cluster(&home);
    let id = "00112233-4455-6677-8899-aabbccddeeff";
    let arguments = ["pub", "orders", "héllo", "--key", "k1", "--id", id];
    let headers = ["--header", "a=1", "--header", "b=2", "--header", "a=3"];
    let receipt = home.json(&[&arguments[..], &headers].concat());
    assert_keys(&receipt, &RECEIPT);
    assert_timestamp(&receipt["timestamp"]);
    assert_eq!(receipt["topic"], "orders");
    assert_eq!(
        (&receipt["partition"], &receipt["offset"]),
        (&0.into(), &0.into())
    );
    assert_eq!(
        (&receipt["level"], &receipt["duplicate"]),
        (&"quorum".into(), &false.into())
    );

    let record = home.json(&["sub", "orders", "--from", "earliest", "--count", "1"]);
    assert_keys(&record, &RECORD);
    assert_eq!(record["timestamp"], receipt["timestamp"]);
    assert_eq!(
        (&record["key"], &record["value"]),
        (&"k1".into(), &"héllo".into())
    );
    assert_eq!(
        (&record["id"], &record["broker"]),
        (&id.into(), &"broker-1".into())
    );
    assert_eq!(
        record["headers"],
        serde_json::json!({"a": ["1", "3"], "b": "2"})
    );
}

#[quorate_tests::test]
fn name_as_id_equals_the_id_that_programs_compute() {
    let home = Home::new();
    let _dev = cluster(&home);

    let computed = quorate::MessageId::hash("order 17").to_string();
    for (id, is_duplicate) in [("order 17", false), (&computed, true), ("order 18", false)] {
        assert_eq!(
            home.json(&["pub", "orders", "x", "--id", id])["duplicate"],
            is_duplicate
        );
    }

    let empty = home.run(&["pub", "orders", "x", "--id", ""]);
    assert!(empty.stderr.contains("the id is empty"), "{}", empty.stderr);
}

#[quorate_tests::test]
fn message_with_a_known_id_is_a_duplicate() {
    let home = Home::new();
    let _dev = cluster(&home);
    let id = ["--id", "00000000-0000-4000-8000-000000000001"];
    let first = home.json(&[&["pub", "orders", "x"][..], &id].concat());
    let second = home.json(&[&["pub", "orders", "x"][..], &id].concat());
    assert_eq!(
        (&first["duplicate"], &second["duplicate"]),
        (&false.into(), &true.into())
    );
    assert_eq!(first["offset"], second["offset"]);
    let many = ["pub", "orders", "--sequence", "--count", "3", "--json"];
    for duplicate in [false, true] {
        let ran = home.run(&[&many[..], &id].concat());
        let receipts = ran.objects();
        assert_eq!(receipts.len(), 3, "{}", ran.stderr);
        assert!(
            receipts
                .iter()
                .all(|receipt| receipt["duplicate"] == duplicate),
            "{receipts:?}"
        );
    }
    assert_eq!(home.json(&["read", "orders"])["tail"], 4);
}

#[quorate_tests::test]
fn lines_of_a_file_are_published_in_order() {
    let home = Home::new();
    let _dev = cluster(&home);
    let lines: Vec<_> = (0..5000).map(|n| format!("line {n}")).collect();
    std::fs::write(home.path("lines"), lines.join("\n")).unwrap();
    let ran = home.run(&["pub", "orders", "--file", "lines", "--json"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let offsets: Vec<_> = ran
        .objects()
        .iter()
        .map(|r| r["offset"].as_u64().unwrap())
        .collect();
    assert_eq!(offsets, (0..5000).collect::<Vec<_>>());
    let read = home.run(&["sub", "orders", "--from", "earliest", "--until", "tail"]);
    assert_eq!((read.code, read.stdout), (0, lines.join("\n") + "\n"));
}

#[quorate_tests::test]
fn lines_of_standard_input_are_published() {
    let home = Home::new();
    let _dev = cluster(&home);
    let ran = home.run_with_input(&["pub", "orders", "--stdin-lines", "--json"], "a\n\nc\n");
    assert_eq!((ran.code, ran.objects().len()), (0, 3), "{}", ran.stderr);
    let page = home.json(&["read", "orders"]);
    let values: Vec<_> = (0..3)
        .map(|at| page["records"][at]["value"].clone())
        .collect();
    assert_eq!(values, ["a", "", "c"]);
}

#[quorate_tests::test]
fn line_ends_and_byte_order_mark_are_not_published() {
    let home = Home::new();
    let _dev = cluster(&home);
    std::fs::write(home.path("text"), "\u{feff}one\r\ntwo\rthree\n").unwrap();

    let published = home.run(&["pub", "orders", "--file", "text", "--json"]);
    assert_eq!((published.code, published.stderr.as_str()), (0, ""));
    assert_eq!(home.run(&["read", "orders"]).stdout, "one\ntwo\nthree\n");
}

#[quorate_tests::test]
fn line_beyond_every_limit_is_refused_alone() {
    let home = Home::new();
    let _dev = cluster(&home);
    let input = format!("{}\nnext\n", "a".repeat(40 << 20));
    let ran = home.run_with_input(&["pub", "orders", "--stdin-lines", "--json"], &input);
    let error = ran.error();
    assert_eq!((ran.code, &error["index"]), (3, &0.into()), "{error}");
    assert_eq!(error["code"], "QRT-0409");
    assert_eq!(
        home.json(&["read", "orders"])["records"][0]["value"],
        "next"
    );
}

#[quorate_tests::test]
fn start_and_end_may_be_a_time_ago() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(home.run(&["pub", "orders", "x"]).code, 0);
    let records = |arguments: &[&str]| {
        let page = home.json(&[&["read", "orders"], arguments].concat());
        page["records"].as_array().unwrap().len()
    };
    assert_eq!(records(&["--from", "-1h"]), 1);
    assert_eq!(records(&["--from", "-2h30m", "--until", "-1h"]), 0);
}

#[quorate_tests::test]
fn cursor_continues_with_the_next_page() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(
        home.run(&["pub", "orders", "--sequence", "--count", "5"])
            .code,
        0
    );
    let first = home.json(&["read", "orders", "--limit", "3"]);
    assert_keys(&first, &["records", "next", "tail"]);
    assert_keys(&first["records"][0], &RECORD);
    assert_eq!(
        (first["records"].as_array().unwrap().len(), &first["tail"]),
        (3, &5.into())
    );
    let cursor = first["next"].as_str().unwrap();
    let second = home.json(&["read", "orders", "--limit", "3", "--cursor", cursor]);
    assert_eq!(second["records"][0]["value"], "4");
    assert_eq!(second["records"].as_array().unwrap().len(), 2);
    assert_eq!(second["next"], Value::Null);
    let last = home.json(&["read", "orders", "--from", "last:2"]);
    assert_eq!(last["records"][0]["value"], "4");
    let none = home.json(&[
        "read", "orders", "--from", "offset:2", "--until", "offset:2",
    ]);
    assert_eq!(none["records"], serde_json::json!([]));
}

#[quorate_tests::test]
fn value_that_is_not_utf8_is_base64() {
    let home = Home::new();
    let _dev = cluster(&home);
    std::fs::write(home.path("bytes"), [0xfd, 0xfe, 0xff]).unwrap();
    assert_eq!(home.run(&["pub", "orders", "--file", "bytes"]).code, 0);
    let record = home.json(&["sub", "orders", "--from", "earliest", "--count", "1"]);
    assert_eq!(record["value_base64"], "/f7/");
    assert!(record.get("value").is_none());
}

#[quorate_tests::test]
fn text_output_has_position_and_latency() {
    let home = Home::new();
    let _dev = cluster(&home);
    let ran = home.run(&["pub", "orders", "hello"]);
    assert!(ran.stdout.starts_with("orders/0@0 term "), "{}", ran.stdout);
    assert!(
        ran.stdout.contains(" quorum ") && ran.stdout.ends_with(" ms\n"),
        "{}",
        ran.stdout
    );
    let ran = home.run(&[
        "sub",
        "orders",
        "--from",
        "earliest",
        "--count",
        "1",
        "--show-source",
    ]);
    assert_eq!(ran.stdout, "[broker-1] hello\n");
}

#[quorate_tests::test]
fn sub_prints_only_records_with_the_key_and_headers() {
    let home = Home::new();
    let _dev = cluster(&home);
    for (value, key, header) in [
        ("1", "a", "tags=x,y"),
        ("2", "b", "tags=x,y"),
        ("3", "a", "tags=x"),
        ("4", "a", "tags=x,y"),
    ] {
        let publish = ["pub", "orders", value, "--key", key, "--header", header];
        let also = ["--header", "type=refund"];
        assert_eq!(home.run(&[&publish[..], &also].concat()).code, 0);
    }
    let sub = ["sub", "orders", "--from", "earliest", "--until", "tail"];
    let sub = |filter: &[&str]| home.run(&[&sub[..], filter].concat());
    let key = ["--only-key", "a"];
    assert_eq!(sub(&key).stdout, "1\n3\n4\n");
    let headers = ["--only-header", "tags=x,y", "--only-header", "type=refund"];
    assert_eq!(sub(&headers).stdout, "1\n2\n4\n");
    assert_eq!(sub(&[&key[..], &headers].concat()).stdout, "1\n4\n");
    let ran = sub(&["--set", "subscribe.only_header=refund"]);
    assert_eq!(ran.code, 2, "{}", ran.stderr);
    assert!(ran.stderr.contains("write name=value"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn sub_ends_by_count_timeout_or_signal() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(
        home.run(&["pub", "orders", "--sequence", "--count", "3"])
            .code,
        0
    );
    let ran = home.run(&["sub", "orders", "--from", "earliest", "--count", "2"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "1\n2\n"));
    let sub = ["sub", "orders", "--from", "earliest", "--timeout", "300ms"];
    assert_eq!(home.run(&sub).code, 0);
    // Enough for connecting on a busy machine.
    let sub = ["sub", "orders", "--from", "earliest", "--timeout", "4s"];
    let ran = home.run(&[&sub[..], &["--count", "9", "--json"]].concat());
    assert_eq!((ran.code, ran.objects().len()), (124, 3));
    assert_eq!(ran.error()["code"], "QRT-0809");
    let mut command = home.command(&["sub", "orders", "--from", "earliest", "--json"]);
    let mut sub = JsonProcess::start(&mut command);
    assert_eq!(sub.next()["value"], "1");
    assert_eq!(sub.end(Signal::INT), Some(0));
}

#[quorate_tests::test]
fn sub_prints_stored_and_new_records_of_two_topics() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(home.run(&["pub", "a", "1"]).code, 0);
    assert_eq!(home.run(&["pub", "b", "2"]).code, 0);
    let arguments = [
        "sub", "a", "b", "--from", "earliest", "--count", "3", "--json",
    ];
    let mut sub = JsonProcess::start(&mut home.command(&arguments));
    let mut topics = vec![sub.next()["topic"].clone(), sub.next()["topic"].clone()];
    topics.sort_by_key(ToString::to_string);
    assert_eq!(topics, ["a", "b"]);
    assert_eq!(home.run(&["pub", "b", "live"]).code, 0);
    assert_eq!(sub.next()["value"], "live");
    assert_eq!(sub.wait(), Some(0));
}

#[quorate_tests::test]
fn endless_pub_stops_on_a_signal() {
    let home = Home::new();
    let _dev = cluster(&home);
    let arguments = [
        "pub",
        "orders",
        "--sequence",
        "--count",
        "0",
        "--rate",
        "200",
        "--json",
    ];
    let mut stream = JsonProcess::start(&mut home.command(&arguments));
    for offset in 0..5 {
        assert_eq!(stream.next()["offset"], offset);
    }
    assert_eq!(stream.end(Signal::INT), Some(130));
}

#[quorate_tests::test]
fn pub_stops_with_an_error_when_its_output_is_closed() {
    let home = Home::new();
    let _dev = cluster(&home);
    let endless = [
        "pub",
        "orders",
        "--sequence",
        "--count",
        "0",
        "--rate",
        "500",
    ];
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ran = CommandOutput::from(home.command(&endless).stdout(writer).output().unwrap());
    assert_eq!(ran.code, 3, "{}", ran.stderr);
    assert!(ran.stderr.contains("QRT-0806"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn interrupted_command_exits_with_130() {
    let home = Home::new();
    let _dev = cluster(&home);
    for signal in [Signal::INT, Signal::TERM] {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let list = ["topic", "list", "--servers", &address];
        let mut command = JsonProcess::start(&mut home.command(&list));
        // The command handles signals before it sends its first datagram.
        silent.recv_from(&mut [0; 2048]).unwrap();
        assert_eq!(command.end(signal), Some(130));
    }
}

#[quorate_tests::test]
fn refused_message_is_reported_with_its_index() {
    let home = Home::new();
    let _dev = cluster(&home);
    let created = [
        "topic",
        "create",
        "small",
        "--set",
        "topic.record_bytes_max=1KiB",
    ];
    assert_eq!(home.run(&created).code, 0);
    let large = "x".repeat(4096);
    let input = format!("one\n{large}\nthree\n");
    let ran = home.run_with_input(&["pub", "small", "--stdin-lines", "--json"], &input);
    assert_eq!((ran.code, ran.objects().len()), (3, 2), "{}", ran.stderr);
    assert_eq!(
        (&ran.error()["index"], &ran.error()["code"]),
        (&1.into(), &"QRT-0409".into())
    );
    let ran = home.run_with_input(&["pub", "small", "--stdin-lines"], &large);
    assert_eq!(ran.code, 1, "{}", ran.stderr);
}

#[quorate_tests::test]
fn receipt_has_the_requested_ack_level() {
    let home = Home::new();
    let _dev = cluster(&home);
    let none = home.json(&["pub", "orders", "x", "--ack", "none"]);
    assert_eq!(
        (&none["level"], &none["offset"]),
        (&"none".into(), &Value::Null)
    );
    let leader = home.json(&["pub", "orders", "x", "--ack", "leader"]);
    assert_eq!(leader["level"], "leader");
    assert_eq!(home.run(&["pub", "orders", "x", "--ack", "all"]).code, 2);
}

#[quorate_tests::test]
fn silent_server_is_a_connection_error() {
    let home = Home::new();
    let mut dev = cluster(&home);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let limit = [
        "--servers",
        &address,
        "--set",
        "client.connect_timeout_ms=200",
    ];
    let ran = home.run(&[&["pub", "orders", "x", "--json"][..], &limit].concat());
    assert_eq!((ran.code, &ran.error()["code"]), (1, &"QRT-0801".into()));
    let report = home.run(&[&["doctor", "--json"][..], &limit].concat());
    assert_eq!(report.code, 1);
    let checks = report.objects()[0]["checks"].clone();
    assert_keys(&checks[0], &["name", "status", "detail", "help"]);
    let failed = checks
        .as_array()
        .unwrap()
        .iter()
        .find(|check| check["status"] == "fail")
        .unwrap();
    assert_eq!(failed["name"], format!("server {address}"));
    let nowhere = home.run(&["doctor", "--json", "--servers", ""]);
    assert_eq!(nowhere.objects()[0]["ok"], false);
    kill(dev.pid(), Signal::TERM);
    assert_eq!(dev.wait(), Some(0));
    assert_eq!(CommandOutput::of(&mut home.command(&["doctor"])).code, 1);
}
