//! `pub --records` and `pub --value-file`.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::{Strategy, any};
use proptest::test_runner::{Config, TestRunner};
use quorate::MessageId;
use quorate_protocol::BATCH_BYTES_MAX;
use serde_json::{Value, json};

use crate::messages::cluster;
use crate::process::{CommandOutput, Home, JsonProcess};

const ID: &str = "00112233-4455-6677-8899-aabbccddeeff";

#[track_caller]
fn run(home: &Home, code: i32, line: &str) -> CommandOutput {
    let ran = home.run(&Vec::from_iter(line.split_whitespace()));
    assert_eq!(ran.code, code, "{line}: {}", ran.stderr);
    ran
}

#[track_caller]
fn assert_says(ran: &CommandOutput, text: &str) {
    assert!(ran.stderr.contains(text), "no {text:?} in {}", ran.stderr);
}

fn export(home: &Home, topic: &str) -> CommandOutput {
    let line = format!("sub {topic} --from earliest --until tail --json --show-clock");
    run(home, 0, &line)
}

/// One field of all records of a topic, as a list.
fn column(home: &Home, topic: &str, field: &str) -> Value {
    let records = export(home, topic).objects();
    records.iter().map(|record| record[field].clone()).collect()
}

/// What must survive an export and an import.
#[derive(Debug, PartialEq)]
struct RecordParts {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: BTreeMap<String, Vec<Option<Vec<u8>>>>,
    id: Option<String>,
}

impl RecordParts {
    fn arbitrary() -> impl Strategy<Value = Self> {
        let text = |least| vec(any::<char>(), least..12).prop_map(String::from_iter);
        let bytes = || {
            option::weighted(
                0.8,
                proptest::prop_oneof![
                    vec(any::<u8>(), 0..40),
                    text(0).prop_map(String::into_bytes)
                ],
            )
        };
        let headers = btree_map(text(1), vec(bytes(), 1..3), 0..4);
        let id = option::of(any::<u128>().no_shrink());
        (bytes(), bytes(), headers, id).prop_map(|(key, value, headers, id)| Self {
            key,
            value,
            headers,
            id: id.map(|id| MessageId::new(id).to_string()),
        })
    }

    fn to_line(&self) -> String {
        let encode = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| STANDARD.encode(bytes));
        let header = |value| encode(value).map(|text| json!({"base64": text}));
        let headers = self.headers.iter();
        let headers =
            headers.map(|(name, values)| (name, Vec::from_iter(values.iter().map(header))));
        let record = json!({
            "key_base64": encode(&self.key),
            "tombstone": self.value.is_none(),
            "value_base64": encode(&self.value),
            "headers": BTreeMap::from_iter(headers),
            "id": self.id,
        });
        format!("{record}\n")
    }

    fn of(record: &Value) -> Self {
        let bytes = |text: &Value, encoded: &Value| match encoded.as_str() {
            Some(encoded) => Some(STANDARD.decode(encoded).unwrap()),
            None => text.as_str().map(Vec::from),
        };
        let header = |value: &Value| bytes(value, &value["base64"]);
        let headers = record["headers"].as_object().unwrap().iter();
        let headers = headers.map(|(name, values)| match values {
            Value::Array(values) => (name.clone(), values.iter().map(header).collect()),
            value => (name.clone(), vec![header(value)]),
        });
        Self {
            key: bytes(&record["key"], &record["key_base64"]),
            value: bytes(&record["value"], &record["value_base64"]),
            headers: headers.collect(),
            id: record["id"].as_str().map(str::to_owned),
        }
    }
}

