//! `cluster export` and `apply`.

use std::io::Read;
use std::process::Stdio;

use quorate_protocol::{GroupSettings, QUOTAS_MAX, TopicSetting};
use quorate_tests::{could_not_run, eventually_blocking};
use rustix::process::Signal;
use serde_json::json;

use crate::process::{CommandOutput, Home, JsonProcess, binary, kill};

/// Its topics are beyond their quota, as after a quota was lowered.
const EVERYTHING: &str = include_str!("apply/everything.toml");

fn cluster(home: &Home, brokers: &str) -> JsonProcess {
    let arguments = ["dev", "--nodes", brokers, "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    dev.event("ready");
    dev
}

#[track_caller]
fn run(home: &Home, line: &str, code: i32) -> CommandOutput {
    let ran = home.run(&line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(ran.code, code, "{line}: {ran:?}");
    ran
}

#[track_caller]
fn apply(home: &Home, text: &str, options: &str, code: i32) -> CommandOutput {
    std::fs::write(home.path("file.toml"), text).unwrap();
    run(home, &format!("apply file.toml {options}"), code)
}

fn export(home: &Home) -> String {
    run(home, "cluster export --rules", 0).stdout
}

fn topics(count: usize) -> String {
    let tables = (0..count).map(|number| format!("[[topic]]\nname = 't.{number}'\n"));
    tables.collect()
}

fn topic_count(home: &Home) -> usize {
    home.json(&["topic", "list"])["topics"]
        .as_array()
        .unwrap()
        .len()
}

#[quorate_tests::test]
fn export_applied_to_a_new_cluster_gives_the_same_file() {
    let (first, second) = (Home::new(), Home::new());
    let _clusters = [cluster(&first, "1"), cluster(&second, "1")];
    apply(&first, EVERYTHING, "--yes", 0);
    assert_eq!(export(&first), EVERYTHING);
    let of_topics = TopicSetting::ALL.iter().map(|setting| setting.name);
    for name in of_topics.chain(GroupSettings::NAMES) {
        assert!(EVERYTHING.contains(&format!("\n{name} = ")), "{name}");
    }
    // The same rule has the highest id here, and the lowest one in a new cluster.
    let listed = second.json(&["acl", "list"]);
    let note = listed["rules"][0]["note"].as_str().unwrap();
    first.json(&["acl", "allow", "*", "all,monitor", "--note", note]);
    run(&first, "group create plain", 0);
    let exported = export(&first);
    apply(&second, &exported, "--yes", 0);
    assert_eq!(export(&second), exported);

    let again = apply(&second, &exported, "--json", 0).objects().remove(0);
    assert_eq!(
        (&again["planned"], &again["unchanged"]),
        (&json!(0), &json!(6))
    );
    apply(&second, &exported, "--check", 0);
    assert_eq!(
        second.json(&["cluster", "export"])["topic"][0]["partitions"],
        2
    );

    run(&second, "acl deny * all a.prices", 0);
    let partial = run(&second, "cluster export", 3);
    assert!(partial.stderr.contains("hide: a.prices"), "{partial:?}");
}

#[quorate_tests::test]
fn only_what_the_file_names_is_changed() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    apply(&home, EVERYTHING, "--yes", 0);
    let file = "topic = [{ name = 'a.orders', partitions = 2, retention_time_ms = '60d' }]\n\
                group = [{ name = 'a.billing', dead_letter = '' }]\n\
                quota = [{ name = 'client/a/*', publish = 'none' }]";
    let differences = "change topic a.orders\n  retention_time_ms: \"30d\" -> \"60d\"\n\
                       change group a.billing\n  dead_letter: \"007\" -> \"\"\n\
                       change quota client/a/*\n  publish: \"20MiB/s\" -> \"none\"\n";
    assert_eq!(apply(&home, file, "--dry-run", 0).stdout, differences);
    assert_eq!(apply(&home, file, "--check", 1).stdout, differences);
    assert_eq!(export(&home), EVERYTHING);
    assert_eq!(apply(&home, file, "", 0).stdout, differences);
    let expected = EVERYTHING
        .replace("30d", "60d")
        .replace("007", "")
        .replace("20MiB/s", "none");
    assert_eq!(export(&home), expected);

    apply(&home, file, "--trial 1h", 2);
    apply(&home, "rule = []", "--trial 1h", 0);
    assert_eq!(home.json(&["acl", "list"])["rules"], json!([]));
    run(&home, "acl undo", 0);
    assert_eq!(export(&home), expected);
}

#[quorate_tests::test]
fn one_refused_change_prevents_all_others() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    apply(&home, EVERYTHING, "--yes", 0);
    for (table, cause) in [
        (
            "[[topic]]\nname = 'a.orders'\npartitions = 1",
            "cannot have fewer",
        ),
        (
            "[[topic]]\nname = 'a.prices'\nstorage = 'file'",
            "cannot change",
        ),
        ("[[topic]]\nname = 'b'\nreplicas = 3", "asks for 3 replicas"),
        (
            "[[group]]\nname = 'a.billing'\norder = 'none'",
            "order is `key`",
        ),
        ("[[quota]]\nname = '*'\npublish = 5", "line 3"),
        (
            "[[rule]]\nallow = 'bob'\nto = ['see']\non = ['*']",
            "client/NAME",
        ),
    ] {
        let refused = apply(&home, &(topics(1) + table), "--yes", 2);
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
    assert_eq!(export(&home), EVERYTHING);
}

#[quorate_tests::test]
fn deleting_records_or_moving_keys_needs_yes() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    run(&home, "topic create orders", 0);
    run(&home, "pub orders x", 0);
    for (file, effect) in [
        (
            "topic = [{ name = 'orders', retention_time_ms = 1 }]",
            "deletes ",
        ),
        (
            "topic = [{ name = 'orders', partitions = 2 }]",
            "keys change partitions",
        ),
        (
            "group = [{ name = 'g', from = 'latest', release = true }]",
            "deletes ",
        ),
    ] {
        let refused = apply(&home, file, "", 1).stderr;
        assert!(
            refused.contains(effect) && refused.contains("--yes"),
            "{refused}"
        );
        apply(&home, file, "--check", 1);
        apply(&home, file, "--yes", 0);
        apply(&home, file, "--check", 0);
    }
}

