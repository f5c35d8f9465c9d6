//! Runs the examples against a real broker and checks their output.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::broker::TestBroker;
use crate::compilers::{CC, program_file};
use crate::support;
use crate::support::run;

pub(crate) fn example(name: &str, dir: &tempfile::TempDir) -> PathBuf {
    let file = program_file("ffi/examples").join(name);
    CC.build(&file, &[], dir.path())
}

#[quorate_tests::test]
fn subscribe_prints_published_messages() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let (publish, subscribe) = (example("publish.c", &dir), example("subscribe.c", &dir));
    let printed = run(broker.command(&publish).args(["orders", "1000"]));
    assert_eq!(
        printed,
        "count 1000 acked 1000 duplicates 0 failed 0 unknown 0 wrong 0 abandoned 0\n"
    );
    let printed = run(broker.command(&subscribe).arg("orders"));
    let lines: Vec<_> = printed.lines().collect();
    assert_eq!(lines.len(), 1000);
    assert_eq!(lines[0], "orders/0@0 [key-0] origin=publish.c 0");
    assert_eq!(lines[999], "orders/0@999 [key-9] origin=publish.c 999");
    let printed = run(broker
        .command(&subscribe)
        .args(["orders", "offset:995", "3"]));
    assert_eq!(printed.lines().count(), 3);
    assert!(printed.starts_with("orders/0@995 "));
}

/// Runs a program with this input and returns its output, stderr first.
fn feed(broker: &TestBroker, program: &Path, topic: &str, input: &str) -> String {
    let mut command = broker.command(program);
    command.arg(topic).stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{}: {printed}", program.display());
    printed + &String::from_utf8_lossy(&output.stdout)
}

#[quorate_tests::test]
fn pipe_publishes_each_line() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let input: String = (0..20_000).map(|n| format!("line {n}\n")).collect();
    let printed = feed(
        &broker,
        &example("pipe.c", &dir),
        "lines",
        &(input.clone() + "the end"),
    );
    assert_eq!(printed, "20001 lines, all acknowledged\n");
    let printed = run(broker.command(&example("subscribe.c", &dir)).arg("lines"));
    let texts: String = printed
        .lines()
        .map(|line| format!("{}\n", line.split_once(' ').unwrap().1))
        .collect();
    assert_eq!(texts, input + "the end\n");
}

#[quorate_tests::test]
fn epoll_handles_receipts_and_records_in_one_loop() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let input: String = (0..500).map(|n| format!("line {n}\n")).collect();
    let printed = feed(&broker, &example("epoll.c", &dir), "loop", &input);
    assert!(
        printed.starts_with("sent 500 acked 500 received 500\n"),
        "{printed}"
    );
    assert_eq!(printed.matches("acked ").count(), 501);
    assert!(printed.contains("received line 499\n"));
}

#[quorate_tests::test]
fn members_of_a_group_share_the_work_and_take_over() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let printed = run(broker
        .command(&example("group.c", &dir))
        .args(["orders", "shop"]));
    let lines: Vec<_> = printed.lines().collect();
    assert_eq!(lines[0], "order 6 succeeded at attempt 2", "{printed}");
    let numbers: Vec<u32> = lines[1]
        .split(' ')
        .filter_map(|word| word.parse().ok())
        .collect();
    let [once, published, parked, failed] = numbers[..] else {
        panic!("{printed}")
    };
    assert_eq!((once, parked, failed), (published - 1, 1, 1));
    assert_eq!(lines[2], "the remaining member has 4 partitions");
}

#[quorate_tests::test]
fn cost_prints_its_measurement() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let printed = run(broker
        .command(&example("cost.c", &dir))
        .args(["costs", "20000"]));
    assert!(
        printed.starts_with("20000 messages of 100 bytes: "),
        "{printed}"
    );
}

/// The manual's page on C.
fn manual() -> PathBuf {
    program_file("docs/clients/c.md")
}

/// Builds the first C program of a page.
fn first_program(page: &Path, dir: &tempfile::TempDir) -> PathBuf {
    let text = std::fs::read_to_string(page).unwrap();
    let (_, program) = text.split_once("```c\n").unwrap();
    let (program, _) = program.split_once("```").unwrap();
    let file = dir.path().join("first.c");
    std::fs::write(&file, program).unwrap();
    CC.build(&file, &[], dir.path())
}

#[quorate_tests::test]
fn first_program_of_the_manual_runs() {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let program = first_program(&manual(), &dir);
    assert_eq!(run(&mut broker.command(&program)), "orders/0@0\n");
}

#[quorate_tests::test]
fn program_of_the_readme_publishes() {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let program = first_program(&program_file("README.md"), &dir);
    run(&mut broker.command(&program));
    let printed = run(broker.command(&example("subscribe.c", &dir)).arg("orders"));
    assert_eq!(printed, "orders/0@0 hello\n");
}

#[quorate_tests::test]
fn fragments_of_the_manual_compile() {
    let dir = support::scratch();
    let manual = std::fs::read_to_string(manual()).unwrap();
    let blocks = manual.split("```c\n").skip(2);
    let code: String = blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect();
    let program = format!(
        "#include <poll.h>\n#include <quorate.h>\n\
         extern quorate_message_t placed, paid;\n\
         extern quorate_consumer_t *consumer;\n\
         int bill(const quorate_record_t *record);\n\
         void load_state(const char *topic, uint32_t partition);\n\
         void store(const quorate_record_t *record, const char *position);\n\
         int fragments(quorate_client_t *client, quorate_message_t message) {{\n{code}return 0;\n}}\n"
    );
    let file = dir.path().join("fragments.c");
    std::fs::write(&file, program).unwrap();
    CC.check(&file, "c99");
}

#[quorate_tests::test]
fn device_continues_where_its_spool_ends() {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    let device = example("device.c", &dir);
    for count in ["30", "100"] {
        let mut command = broker.command(&device);
        let status = run(command
            .arg(dir.path().join("spool"))
            .args(["readings", count, "7"]));
        assert!(
            status.contains(&format!("\"accepted\":{count},\"waiting\":0")),
            "{status}"
        );
    }
    let printed = run(broker
        .command(&example("subscribe.c", &dir))
        .arg("readings"));
    let values = printed
        .lines()
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap());
    assert!(values.eq(0..100), "{printed}");
}