#[quorate_tests::test]
fn any_records_survive_an_export_and_an_import() {
    let config = Config {
        cases: 2,
        max_shrink_time: 20_000,
        failure_persistence: None,
        ..Config::default()
    };
    let lists = vec(RecordParts::arbitrary(), 1..500);
    let result = TestRunner::new(config).run(&lists, |records| {
        let home = Home::new();
        let _dev = cluster(&home);
        let import = |topic: &str, text: &[u8], options: &str| {
            fs::write(home.path("in"), text).unwrap();
            run(&home, 0, &format!("topic create {topic} --partitions 1"));
            run(&home, 0, &format!("pub {topic} --records in {options}"));
            let exported = export(&home, topic);
            let found: Vec<_> = exported.objects().iter().map(RecordParts::of).collect();
            assert_eq!(found, records, "{topic}");
            exported
        };
        let lines: String = records.iter().map(RecordParts::to_line).collect();
        let exported = import("original", lines.as_bytes(), "");
        import("plain", exported.stdout.as_bytes(), "");
        // As PowerShell saves the output of jq without -c.
        let indented = Vec::from_iter(exported.objects().iter().map(|one| format!("{one:#}")));
        let saved = format!("\u{feff}{}", indented.join("\n").replace('\n', "\r\n"));
        let saved: Vec<_> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        import("saved", &saved, "--spool spool");
        Ok(())
    });
    result.unwrap();
}

#[quorate_tests::test]
fn record_is_published_before_the_input_ends() {
    let home = Home::new();
    let _dev = cluster(&home);
    let (reader, mut input) = std::io::pipe().unwrap();
    let mut command = home.command(&["pub", "orders", "--records", "-", "--json"]);
    let mut publisher = JsonProcess::start(command.stdin(Stdio::from(reader)));
    for (offset, record) in ["{\"value\":1}\n", "{\n  \"value\": 2\n}\n"]
        .iter()
        .enumerate()
    {
        input.write_all(record.as_bytes()).unwrap();
        assert_eq!(publisher.next()["offset"], offset);
    }
    drop(input);
    assert_eq!(publisher.wait(), Some(0));
}