#[quorate_tests::test]
fn weaker_settings_warn_and_a_script_goes_on() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    apply(&home, EVERYTHING, "--yes", 0);
    let stronger = EVERYTHING.replace("30d", "60d").replace("Zürich", "Bern");
    let said = apply(&home, &stronger, "", 0).stderr;
    assert!(!said.contains("warning"), "{said}");

    let file = "topic = [{ name = 'a.orders', retention_time_ms = '1d', ack = 'none' },\n\
                { name = 'new', retention_time_ms = 7 }]\n\
                group = [{ name = 'a.billing', retry_attempts_max = 1 }]\n\
                quota = [{ name = 'topic:a.*', min_replicas = 2 }]\n\
                rule = []";
    for options in ["--dry-run --json", ""] {
        let said = apply(&home, file, options, 0).stderr;
        for warning in [
            "topic a.orders: retention_time_ms goes from",
            "topic a.orders: ack goes from",
            "group a.billing: retry_attempts_max goes from 3 to 1",
            "quota topic:a.*: min_replicas goes from 3 to 2",
        ] {
            assert!(said.contains(warning), "{warning}: {said}");
        }
        assert_eq!(said.matches("the file removes rule").count(), 3, "{said}");
    }
    apply(&home, file, "--check", 0);
}

#[quorate_tests::test]
fn new_groups_name_their_limit_and_keep_it_in_an_export() {
    let (first, second) = (Home::new(), Home::new());
    let _clusters = [cluster(&first, "1"), cluster(&second, "1")];
    let file = "group = [{ name = 'plain' }, { name = 'billing', dead_letter = 'failed' }, \
                { name = 'mail', dead_letter = 'failed', retry_attempts_max = 0 }]";

    let said = apply(&first, file, "", 0).stderr;
    apply(&first, file, "--check", 0);
    apply(&second, &export(&first), "--yes", 0);

    for (group, limit) in [
        ("plain", "no limit"),
        ("billing", "16"),
        ("mail", "no limit"),
    ] {
        let note = format!("group {group} created with retry_attempts_max: {limit}\n");
        assert_eq!(said.contains(&note), group != "mail", "{said}");
        for command in ["create", "describe"] {
            let shown = run(&second, &format!("group {command} {group}"), 0).stdout;
            assert!(
                shown.contains(&format!("retry_attempts_max {limit}\n")),
                "{shown}"
            );
        }
    }
    let described = first.json(&["group", "describe", "plain"]);
    assert_eq!(described["settings"]["retry_attempts_max"], "0");

    run(&first, "pub orders x", 0);
    let said = run(&first, "sub orders --group billing --count 1", 0).stderr;
    assert!(said.contains("has retry_attempts_max: 16\n"), "{said}");
}

