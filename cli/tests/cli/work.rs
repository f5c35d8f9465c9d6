//! `quorate work` and the commands for its group, with a real broker.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;

use crate::process::{Home, JsonProcess, binary, kill, wait_until_gone};

/// Refuses one message for good, and fails once with another.
const SCRIPT: &str = r#"
[ ${#QUORATE_DERIVED_ID} = 36 ] || exit 65
[ ${#QUORATE_RESULT_ID} = 36 ] && [ $QUORATE_RESULT_ID != $QUORATE_DERIVED_ID ] || exit 65
case $(cat) in
  bad) exit 65 ;;
  later) [ "$QUORATE_ATTEMPT" = 2 ] ;;
esac"#;

/// A broker with the topic `jobs`.
fn broker(home: &Home) -> JsonProcess {
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    dev.event("ready");
    home.json(&["topic", "create", "jobs", "--partitions", "1"]);
    dev
}

#[quorate_tests::test]
fn exit_status_of_a_command_decides_about_its_message() {
    let home = Home::new();
    let _dev = broker(&home);
    let published = home.run_with_input(&["pub", "jobs", "--stdin-lines"], "good\nbad\nlater\n");
    assert_eq!(published.code, 0, "{}", published.stderr);
    let work = ["work", "jobs", "--group", "g", "--parallel", "2", "--json"];
    let retry = ["--set", "group.retry_backoff_ms=1"];
    let command = ["--", "sh", "-c", SCRIPT];
    let mut worker = JsonProcess::start(&mut home.command(&[&work[..], &retry, &command].concat()));
    let handled = (0..4).map(|_| {
        let line = worker.next();
        let number = |name: &str| line[name].as_u64().unwrap();
        let result = line["result"].as_str().unwrap().to_owned();
        (number("offset"), number("attempt"), result)
    });
    let mut handled: Vec<_> = handled.collect();
    handled.sort();
    let expected = [
        (0, 1, "done"),
        (1, 1, "set_aside"),
        (2, 1, "failed"),
        (2, 2, "done"),
    ];
    let expected = expected.map(|(offset, attempt, result)| (offset, attempt, result.to_owned()));
    assert_eq!(handled, expected);
    assert_eq!(worker.end(Signal::TERM), Some(0));
    let parked = home.json(&["group", "parked", "g"]);
    assert_eq!(parked["records"][0]["offset"], 1);
    let redrive = ["group", "redrive", "g"];
    let counted = home.json(&[&redrive[..], &["--dry-run"]].concat());
    assert_eq!(
        (&counted["records"], &counted["changed"]),
        (&1.into(), &false.into())
    );
    let redriven = home.json(&redrive);
    assert_eq!(
        (&redriven["records"], &redriven["changed"]),
        (&1.into(), &true.into())
    );
}

#[quorate_tests::test]
fn refused_messages_are_listed_dropped_and_moved_back() {
    let home = Home::new();
    let _dev = broker(&home);
    let published = home.run_with_input(&["pub", "jobs", "--stdin-lines"], "bad\nbad\n");
    assert_eq!(published.code, 0, "{}", published.stderr);
    home.json(&["topic", "create", "failed", "--partitions", "1"]);
    home.json(&["group", "create", "d", "order=none", "dead_letter=failed"]);
    for group in ["g", "d"] {
        let work = [
            "work", "jobs", "--group", group, "--json", "--", "sh", "-c", SCRIPT,
        ];
        let mut worker = JsonProcess::start(&mut home.command(&work));
        worker.next();
        worker.next();
        assert_eq!(worker.end(Signal::TERM), Some(0));
    }
    let first = home.json(&["group", "parked", "g", "--limit", "1"]);
    assert_eq!(first["next"], "jobs/0@0");
    assert_eq!(first["records"][0]["attempts"], 1);
    let rest = home.json(&["group", "parked", "g", "--after", "jobs/0@0"]);
    assert_eq!(rest["records"][0]["offset"], 1);
    assert_eq!(
        home.json(&["group", "done", "g", "jobs/0@1", "--yes"])["was"],
        "parked"
    );
    let plain = home.run(&["group", "redrive", "d"]);
    assert!(
        plain.stderr.contains("redrive d --dead-letters"),
        "{}",
        plain.stderr
    );
    let moved = home.json(&["group", "redrive", "d", "--dead-letters"]);
    assert_eq!(moved["records"], 2);
    assert_eq!(
        home.json(&["group", "describe", "d"])["partitions"][0]["waiting"],
        2
    );
}

#[quorate_tests::test]
fn group_is_created_and_changed_by_commands() {
    let home = Home::new();
    let _dev = broker(&home);
    let created = home.json(&["group", "create", "g", "order=none", "from=time:-1h"]);
    assert_eq!(created["settings"]["order"], "none");
    for changed in [true, false] {
        let set = home.json(&["group", "set", "g", "retry_backoff_ms=2s"]);
        assert_eq!(set["changed"], changed);
        assert_eq!(set["settings"]["retry_backoff_ms"], "2000");
    }
    for (setting, cause) in [
        ("order=key", "cannot change"),
        ("priority", "a name and a value"),
        ("priorty=true", "priority"),
    ] {
        let refused = home.run(&["group", "set", "g", setting]);
        assert_ne!(refused.code, 0);
        assert!(refused.stderr.contains(cause), "{}", refused.stderr);
    }
}

#[quorate_tests::test]
fn command_that_hangs_is_ended_and_tried_again() {
    let home = Home::new();
    let _dev = broker(&home);
    home.json(&["pub", "jobs", "report"]);
    let work = ["work", "jobs", "--group", "g", "--kill-after", "200ms"];
    let more = ["--set", "group.retry_backoff_ms=1", "--json", "--"];
    let command = [&work[..], &more, &["sleep", "3600"]].concat();
    let mut worker = JsonProcess::start(&mut home.command(&command));
    for attempt in 1..=2 {
        let line = worker.next();
        assert_eq!(line["attempt"], attempt, "{line}");
        assert_eq!(line["result"], "failed", "{line}");
    }
    assert_eq!(worker.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn frozen_member_returns_without_the_records_that_it_lost() {
    let home = Home::new();
    let _dev = broker(&home);
    let member = || {
        let sub = ["sub", "jobs", "--group", "g", "--json"];
        let session = ["--set", "group.session_timeout_ms=4000"];
        JsonProcess::start(&mut home.command(&[&sub[..], &session].concat()))
    };
    let wait_until_stored = || {
        let lag = |_| home.json(&["group", "describe", "g"])["partitions"][0]["lag"].clone();
        assert!((0..1_000).map(lag).any(|lag| lag == 0));
    };
    home.json(&["pub", "jobs", "before"]);
    let mut frozen = member();
    assert_eq!(frozen.next()["value"], "before");
    wait_until_stored();
    kill(frozen.pid(), Signal::STOP);

    // The broker sends this record to the frozen member too: it waits in its socket.
    home.json(&["pub", "jobs", "meanwhile"]);
    let mut other = member();
    assert_eq!(other.next()["value"], "meanwhile");
    wait_until_stored();
    assert_eq!(other.end(Signal::TERM), Some(0));
    kill(frozen.pid(), Signal::CONT);
    home.json(&["pub", "jobs", "after"]);
    assert_eq!(frozen.next()["value"], "after");
}

/// Reads the message, starts a program, prints its process id as JSON to the descriptor 3, and
/// waits for it.
const PARENT: &str = "cat >/dev/null; sleep 3600 & echo $! >&3; wait";

/// `work` in a process group of its own, whose commands can write to its standard output as
/// descriptor 3.
fn worker(home: &Home, options: &[&str], script: &str) -> JsonProcess {
    let mut shell = home.program("sh");
    shell.args(["-c", "exec \"$@\" 3>&1", "sh", binary()]);
    shell
        .args(["work", "jobs", "--group", "g", "--json"])
        .args(options);
    JsonProcess::start(shell.args(["--", "sh", "-c", script]).process_group(0))
}

fn next_pid(worker: &mut JsonProcess) -> i32 {
    worker.next().as_i64().unwrap().try_into().unwrap()
}

fn signal_group(worker: &JsonProcess, signal: Signal) {
    kill_process_group(Pid::from_raw(worker.pid()).unwrap(), signal).unwrap();
}

#[quorate_tests::test]
fn failed_attempt_leaves_no_process_and_has_its_reason() {
    let home = Home::new();
    let _dev = broker(&home);
    home.json(&["pub", "jobs", "report"]);
    let script = "sleep 3600 & echo $! >&3; [ $QUORATE_ATTEMPT = 2 ] || kill -9 $$; wait";
    let retry = [
        "--set",
        "group.retry_backoff_ms=1",
        "--set",
        "group.retry_attempts_max=2",
    ];
    let mut worker = worker(
        &home,
        &[&retry[..], &["--kill-after", "3s"]].concat(),
        script,
    );
    for (reason, is_last) in [("signal: 9", false), ("time limit of 3s", true)] {
        let program = next_pid(&mut worker);
        let line = worker.next();
        assert!(line["reason"].as_str().unwrap().contains(reason), "{line}");
        assert_eq!(line["last_attempt"] == true, is_last, "{line}");
        wait_until_gone(program);
    }
}

#[quorate_tests::test]
fn commands_end_when_work_is_killed() {
    let home = Home::new();
    let _dev = broker(&home);
    home.json(&["pub", "jobs", "report"]);
    let mut worker = worker(&home, &[], PARENT);
    let program = next_pid(&mut worker);
    signal_group(&worker, Signal::KILL);
    wait_until_gone(program);
}

#[quorate_tests::test]
fn ctrl_c_lets_a_running_command_finish() {
    let home = Home::new();
    let _dev = broker(&home);
    home.json(&["pub", "jobs", "report"]);
    let mut worker = worker(&home, &[], PARENT);
    let program = next_pid(&mut worker);
    signal_group(&worker, Signal::INT);
    kill(program, Signal::TERM);
    assert_eq!(worker.next()["result"], "done");
    assert_eq!(worker.wait(), Some(0));
}

#[quorate_tests::test]
fn second_ctrl_c_kills_running_commands() {
    let home = Home::new();
    let _dev = broker(&home);
    home.json(&["pub", "jobs", "report"]);
    let work = ["work", "jobs", "--group", "g", "--", "sh", "-c"];
    let mut command = home.command(&[&work[..], &["sleep 3600 & echo $!; wait"]].concat());
    let (notes, stderr) = std::io::pipe().unwrap();
    let mut worker = JsonProcess::start(command.stderr(stderr));
    drop(command);
    let program = next_pid(&mut worker);
    let mut notes = BufReader::new(notes).lines().map(Result::unwrap);
    kill(worker.pid(), Signal::INT);
    assert!(notes.any(|note| note.contains("Ctrl-C kills them")));
    assert_eq!(worker.end(Signal::INT), Some(130));
    assert!(notes.any(|note| note.contains("was interrupted")));
    wait_until_gone(program);
    let mut next = self::worker(&home, &[], "true");
    assert_eq!(next.next()["attempt"], 1);
}

#[quorate_tests::test]
fn order_is_that_of_the_setting_or_of_the_group() {
    let home = Home::new();
    let _dev = broker(&home);
    for options in [&["--set", "group.order=key"][..], &[]] {
        home.json(&["pub", "jobs", "report"]);
        let mut worker = worker(&home, options, "true");
        assert_eq!(worker.next()["result"], "done");
        assert_eq!(worker.end(Signal::TERM), Some(0));
        let group = home.json(&["group", "describe", "g"]);
        assert_eq!(group["settings"]["order"], "key");
    }
    let other = home.run(&[
        "work", "jobs", "--group", "g", "--order", "none", "--", "true",
    ]);
    assert!(other.stderr.contains("has order = key"), "{other:?}");
}

#[quorate_tests::test]
fn program_that_cannot_start_ends_work() {
    let home = Home::new();
    let _dev = broker(&home);
    let script = |name: &str, text: &str| {
        let written = format!("printf '{text}' > {name}; chmod +x {name}");
        assert!(
            home.program("sh")
                .args(["-c", &written])
                .status()
                .unwrap()
                .success()
        );
    };
    script("crlf", "#!/bin/sh\r\n");
    script("once", "#!/bin/sh\nrm once\n");
    home.json(&["pub", "jobs", "first"]);
    home.json(&["pub", "jobs", "second"]);
    for (program, code, cause) in [
        ("no-such-program", 2, "no executable file"),
        ("./crlf", 2, "its interpreter"),
        ("./once", 1, "cannot run `./once`"),
    ] {
        let ran = home.run(&["work", "jobs", "--group", "g", "--", program]);
        assert!(ran.code == code && ran.stderr.contains(cause), "{ran:?}");
    }
    let line = worker(&home, &[], "true").next();
    assert_eq!((&line["offset"], &line["attempt"]), (&1.into(), &1.into()));
}

#[quorate_tests::test]
fn command_gets_key_and_headers_unless_they_are_too_long() {
    let home = Home::new();
    let _dev = broker(&home);
    let script = r#"printf '["%s","%s",%s]\n' "${QUORATE_KEY-unset}" "$QUORATE_OMITTED" "${QUORATE_HEADERS-null}" >&3"#;
    let mut worker = worker(&home, &[], script);
    let (longest, half) = ("k".repeat(100_000), format!("h={}", "v".repeat(50_000)));
    let too_long = format!("{longest}k");
    for (options, expected) in [
        (vec![], json!(["unset", "", {}])),
        (
            vec!["--key", "ann", "--header", "a=1", "--header", "a=2"],
            json!(["ann", "", {"a": ["1", "2"]}]),
        ),
        (vec!["--key", &longest], json!([longest, "", {}])),
        (
            vec!["--key", &too_long],
            json!(["unset", "QUORATE_KEY", {}]),
        ),
        (
            vec!["--header", &half, "--header", &half],
            json!(["unset", "QUORATE_HEADERS", null]),
        ),
    ] {
        home.json(&[&["pub", "jobs", "report"], &options[..]].concat());
        assert_eq!(worker.next(), expected);
        assert_eq!(worker.next()["result"], "done");
    }
}

#[quorate_tests::test]
fn members_fail_if_their_last_acks_are_not_stored() {
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let broker = dev.event("ready")["brokers"][0]["pid"].as_i64().unwrap();
    let stop_broker = format!("kill -STOP {broker}");
    // More than a pipe holds, so that `sub` acknowledges it only after the test has read it.
    home.json(&["pub", "jobs", &"x".repeat(120_000)]);
    let mut sub = home.command(&["sub", "jobs", "--group", "sub", "--count", "1"]);
    let mut sub = sub
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    sub.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let work = [
        "work",
        "jobs",
        "--group",
        "work",
        "--json",
        "--",
        "sh",
        "-c",
        &stop_broker,
    ];
    let mut worker = JsonProcess::start(&mut home.command(&work));
    assert_eq!(worker.next()["result"], "done");
    kill(worker.pid(), Signal::TERM);
    let ended = sub.wait_with_output().unwrap();
    let status = worker.wait();
    kill(i32::try_from(broker).unwrap(), Signal::CONT);
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(
        !ended.status.success() && said.contains("not confirmed"),
        "{said}"
    );
    assert!(matches!(status, Some(1..)));
}