#[quorate_tests::test]
fn bad_line_is_named_with_the_count_of_published() {
    let home = Home::new();
    let _dev = cluster(&home);
    let write = |bad: &str| {
        let text = format!("{{\"value\":1}}\n\n{{\"value\":2}}\n{bad}\n{{\"value\":3}}\n");
        fs::write(home.path("in"), text).unwrap();
    };
    let check = |topic: &str, options: &str, code, count: &str, stored: &[&str]| {
        let ran = run(&home, code, &format!("pub {topic} --records in {options}"));
        assert_says(&ran, "line 4: ");
        assert_says(&ran, count);
        assert_eq!(column(&home, topic, "value"), json!(stored), "{topic}");
    };
    write(r#"{"key":"a"}"#);
    check(
        "plain",
        "--quiet",
        3,
        "published before: 2 messages",
        &["1", "2"],
    );
    check(
        "json",
        "--json",
        3,
        "published before: 2 messages",
        &["1", "2"],
    );
    check("atomic", "--atomic", 2, "nothing was published", &[]);
    check(
        "spooled",
        "--spool a",
        3,
        "accepted before: 2 messages",
        &["1", "2"],
    );
    write(r#"{"value":0,"headers":{"quorate-expires":"soon"}}"#);
    check("refused", "", 3, "3 published, 1 failed", &["1", "2", "3"]);
    check(
        "late",
        "--spool b",
        3,
        "accepted before: 2 messages",
        &["1", "2"],
    );
}

#[quorate_tests::test]
fn repeated_import_counts_its_duplicates() {
    let home = Home::new();
    let _dev = cluster(&home);
    let text = format!("{{\"value\":1,\"id\":\"{ID}\"}}\n{{\"value\":2}}\n{{\"value\":3}}");
    fs::write(home.path("in"), text).unwrap();
    let line = format!("pub orders --records in --id {ID}");
    let first = run(&home, 0, &format!("{line} --count 2"));
    assert!(!first.stderr.contains("duplicate"), "{first:?}");
    assert_says(&run(&home, 0, &line), "3 published, including 2 duplicates");
    assert_says(
        &run(&home, 0, &format!("{line} --atomic --quiet")),
        "3 duplicates",
    );
    assert_eq!(column(&home, "orders", "value"), json!(["1", "2", "3"]));
    assert_eq!(column(&home, "orders", "id")[0], ID);
}

#[quorate_tests::test]
fn options_apply_to_each_record() {
    let home = Home::new();
    let _dev = cluster(&home);
    run(&home, 0, "topic create jobs --partitions 2");
    let record = json!({"partition": 7, "value": 1, "headers": {"a": "1", "quorate-expires": "1"}});
    fs::write(home.path("in"), format!("{record}\n{record}\n")).unwrap();
    let line = "pub jobs --records in --partition 1 --header a=2 --ttl 1h --delay 1m --rate 1000 \
                --expect-end 0 --ack quorum";
    run(&home, 0, line);
    assert_says(&run(&home, 1, line), "line 1: ");
    let records = export(&home, "jobs").objects();
    assert_eq!(records.len(), 2);
    for record in records {
        assert_eq!(record["partition"], 1);
        assert_eq!(record["headers"]["a"], json!(["1", "2"]));
        assert!(record["headers"]["quorate-deliver-at"].is_string());
    }
}

#[quorate_tests::test]
fn options_that_contradict_the_input_are_refused() {
    let home = Home::new();
    let both = [
        "text",
        "--file in",
        "--stdin-lines",
        "--sequence",
        "--delete",
    ];
    for (input, own) in [
        ("--records", &["--key a", "--expect-newest none"][..]),
        ("--value-file", &["--records in"]),
    ] {
        for other in both.iter().chain(own) {
            let ran = run(&home, 2, &format!("pub orders {input} in {other}"));
            assert_says(&ran, "cannot be used with");
        }
    }
}

#[quorate_tests::test]
fn value_file_is_one_message_byte_for_byte() {
    let home = Home::new();
    let _dev = cluster(&home);
    let bytes = b"\xff\xfe\0\r\n\n";
    fs::write(home.path("in"), bytes).unwrap();
    run(
        &home,
        0,
        &format!("pub files --value-file in --key a --id {ID}"),
    );
    run(&home, 0, "pub files --value-file in --spool spool");
    let piped = home.run_with_input(&["pub", "files", "--value-file", "-"], "a\nb\n");
    assert_eq!(piped.code, 0, "{piped:?}");
    run(&home, 0, "pub files --value-file -");
    assert_says(&run(&home, 2, "pub files -"), "--value-file -");
    fs::write(home.path("in"), vec![0; BATCH_BYTES_MAX + 1]).unwrap();
    assert_says(
        &run(&home, 1, "pub files --value-file in"),
        "no topic accepts",
    );
    let records = export(&home, "files").objects();
    let values = records
        .iter()
        .map(|one| RecordParts::of(one).value.unwrap());
    let expected: [&[u8]; 4] = [bytes, bytes, b"a\nb\n", b""];
    assert_eq!(Vec::from_iter(values), expected);
    assert_eq!([&records[0]["key"], &records[0]["id"]], ["a", ID]);
}

#[quorate_tests::test]
fn binary_value_that_jq_has_dropped_deletes_nothing() {
    let home = Home::new();
    let _dev = cluster(&home);
    fs::write(home.path("in"), b"\xff").unwrap();
    run(&home, 0, "pub files --key a --value-file in");
    let record = export(&home, "files").objects().remove(0);
    let selected = json!({"key": record["key"], "value": record["value"]});
    fs::write(home.path("in"), selected.to_string()).unwrap();
    assert_says(&run(&home, 2, "pub files --records in"), "`value_base64`");
    assert_eq!(column(&home, "files", "value_base64"), json!(["/w=="]));
}

#[quorate_tests::test]
fn unreadable_plain_line_gives_status_1_and_the_count() {
    let home = Home::new();
    let _dev = cluster(&home);
    fs::write(home.path("in"), b"\xff\xfea\0\n\0\0\xd8\n\0").unwrap();
    let ran = run(&home, 1, "pub lines --file in");
    assert_says(&ran, "published before: 1 message");
}

#[quorate_tests::test]
fn advice_with_an_id_is_to_repeat_the_whole_input() {
    let home = Home::new();
    let _dev = cluster(&home);
    let (first, second) = ("{\"value\":1}\n", "{\"value\":2}\n");
    for (lines, code) in [
        ([first, "{bad"], 3),
        (["", second], 0),
        ([first, second], 0),
    ] {
        fs::write(home.path("in"), lines.concat()).unwrap();
        let ran = run(&home, code, &format!("pub orders --records in --id {ID}"));
        assert_says(&ran, "the same --id only for the whole input");
    }
    assert_eq!(column(&home, "orders", "value"), json!(["1", "2"]));
}