#[quorate_tests::test]
fn terminal_is_asked_before_a_weaker_setting() {
    /// Runs a command at a terminal, into which its first argument is typed. What follows a `|`
    /// is typed after the question. At a `.` the person is away for 35 s, and a `!` is Ctrl-C.
    const AT_TERMINAL: &str = "import os, signal, subprocess, sys, time
keyboard, terminal = os.openpty()
early, _, late = sys.argv[1].encode().partition(b'|')
os.write(keyboard, early)
command = subprocess.Popen(sys.argv[2:], stdin=terminal, stderr=terminal)
shown = b''
while late and b'[y/N]' not in shown:
    shown += os.read(keyboard, 4096)
for key in late:
    if key == ord('.'):
        time.sleep(35)
    elif key == ord('!'):
        command.send_signal(signal.SIGINT)
    else:
        os.write(keyboard, bytes([key]))
sys.exit(command.wait())";

    let home = Home::new();
    let _dev = cluster(&home, "1");
    run(&home, "topic create t.0", 0);
    for (ack, options, answer, code) in [
        ("leader", None, "n\n", 1),
        ("leader", None, "y\n", 0),
        ("none", Some("--yes"), "n\n", 0),
        ("quorum", None, "n\n", 0),
        // Ctrl-D.
        ("leader", None, "|\x04", 1),
        ("leader", None, "|!", 130),
        ("leader", None, "|n.\n", 1),
        // The input of a script with a terminal has ended.
        ("none", None, "\x04", 0),
    ] {
        let file = format!("{}ack = '{ack}'", topics(1));
        std::fs::write(home.path("file.toml"), &file).unwrap();
        let mut python = home.program("python3");
        // Nothing reads the terminal, so a status line could fill it.
        python.args([
            "-c",
            AT_TERMINAL,
            answer,
            binary(),
            "apply",
            "file.toml",
            "-q",
        ]);
        let Ok(ran) = python.args(options).output() else {
            return could_not_run("apply at a terminal", "there is no python3");
        };

        assert_eq!(ran.status.code(), Some(code), "{ack} {answer}");
        apply(&home, &file, "--check", code.min(1));
    }
}

