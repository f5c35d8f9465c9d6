//! The unfinished jobs of a consumer group, with the commands and over HTTP.

use quorate_tests::eventually_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, read};

const HANDLER: &str = r#"
case $(cat)/$QUORATE_ATTEMPT in
  hangs/1) exec sleep 600 ;;
  bad/*) exit 65 ;;
  fails/1) exit 1 ;;
esac"#;

/// A broker with the work queue `mailer`, whose member is `pod-7`. The jobs `jobs/0@0` to `@4` are
/// running, parked, retrying, delayed and done. `client/watch` may only monitor.
pub(crate) struct StuckQueue {
    worker: JsonProcess,
    dev: JsonProcess,
    ready: Value,
}

impl StuckQueue {
    pub(crate) fn start(home: &Home) -> Self {
        let audit = format!("logging.audit_file={}", home.text_path("audit.log"));
        let mut dev = home.command(&words("dev --nodes 1 --base-port 0 --json"));
        let mut dev =
            JsonProcess::start(dev.args(["--data", &home.text_path("dev"), "--set", &audit]));
        let ready = dev.event("ready");
        for command in [
            "acl allow client/watch monitor",
            "acl allow client/oncall consume jobs",
            "acl allow client/oncall consume --group mailer",
            "acl remove 1",
            "topic create jobs --partitions 1",
            "group create mailer order=none retry_backoff_ms=600000",
            "pub jobs hangs --key order-0",
            "pub jobs bad --key order-1",
            "pub jobs fails --key order-2",
            "pub jobs later --key order-3\u{1b}[2J --delay 1h",
            "pub jobs good --key order-4",
        ] {
            text(home, command);
        }
        let mut work = home.command(&words("work jobs --group mailer --parallel 4 --json"));
        work.args(words(
            "--set group.member=pod-7 --set client.client_id=eu-west",
        ));
        let worker = JsonProcess::start(work.args(["--", "sh", "-c", HANDLER]));
        let mut queue = Self { worker, dev, ready };
        for _ in 0..3 {
            queue.worker.next();
        }
        wait_for_states(home, &["running", "parked", "retrying", "delayed"]);
        queue
    }
}

impl Drop for StuckQueue {
    fn drop(&mut self) {
        // After SIGTERM, the worker would wait for its handler.
        self.worker.end(Signal::KILL);
    }
}

pub(crate) fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// The standard output of a command that must succeed.
pub(crate) fn text(home: &Home, command: &str) -> String {
    let ran = home.run(&words(command));
    assert_eq!(ran.code, 0, "{command}: {}", ran.stderr);
    ran.stdout
}

fn states(page: &Value) -> Vec<&str> {
    let jobs = page["jobs"].as_array().unwrap().iter();
    jobs.map(|job| job["state"].as_str().unwrap()).collect()
}

pub(crate) fn wait_for_states(home: &Home, expected: &[&str]) {
    eventually_blocking(&format!("jobs that are {expected:?}"), || {
        let ran = home.run(&words("group jobs mailer --json"));
        (ran.code == 0 && states(&ran.objects()[0]) == expected).then_some(())
    });
}

#[quorate_tests::test]
fn commands_show_each_job_and_its_holder() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    for (command, expected) in [
        ("group jobs mailer --state running", "pod-7 at 127.0.0.1:"),
        ("group jobs mailer --state parked", "exit status 65"),
        ("group jobs mailer --state delayed", r"order-3\u{1b}[2J"),
        (
            "group describe mailer",
            "name pod-7, client id eu-west, address 127.0.0.1:",
        ),
        ("producer list", "pod-7 of group mailer"),
    ] {
        let shown = text(&home, command);
        assert!(shown.contains(expected), "{command}: {shown}");
    }
    let list = |options: &str| home.json(&words(&format!("group jobs mailer {options}")));
    let jobs = &list("--limit 2")["jobs"];
    assert!(
        jobs[0]["running_seconds"].as_f64().unwrap() <= jobs[0]["age_seconds"].as_f64().unwrap()
    );
    assert_eq!(jobs[1]["running_seconds"], Value::Null);
    assert_eq!(home.json(&words("group list"))["groups"][0]["parked"], 1);
    assert_eq!(
        states(&list("--state delayed,parked")),
        ["parked", "delayed"]
    );
    let first = list("--limit 3");
    let after = format!("--after {}", first["next"].as_str().unwrap());
    let note = home.run(&words("group jobs mailer --limit 3")).stderr;
    assert!(note.contains(&after), "{note}");
    let rest = list(&after);
    assert_eq!(states(&rest), ["delayed"]);
    assert_eq!(rest["next"], Value::Null);
    for wrong in ["--state=waiting", "--limit=0", "--limit=501", "--after=7"] {
        assert_eq!(
            home.run(&["group", "jobs", "mailer", wrong]).code,
            2,
            "{wrong}"
        );
    }
    let parked = home.json(&words("group parked mailer"));
    assert_eq!(parked["total"], 1);
}

#[quorate_tests::test]
fn retry_and_done_change_only_the_named_job() {
    let home = Home::new();
    let mut queue = StuckQueue::start(&home);
    let done = text(&home, "group done mailer jobs/0@0");
    assert_eq!(
        done,
        "jobs/0@0 of group mailer was running, and is marked as done\n"
    );
    wait_for_states(&home, &["parked", "retrying", "delayed"]);
    for (offset, was) in [(3, "delayed"), (2, "retrying")] {
        let record = format!("jobs/0@{offset}");
        let expected = json!({"name":"mailer","record":record,"action":"retry","was":was});
        assert_eq!(home.json(&["group", "retry", "mailer", &record]), expected);
        assert_eq!(queue.worker.next()["offset"], offset);
    }
    wait_for_states(&home, &["parked"]);
    for action in ["retry", "done"] {
        assert_eq!(home.run(&["group", action, "mailer", "jobs/0@4"]).code, 1);
        assert_eq!(home.run(&["group", action, "mailer", "jobs@1"]).code, 2);
    }
}

#[quorate_tests::test]
fn done_needs_a_yes_if_release_deletes_records() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    text(&home, "group set mailer release=true");
    // The running job keeps all later records.
    for offset in [3, 2, 1, 0] {
        let ran = home.run(&["group", "done", "mailer", &format!("jobs/0@{offset}")]);
        assert_eq!(ran.code, i32::from(offset == 0), "{}", ran.stderr);
        if offset == 0 {
            assert!(ran.stderr.contains("deletes up to 5 records"), "{ran:?}");
        } else {
            assert!(!ran.stderr.contains("deletes"), "{ran:?}");
        }
    }
    text(&home, "group done mailer jobs/0@0 --yes");
}

#[quorate_tests::test]
fn previews_count_the_jobs_that_a_change_removes() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    let delayed = "removes 1 delayed job before the time of delivery";
    let parked = "removes 1 parked job";
    let removed = |change: &str| {
        let preview = home.json(&words(&format!("topic {change} --dry-run")));
        let mut effects = preview["effects"].as_array().unwrap().clone();
        effects.retain(|effect| effect.as_str().unwrap().contains("job"));
        effects
    };

    assert!(removed("set jobs --retention-time 2h").is_empty());
    assert_eq!(removed("set jobs --retention-time 30m"), [delayed]);
    assert_eq!(removed("set jobs --retention-time 10s"), [delayed, parked]);
    assert!(removed("delete-records jobs --before offset:1").is_empty());
    assert_eq!(removed("delete-records jobs --before offset:3"), [parked]);
    assert_eq!(
        removed("delete-records jobs --before latest"),
        [delayed, parked]
    );

    let file = "topic = [{ name = 'jobs', retention_time_ms = '30m' }]";
    std::fs::write(home.path("short.toml"), file).unwrap();
    for (change, loss) in [
        ("apply short.toml", delayed),
        ("topic set jobs --retention-time 30m", delayed),
        ("topic delete-records jobs --before latest", delayed),
        ("group reset mailer --to latest", "forgets 1 parked"),
    ] {
        let refused = home.run(&words(change));
        assert!(
            refused.code == 1 && refused.stderr.contains(loss),
            "{refused:?}"
        );
    }

    text(&home, "group done mailer jobs/0@3");
    assert!(removed("set jobs --retention-time 30m").is_empty());
}

#[quorate_tests::test]
async fn monitor_sees_no_contents_and_actions_are_audited() {
    let home = Home::new();
    let mut queue = StuckQueue::start(&home);
    let gateway = queue.ready["brokers"][0]["gateway"].as_str().unwrap();
    let [watch, oncall] = ["watch", "oncall"].map(|name| {
        text(
            &home,
            &format!("cert issue client {name} --ca dev/certs --out {name}"),
        );
        HttpsCaller::new(gateway.parse().unwrap(), &home.path(name))
    });
    for (caller, is_hidden) in [(&watch, true), (&oncall, false)] {
        let (status, body) = caller.request("GET /v1/groups/mailer/jobs", "").await;
        assert_eq!(status, 200, "{body}");
        let page: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(page["jobs"][0]["holder"]["name"], "pod-7");
        assert_eq!(page["jobs"][1]["contents_hidden"], is_hidden);
        assert_eq!(page["jobs"][1]["reason"].is_null(), is_hidden);
        assert_eq!(body.contains("order-"), !is_hidden, "{body}");
    }
    let shown = text(
        &home,
        "group jobs mailer --cert-file watch/cert.pem --key-file watch/key.pem",
    );
    assert!(
        shown.contains("(hidden)") && !shown.contains("order-"),
        "{shown}"
    );
    for (action, record) in [("retry", "jobs/0@2"), ("done", "jobs/0@1")] {
        let request = format!("POST /v1/groups/mailer/{action}");
        let body = json!({ "record": record }).to_string();
        assert_eq!(watch.request(&request, &body).await.0, 403);
        assert_eq!(oncall.request(&request, &body).await.0, 200);
    }
    text(&home, "group done mailer jobs/0@3");
    wait_for_states(&home, &["running"]);
    let retried = text(&home, "group retry mailer jobs/0@0");
    assert!(retried.contains("waits for earlier messages"), "{retried}");
    text(&home, "group replay mailer --from offset:4");
    text(
        &home,
        "group reset mailer --topic jobs --partition 0 --to earliest",
    );

    assert_eq!(queue.dev.end(Signal::TERM), Some(0));
    let log = read(&home.path("audit.log"));
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    for (principal, action, changed) in [
        ("client/watch", "group.retry", None),
        ("client/watch", "group.done", None),
        ("client/oncall", "group.retry", Some("jobs/0@2")),
        ("client/oncall", "group.done", Some("jobs/0@1")),
        ("admin/admin", "group.done", Some("jobs/0@3")),
        ("admin/admin", "group.replay", Some("jobs at offset:4")),
        ("admin/admin", "group.reset", Some("jobs/0 at earliest")),
    ] {
        let is_wanted = |line: &&Value| line["principal"] == principal && line["do"] == action;
        let mut wanted = lines.iter().filter(is_wanted);
        if let Some(record) = changed {
            let intent = wanted.next().expect(&log);
            assert_eq!(intent["result"], "unknown");
            assert_eq!(intent["detail"], record);
        }
        let line = wanted.next().expect(&log);
        assert_eq!(line["result"] == "ok", changed.is_some(), "{line}");
        assert!(
            changed.is_none_or(|record| line["detail"] == record),
            "{line}"
        );
    }
}

#[quorate_tests::test]
fn operator_sees_and_parks_failing_jobs_in_each_order() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);

    for (order, said) in [
        (
            "partition",
            "Partition partition/0 waits behind partition/0@0, which has 1 failed attempt",
        ),
        ("key", "Key ann waits behind key/0@0"),
        ("none", "Group none has 1 failing message"),
    ] {
        text(&home, &format!("topic create {order} --partitions 1"));
        text(
            &home,
            &format!("group create {order} order={order} retry_backoff_ms=600000"),
        );
        text(&home, &format!("pub {order} fails --key ann"));
        let mut work = home.command(&["work", order, "--group", order, "--json"]);
        let mut worker = JsonProcess::start(work.args(["--", "sh", "-c", HANDLER]));
        worker.next();
        let described = eventually_blocking("a failing job", || {
            Some(home.run(&["group", "describe", order]).stderr)
                .filter(|notes| notes.contains(said))
        });
        assert!(described.contains(&format!("quorate group park {order} --attempts 1")));

        for (options, found, parked) in [("2", 0, 0), ("1 --dry-run", 1, 0), ("1", 1, 1)] {
            let result = home.json(&words(&format!("group park {order} --attempts {options}")));
            assert_eq!(
                [&result["records"], &result["parked"]],
                [found, parked],
                "{order} {options}"
            );
        }

        assert!(text(&home, &format!("group parked {order}")).contains("exit status: 1"));
        text(&home, &format!("pub {order} good --key ann"));
        assert_eq!(worker.next()["offset"], 1, "{order}");
    }
}

#[quorate_tests::test]
async fn describe_names_a_job_that_keeps_asking_for_delays() {
    let home = Home::new();
    let queue = StuckQueue::start(&home);
    let gateway = queue.ready["brokers"][0]["gateway"].as_str().unwrap();
    for command in [
        "acl allow client/poller consume exports",
        "cert issue client poller --ca dev/certs --out poller",
        "topic create exports --partitions 1",
        "pub exports x",
    ] {
        text(&home, command);
    }
    let poller = HttpsCaller::new(gateway.parse().unwrap(), &home.path("poller"));

    for delay_ms in [1, 600_000] {
        let wanted = r#"{"topics":["exports"],"wait_ms":20000}"#;
        let (_, taken) = poller.request("POST /v1/groups/poller/take", wanted).await;
        let receipt = &serde_json::from_str::<Value>(&taken).unwrap()["records"][0]["receipt"];
        let nack = json!({"nack":[{"receipt":receipt,"delay_ms":delay_ms,"why":"not ready"}]});
        let settle = "POST /v1/groups/poller/settle";
        assert_eq!(poller.request(settle, &nack.to_string()).await.0, 200);
    }

    let notes = home.run(&["group", "describe", "poller"]).stderr;
    let named = "Message exports/0@0 has 2 requested delays: not ready";
    assert!(notes.contains(named), "{notes}");
    assert!(!notes.contains("group park"), "{notes}");
}

#[quorate_tests::test]
fn park_leaves_a_running_retry_alone() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    text(&home, "topic create slow");
    text(&home, "pub slow x");
    let handler = "[ $QUORATE_ATTEMPT = 2 ] && exec sleep 600";
    let mut work = home.command(&words("work slow --group slow --json"));
    let mut worker = JsonProcess::start(work.args(["--", "sh", "-c", handler]));

    let preview = eventually_blocking("the second attempt", || {
        let preview = home.run(&words("group park slow --attempts 1 --dry-run"));
        Some(preview.stdout).filter(|text| text.contains("because they are running: 1 of them"))
    });
    let result = home.json(&words("group park slow --attempts 1"));

    worker.end(Signal::KILL);
    assert!(preview.contains("has 1 message"), "{preview}");
    assert_eq!([&result["parked"], &result["running"]], [0, 1]);
}

#[quorate_tests::test]
fn advice_of_describe_parks_every_record_that_crashes_its_member() {
    const CRASHING: u64 = 3;
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    text(
        &home,
        &format!("topic create deadly --partitions {CRASHING}"),
    );
    text(
        &home,
        "group create deadly order=partition retry_backoff_ms=300",
    );
    for partition in 0..CRASHING {
        for value in ["deadly", "good"] {
            text(
                &home,
                &format!("pub deadly {value} --partition {partition}"),
            );
        }
    }
    let start_worker = || {
        let mut work = home.command(&words("work deadly --group deadly --json"));
        let handler = "[ $(cat) = good ] || kill -KILL $PPID";
        work.args(["--set", "group.member=pod", "--", "sh", "-c", handler]);
        work
    };

    // The join of the next member shows a crash. One record has crashed more often than the others.
    for _ in 0..CRASHING + 2 {
        assert_eq!(start_worker().output().unwrap().status.code(), None);
    }
    let notes = home.run(&words("group describe deadly")).stderr;
    let (_, advice) = notes
        .split_once("crashed a member: quorate ")
        .expect(&notes);
    text(&home, &format!("{} --yes", advice.trim()));

    let mut worker = JsonProcess::start(&mut start_worker());
    for _ in 0..CRASHING {
        assert_eq!(worker.next()["offset"], 1);
    }
}

#[quorate_tests::test]
fn redrive_warns_of_a_dead_letter_that_it_skips() {
    let home = Home::new();
    let _queue = StuckQueue::start(&home);
    for command in [
        "topic create failed",
        "topic create prices --storage compacted",
        "group create shop dead_letter=failed",
        "pub prices bad --key apple",
    ] {
        text(&home, command);
    }
    let mut work = home.command(&words("work prices --group shop --json"));
    let _worker = JsonProcess::start(work.args(["--", "sh", "-c", HANDLER]));
    text(&home, "sub failed --from earliest --count 1");
    text(&home, "pub prices good --key apple");

    for option in ["--dry-run", "--json"] {
        let ran = home.run(&["group", "redrive", "shop", "--dead-letters", option]);
        assert!(
            ran.code == 0 && ran.stderr.contains("skipping 1 dead letter"),
            "{}",
            ran.stderr
        );
        assert_eq!(
            ran.stdout.contains("would be moved back"),
            option == "--dry-run"
        );
    }
}