#[quorate_tests::test]
fn team_applies_its_file_with_its_own_rights() {
    let (admin, team) = (Home::new(), Home::new());
    let _dev = cluster(&admin, "1");
    let platform = "topic = [{ name = 'b.secret' }]\ngroup = [{ name = 'b.secret' }]\n\
                    quota = [{ name = 'topic:a.*', topics = 5 }]\n\
                    rule = [{ allow = 'client/a', to = ['all'], on = ['a.*'], groups = ['a.*'] }]";
    apply(&admin, platform, "", 0);
    // The team sees this group, but does not consume all its topics.
    run(&admin, "topic create a.old", 0);
    run(&admin, "group create shared", 0);
    for topic in ["a.old", "b.secret"] {
        run(&admin, &format!("pub {topic} x"), 0);
        run(
            &admin,
            &format!("group reset shared --topic {topic} --to latest --yes"),
            0,
        );
    }
    let token = admin.json(&["cert", "token", "--name", "a"]);
    team.json(&["join", token["token"].as_str().unwrap()]);
    let own = "[[topic]]\nname = 'a.jobs'\n[[group]]\nname = 'a.workers'\n";
    for foreign in [
        "[[topic]]\nname = 'b.new'",
        "[[group]]\nname = 'b.secret'\npriority = true",
        "[[group]]\nname = 'a.new'\ndead_letter = 'b.secret'",
        "[[group]]\nname = 'shared'\npriority = true",
        "[[quota]]\nname = 'topic:a.*'\ntopics = 6",
        "[[rule]]\nallow = '*'\nto = ['all']\non = ['*']",
    ] {
        let file = format!("{own}{foreign}");
        let refused = apply(&team, &file, "", 1);
        assert!(refused.stderr.contains("QRT-0501"), "{refused:?}");
        apply(&team, &file, "--check", 4);
    }
    for command in ["apply", "acl apply"] {
        std::fs::write(team.path("rules.toml"), "rule = []").unwrap();
        let refused = run(&team, &format!("{command} rules.toml"), 1).stderr;
        assert!(
            refused.contains("only an administrator may change access rules"),
            "{refused}"
        );
    }
    run(&team, "group describe shared", 0);
    run(&admin, "group delete shared --yes", 0);
    run(&admin, "topic delete a.old --yes", 0);
    assert_eq!(topic_count(&admin), 1);
    apply(&team, own, "", 0);
    let exported = run(&team, "cluster export", 0).stdout;
    assert!(!exported.contains("b.secret"), "{exported}");
    let edited = exported
        .replace("\"1h\"", "\"2h\"")
        .replace("retry_attempts_max = 0", "retry_attempts_max = 3");
    assert_eq!(
        apply(&team, &edited, "--json", 0).objects()[0]["applied"],
        2
    );
    assert_eq!(run(&team, "cluster export", 0).stdout, edited);
}

#[quorate_tests::test]
fn changes_must_fit_their_quota_together() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    run(&home, "quota set topic:t.* --topics 2 --partitions 4", 0);
    let quota = |name, limit| format!("[[quota]]\nname = 'topic:{name}'\n{limit}");
    for (file, cause) in [
        (topics(3), "allows 2 topics"),
        (topics(2) + "partitions = 4", "allows 4 partitions"),
        (topics(4) + &quota("t.*", "topics = 3"), "allows 3 topics"),
        (
            topics(3) + &quota("t.2", "min_replicas = 2"),
            "at least 2 replicas",
        ),
    ] {
        let refused = apply(&home, &file, "", 1);
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
    assert_eq!(topic_count(&home), 0);
    apply(&home, &(topics(3) + &quota("t.*", "topics = 3")), "", 0);
    // A topic that gets its own quota makes room in the old one.
    apply(&home, &(topics(4) + &quota("t.0", "topics = 1")), "", 0);
    assert_eq!(topic_count(&home), 4);
}

#[quorate_tests::test]
fn changes_must_fit_the_limits_together() {
    let home = Home::new();
    let mut command = home.command(&["dev", "--nodes", "1", "--base-port", "0", "--json"]);
    command.args([
        "--set",
        "limits.topics_max=2",
        "--set",
        "limits.partitions_max=4",
    ]);
    let mut dev = JsonProcess::start(&mut command);
    dev.event("ready");
    let quota = |number| format!("[[quota]]\nname = 'topic:q{number}'\ntopics = 1\n");
    for (file, cause) in [
        (topics(3), "limits.topics_max"),
        (topics(2) + "partitions = 4", "limits.partitions_max"),
        ((0..=QUOTAS_MAX).map(quota).collect(), "quotas of one kind"),
    ] {
        let refused = apply(&home, &file, "", 1);
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
    assert_eq!(topic_count(&home), 0);
    apply(&home, &(topics(2) + "partitions = 3"), "", 0);
}

#[quorate_tests::test]
fn refusal_after_the_checks_is_reported_as_partial() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    // The differences exceed the buffer of a pipe, so the command waits until they are read.
    let group =
        |number| format!("[[group]]\nname = '{number:0128}'\ndead_letter = '{number:0128}'\n");
    let file = topics(3) + &String::from_iter((0..400).map(group));
    std::fs::write(home.path("file.toml"), file).unwrap();
    let mut command = home.command(&["apply", "file.toml"]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    run(&home, "quota set topic:t.* --topics 2", 0);
    let stopped = CommandOutput::from(child.wait_with_output().unwrap());
    assert_eq!(stopped.code, 3, "{}", stopped.stderr);
    assert!(
        stopped.stderr.contains("after 2 of 403 changes"),
        "{}",
        stopped.stderr
    );
}

/// The file has more topics than a broker accepts requests at once. `QUORATE_FULL_SIZE=1` applies
/// 1,000 topics to three brokers.
#[quorate_tests::test]
fn interrupted_apply_can_be_repeated() {
    let (count, brokers) = match std::env::var_os("QUORATE_FULL_SIZE") {
        Some(_) => (1_000, "3"),
        None => (150, "1"),
    };
    let home = Home::new();
    let arguments = ["dev", "--nodes", brokers, "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    let ready = dev.event("ready");
    let signal_brokers = |signal| {
        for broker in ready["brokers"].as_array().unwrap() {
            kill(
                i32::try_from(broker["pid"].as_i64().unwrap()).unwrap(),
                signal,
            );
        }
    };
    let file = topics(count);
    std::fs::write(home.path("file.toml"), &file).unwrap();
    let mut command = home.command(&["apply", "file.toml"]);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    // The command and the brokers never run at the same time. However long a turn takes, it
    // completes only the requests that the command has sent at once.
    signal_brokers(Signal::STOP);
    let mut child = command.spawn().unwrap();
    let pid = i32::try_from(child.id()).unwrap();
    eventually_blocking("the first topic", || {
        if child.try_wait().unwrap().is_some() {
            signal_brokers(Signal::CONT);
            return Some(());
        }
        kill(pid, Signal::STOP);
        signal_brokers(Signal::CONT);
        let has_begun = topic_count(&home) > 0;
        if has_begun {
            kill(pid, Signal::INT);
        } else {
            signal_brokers(Signal::STOP);
        }
        kill(pid, Signal::CONT);
        has_begun.then_some(())
    });
    let stopped = CommandOutput::from(child.wait_with_output().unwrap());
    assert_eq!(stopped.code, 130, "{stopped:?}");
    assert!(
        stopped.stderr.contains("run the command again"),
        "{stopped:?}"
    );
    assert!(topic_count(&home) < count);
    apply(&home, &file, "", 0);
    eventually_blocking("all topics", || (topic_count(&home) == count).then_some(()));
    apply(&home, &export(&home), "--check", 0);
}

#[quorate_tests::test]
fn added_partitions_say_that_a_backlog_comes_first() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    run(&home, "topic create t.0", 0);
    for ran in [
        apply(&home, &(topics(1) + "partitions = 2"), "--yes", 0),
        run(&home, "topic set t.0 --partitions 3", 0),
    ] {
        let printed = ran.stdout + &ran.stderr;
        assert!(printed.contains("works off its backlog"), "{printed}");
    }
}

#[quorate_tests::test]
fn standard_input_is_applied_if_it_is_toml() {
    let home = Home::new();
    let _dev = cluster(&home, "1");
    let json = run(&home, "cluster export --json", 0).stdout;
    for (command, toml) in [
        (["apply", "-"].as_slice(), "topic = [{ name = 'a' }]"),
        (["acl", "apply", "-"].as_slice(), "rule = []"),
    ] {
        for (text, cause) in [
            (json.as_str(), "needs TOML"),
            ("[{}]", "needs TOML"),
            ("", "it is empty"),
        ] {
            let refused = home.run_with_input(command, text);
            assert!(
                refused.code == 2 && refused.stderr.contains(cause),
                "{refused:?}"
            );
        }
        assert_eq!(home.run_with_input(command, toml).code, 0);
    }
    assert_eq!(topic_count(&home), 1);
    assert_eq!(home.json(&["acl", "list"])["rules"], json!([]));
}
