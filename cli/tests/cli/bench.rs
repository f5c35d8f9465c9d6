//! `bench` with real brokers: files, comparisons, and the figures of every workload.

use quorate_tests::could_not_run;
use serde_json::Value;

use crate::process::{CommandOutput, Home, JsonProcess, binary};

const SHORT: [&str; 6] = ["--duration", "300ms", "--warmup", "10ms", "--size", "64B"];
/// The shortest run that has rates.
const SECOND: [&str; 2] = ["--duration", "1s"];

/// Runs a workload on a temporary cluster and checks that no files remain.
fn bench(home: &Home, arguments: &[&str]) -> CommandOutput {
    let usual = if arguments.contains(&"--duration") {
        &SHORT[2..]
    } else {
        &SHORT[..]
    };
    let ran = home.run(&[&["bench"], arguments, usual, &["--json"]].concat());
    assert_eq!(home.temporary_files(), 0, "{arguments:?}");
    ran
}

fn results(home: &Home, arguments: &[&str]) -> Value {
    let ran = bench(home, arguments);
    assert_eq!(ran.code, 0, "{arguments:?}: {}{}", ran.stdout, ran.stderr);
    ran.objects()[0].clone()
}

#[quorate_tests::test]
fn figures_are_printed_even_if_file_or_comparison_fails() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&[
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--json",
    ]));
    dev.event("ready");
    let run = |arguments: &[&str]| {
        home.run(&[&["bench", "pub"], arguments, &SHORT, &["--json"]].concat())
    };

    let first = run(&["--rate", "100", "--out", "first.json"]);
    assert_eq!(first.code, 0, "{}", first.stderr);
    let text = crate::process::read(&home.path("first.json"));
    let saved: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(first.objects(), std::slice::from_ref(&saved));
    let profile = &saved["tool"]["cargo_profile"];
    assert!(profile.as_str().is_some_and(|name| !name.is_empty()));
    assert!(saved["tool"]["opt_level"].is_string(), "{}", saved["tool"]);
    assert_eq!(saved["cluster"]["storage"], "file");
    assert_eq!(saved["cluster"]["flush"], "batch");
    let processes = saved["processes"].as_array().unwrap();
    let names: Vec<_> = processes.iter().map(|one| one["name"].clone()).collect();
    assert_eq!(names, ["broker-1", "load-1"]);

    let unlike = ["--rate", "50", "--compare", "first.json"];
    // The name of this file follows from that of the log, so it is not checked before the run.
    std::fs::create_dir(home.path("taken.ack.hgrm")).unwrap();
    let nowhere = ["--rate", "100", "--hdr", "taken.hlog"];
    let json = ["--rate=100", "--payload=json", "--compare", "first.json"];
    // Version 0.5 sent one repeated byte, and did not name it.
    let mut old = saved.clone();
    let params = old["params"].as_object_mut().unwrap();
    assert_eq!(params.remove("payload").unwrap(), "random");
    std::fs::write(home.path("old.json"), old.to_string()).unwrap();
    let unnamed = ["--rate", "100", "--compare", "old.json"];
    for arguments in [unlike, nowhere, json, unnamed] {
        let ran = run(&arguments);
        assert_eq!((ran.code, &ran.error()["code"]), (2, &"QRT-0408".into()));
        assert_eq!(ran.objects()[0]["results"]["lost"], 0);
    }
}

#[quorate_tests::test]
fn output_files_are_checked_before_the_run_and_left_alone() {
    let home = Home::new();
    std::fs::write(home.path("old.json"), "an earlier report").unwrap();

    for flag in ["--out", "--hdr", "--html"] {
        for path in ["no/such/place", "."] {
            let refused = home.run(&["bench", "pub", flag, path]);
            assert_eq!(refused.code, 2);
            assert!(
                refused.stderr.contains(&format!("cannot write {path}")),
                "{}",
                refused.stderr
            );
        }
    }

    let failed = home.run(&["bench", "pub", "--out", "old.json", "--html", "new.html"]);
    assert!(failed.stderr.contains("no broker"), "{}", failed.stderr);
    assert_eq!(
        crate::process::read(&home.path("old.json")),
        "an earlier report"
    );
    assert!(!home.path("new.html").exists());
}

#[quorate_tests::test]
fn missing_topic_is_named_at_once() {
    let ran = Home::new().run(&["bench", "pub", "--nodes", "1", "--topic", "none", "--json"]);

    assert_eq!(
        (ran.code, &ran.error()["kind"]),
        (1, &"UnknownTopic".into())
    );
}

#[quorate_tests::test]
fn brokers_run_the_named_program() {
    let home = Home::new();
    let with = |program: &str| {
        let workload = ["pub", "--nodes", "1", "--rate", "100"];
        bench(
            &home,
            &[&workload[..], &["--broker-program", program]].concat(),
        )
    };

    let present = with(binary());
    let missing = with("./no-such-program");

    assert_eq!(present.code, 0, "{}", present.stderr);
    assert_ne!(missing.code, 0, "{}", missing.stdout);
    let said = format!("{}{}", missing.stdout, missing.stderr);
    assert!(said.contains("cannot start the broker"), "{said}");
}

/// Runs a workload on an existing topic. Its measured time must lie within the life of the command.
#[expect(
    clippy::disallowed_methods,
    reason = "a clock that the benchmark does not use"
)]
fn timed(home: &Home, workload: &str, topic: &str, options: &str) -> (Value, f64) {
    let line = format!("bench {workload} --topic {topic} --warmup 0s --duration 1s {options}");
    let began = std::time::Instant::now();
    let found = home.json(&line.split(' ').collect::<Vec<_>>())["results"].clone();
    let seconds = found["duration_s"].as_f64().unwrap();
    assert!(seconds < began.elapsed().as_secs_f64(), "{line}: {found}");
    (found, seconds)
}

/// The number of messages that a rate of the results stands for.
fn counted(found: &Value, rate: &str) -> u64 {
    let count = found[rate].as_f64().unwrap() * found["duration_s"].as_f64().unwrap();
    format!("{count:.0}").parse().unwrap()
}

fn stored(home: &Home, topic: &str) -> u64 {
    home.json(&["topic", "describe", topic])["records"]
        .as_u64()
        .unwrap()
}

/// The time of day at which the broker stored a record, in seconds.
fn stored_at(home: &Home, topic: &str, offset: u64) -> f64 {
    let from = format!("offset:{offset}");
    let page = home.json(&["read", topic, "--from", &from, "--limit", "1"]);
    let timestamp = page["records"][0]["timestamp"].as_str().unwrap();
    let (_, time) = timestamp.trim_end_matches('Z').split_once('T').unwrap();
    let parts = time.split(':').map(|part| part.parse::<f64>().unwrap());
    parts.fold(0.0, |sum, part| sum * 60.0 + part)
}

#[quorate_tests::test(full_load)]
fn rates_agree_with_the_count_and_clock_of_the_broker() {
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    dev.event("ready");
    let create = |topic| home.json(&["topic", "create", topic, "--partitions", "1"]);
    for (workload, consumers) in [("pub", 0), ("e2e", 1), ("fanout", 3), ("mixed", 3)] {
        create(workload);
        let options = format!("--rate 0 --in-flight 1 --size 64B --consumers {consumers}");
        let (found, seconds) = timed(&home, workload, workload, &options);
        let (acked, stored) = (counted(&found, "msgs_per_s"), stored(&home, workload));
        // The message in flight at the end and its successor are stored, but not counted.
        assert!((acked..=acked + 2).contains(&stored), "{stored}: {found}");
        let span = stored_at(&home, workload, acked - 1) - stored_at(&home, workload, 0);
        assert!(span.rem_euclid(86_400.0) <= seconds, "{span}: {found}");
        let delivered = counted(&found, "deliveries_per_s");
        assert!(delivered <= consumers * stored, "{stored}: {found}");
    }

    create("backlog");
    timed(
        &home,
        "pub",
        "backlog",
        "--rate 400 --size 1KiB --set producer.batch_bytes_max=16KiB",
    );
    assert_eq!(stored(&home, "backlog"), 400);
    let short = home.run(&[
        "bench",
        "sub",
        "--topic",
        "backlog",
        "--rate",
        "0",
        "--out",
        "short.json",
    ]);
    let report: Value =
        serde_json::from_str(&crate::process::read(&home.path("short.json"))).unwrap();
    let found = &report["results"];
    let has_rate = found["duration_s"].as_f64() >= Some(1.0);
    assert_eq!(
        found["msgs_per_s"].as_f64() > Some(0.0),
        has_rate,
        "{found}"
    );
    assert_eq!(short.stdout.contains("messages/s"), has_rate);
    assert_eq!(short.stderr.contains("no rate for Quorate"), !has_rate);

    // The quota is the broker's clock for readers: 400 KiB take 1.6 s, less a burst of 0.25 s.
    home.json(&["quota", "set", "*", "--deliver", "250KiB/s"]);
    for workload in ["sub", "queue", "group"] {
        let (found, seconds) = timed(&home, workload, "backlog", "--rate 0");
        assert!(seconds >= 1.35, "{workload}: {found}");
        assert_eq!(counted(&found, "msgs_per_s"), 400, "{workload}: {found}");
    }
}

#[quorate_tests::test]
fn two_processes_count_every_message_once() {
    let home = Home::new();
    let arguments = ["--nodes", "1", "--processes", "2", "--consumers", "3"];
    let found = results(
        &home,
        &[&["e2e", "--rate", "1000"][..], &arguments].concat(),
    );
    let count = |name: &str| found["results"][name].as_u64().unwrap();
    assert_eq!((count("sent"), count("acked")), (300, 300));
    assert_eq!(count("received"), 900);
    for name in ["lost", "duplicates", "reordered", "errors"] {
        assert_eq!(count(name), 0, "{name}");
    }
    let series = found["results"]["series"].as_array().unwrap();
    let acked = series
        .iter()
        .map(|second| second["acked"].as_u64().unwrap());
    assert_eq!(acked.sum::<u64>(), 300);
    assert_eq!(found["params"]["producers"], 2);
}

#[quorate_tests::test(full_load)]
fn repeated_runs_report_ranges_and_write_files() {
    let home = Home::new();
    let files = ["--hdr", "run.hlog", "--html", "run.html"];
    let repeat = ["pub", "--nodes", "1", "--rate", "500", "--repeat", "3"];
    let found = results(&home, &[&repeat[..], &files, &SECOND].concat());
    let spread = &found["repeats"][0];
    assert_eq!(spread["metric"], "msgs_per_s");
    assert_eq!(spread["values"].as_array().unwrap().len(), 3);
    let log = crate::process::read(&home.path("run.hlog"));
    assert!(
        log.lines().any(|line| line.starts_with("Tag=ack,0.000,")),
        "{log}"
    );
    assert!(log.contains("nanoseconds"), "{log}");
    let percentiles = crate::process::read(&home.path("run.ack.hgrm"));
    assert!(percentiles.contains("#[Max     ="), "{percentiles}");
    let page = crate::process::read(&home.path("run.html"));
    assert!(page.contains("Latency by percentile") && !page.contains("http://localhost"));
}

#[quorate_tests::test]
fn fanout_delivers_every_message_to_every_consumer() {
    let home = Home::new();
    let fanout = [
        "fanout",
        "--nodes",
        "1",
        "--consumers",
        "5",
        "--in-flight",
        "256",
    ];
    let found = &results(&home, &fanout)["results"];
    assert_eq!(
        found["received"].as_u64(),
        found["acked"].as_u64().map(|count| 5 * count)
    );
    assert!(found["received"].as_u64() > Some(0), "{found}");
}

#[quorate_tests::test(full_load)]
fn sub_reads_a_topic_while_more_is_published() {
    let home = Home::new();
    let found = &results(&home, &["sub", "--nodes", "1", "--rate", "1000"])["results"];
    assert!(found["received"].as_u64() > Some(0), "{found}");
    assert_eq!((&found["lost"], &found["errors"]), (&0.into(), &0.into()));
}

#[quorate_tests::test]
fn reread_counts_and_checks_whole_passes_of_json() {
    let home = Home::new();
    let line = "sub --nodes 1 --rate 0 --messages 100 --reread --payload json --duration 1s \
                --set producer.compression=none";
    let found = results(&home, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(found["params"]["payload"], "json");
    let found = &found["results"];
    let received = found["received"].as_u64().unwrap();
    assert!(received > 100 && received.is_multiple_of(100), "{found}");
    assert_eq!(
        (&found["lost"], &found["duplicates"]),
        (&0.into(), &0.into())
    );
}

#[quorate_tests::test]
fn load_reaches_the_brokers_from_another_namespace() {
    let home = Home::new();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/isolated.py");
    let isolated = || {
        let mut command = home.program("python3");
        command.args(["-B", script, "--mtu", "9000", "--veth"]);
        command
    };
    let probe = isolated().arg("true").output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        let why = "needs python3, unshare, nsenter, ip and a user namespace";
        return could_not_run("load_reaches_the_brokers_from_another_namespace", why);
    }
    let mut command = isolated();
    command
        .arg(binary())
        .args("bench e2e --nodes 3 --rate 100 --json".split(' '))
        .args(SHORT);
    let ran = CommandOutput::of(&mut command);
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    let found = &ran.objects()[0];
    assert_eq!(found["params"]["address"], "10.9.1.1");
    assert_eq!(found["results"]["received"], 30);
}

#[quorate_tests::test]
fn failover_reports_a_gap_without_loss() {
    let home = Home::new();
    let failover = ["failover", "--nodes", "3", "--rate", "200"];
    let ran = home.run(
        &[
            &["bench"],
            &failover[..],
            &["--duration", "3s", "--warmup", "10ms", "--json"],
        ]
        .concat(),
    );
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    let found = &ran.objects()[0]["results"];
    let failover = &found["failover"];
    assert_eq!(failover["by_us"], true);
    assert_ne!(failover["killed"], failover["new_leader"]);
    assert!(failover["ack_gap_ms"].as_f64() > Some(10.0), "{failover}");
    assert_eq!(
        (&found["lost"], &found["duplicates"]),
        (&0.into(), &0.into())
    );
}

#[quorate_tests::test]
fn connections_reports_memory_per_client() {
    let home = Home::new();
    let found = results(&home, &["connections", "--nodes", "1", "--consumers", "20"]);
    let found = &found["results"]["connections"];
    assert_eq!((&found["idle"], &found["slow"]), (&20.into(), &20.into()));
    assert!(found["handshakes_per_s"].as_f64() > Some(0.0), "{found}");
    assert!(found["broker_bytes_per_idle"].is_f64(), "{found}");
}

#[quorate_tests::test(full_load)]
fn skeleton_uses_the_datagram_size_of_mtu() {
    let home = Home::new();
    let skeleton = ["pub", "--nodes", "3", "--skeleton", "--mtu", "1452"];
    let found = results(
        &home,
        &[&skeleton[..], &SECOND, &["--in-flight", "1"]].concat(),
    );
    let skeleton = &found["skeleton"];
    assert!(
        skeleton["ratio"]["median"].as_f64() > Some(0.0),
        "{skeleton}"
    );
    let datagrams = skeleton["runs"][0]["datagram_bytes"].as_u64().unwrap();
    assert!((1200..=1452).contains(&datagrams), "{skeleton}");
    let refused = bench(&home, &["e2e", "--nodes", "1", "--skeleton"]);
    assert_eq!(refused.code, 2, "{}", refused.stderr);
}

#[quorate_tests::test(full_load)]
fn datagrams_grow_on_a_loopback_with_a_small_mtu() {
    let home = Home::new();
    let isolated = |then: &str| {
        let mut command = home.program("unshare");
        let script = format!("ip link set lo up mtu 1500 && {then}");
        command.args(["--user", "--map-root-user", "--net", "sh", "-c", &script]);
        command.arg(binary());
        command
    };
    let probe = isolated("true").output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        let why = "needs unshare, ip and a user namespace";
        return could_not_run("datagrams_grow_on_a_loopback_with_a_small_mtu", why);
    }
    let bench = "exec \"$0\" bench pub --nodes 1 --skeleton --repeat 1 --in-flight 1 --warmup 1s \
                 --duration 1s --json";
    let ran = CommandOutput::of(&mut isolated(bench));
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    let run = &ran.objects()[0]["skeleton"]["runs"][0];
    let datagrams = run["datagram_bytes"].as_u64().unwrap();
    assert!((1201..=1452).contains(&datagrams), "{run}");
}

#[quorate_tests::test]
fn mixed_and_soak_report_losses_and_growth() {
    let home = Home::new();
    let mixed = &results(&home, &["mixed", "--nodes", "1", "--rate", "500"])["results"];
    assert_eq!(mixed["lost"], 0);
    let long = [
        "soak",
        "--nodes",
        "1",
        "--rate",
        "200",
        "--warmup",
        "10ms",
        "--duration",
        "5s",
    ];
    let ran = home.run(&[&["bench"], &long[..], &["--size", "64B", "--json"]].concat());
    let found = &ran.objects()[0]["results"];
    let growth = found["growth"].as_array().unwrap();
    assert!(
        growth
            .iter()
            .any(|one| one["metric"] == "broker-1 rss_bytes")
    );
    // A run of seconds may or may not show growth; the exit status must match the report.
    let grows = growth.iter().any(|one| one["grows"] == true);
    assert_eq!(ran.code, i32::from(grows), "{}", ran.stderr);
}

#[quorate_tests::test]
fn links_add_their_round_trips_and_the_report_has_costs() {
    let home = Home::new();
    let load = [
        "e2e",
        "--nodes",
        "3",
        "--rate",
        "200",
        "--partitions",
        "3",
        "--keys",
        "50",
    ];
    let links = ["--rtt", "20ms", "--client-rtt", "30ms", "--loss", "0.5"];
    let report = results(&home, &[&load[..], &links].concat());
    assert!(report["results"]["ack_latency_us"]["min"].as_u64().unwrap() >= 50_000);
    assert_eq!(report["results"]["received"], 60);
    assert_eq!(report["params"]["links"]["client_rtt_ms"], 30.0);
    for cost in [
        "flushes_per_s",
        "flushes_per_message",
        "datagrams_per_message",
    ] {
        assert!(report["costs"][cost].as_f64().unwrap() > 0.0, "{cost}");
    }
    // The relay has the ports of all three brokers, but is none of them.
    let processes = report["processes"].as_array().unwrap();
    let pids: std::collections::BTreeSet<_> =
        processes.iter().map(|one| one["pid"].as_u64()).collect();
    assert_eq!(pids.len(), 4);
}

#[quorate_tests::test]
fn links_are_refused_where_they_have_no_effect() {
    let home = Home::new();
    let refused: [(&[&str], &str); 4] = [
        (&["--rtt", "5ms"], "need --nodes"),
        (
            &["--nodes", "3", "--rtt", "5ms", "--skeleton"],
            "--skeleton",
        ),
        (&["--nodes", "1", "--rtt", "5ms"], "the cluster has one"),
        (&["--nodes", "1", "--loss", "1"], "--loss needs"),
    ];
    for (arguments, cause) in refused {
        let ran = bench(&home, &[&["pub"], arguments].concat());
        assert_eq!(ran.code, 2);
        assert!(ran.stderr.contains(cause), "{}", ran.stderr);
    }
}

#[quorate_tests::test]
fn ids_are_counted_and_their_duplicates_are_timed() {
    let home = Home::new();
    let report = results(
        &home,
        &[
            "pub",
            "--nodes",
            "1",
            "--rate",
            "200",
            "--ids=500",
            "--duration",
            "1s",
        ],
    );
    let ids = &report["ids"];
    assert!(ids["ids"].as_u64().unwrap() >= 700, "{ids}");
    assert!(ids["plain_msgs_per_s"].as_f64().unwrap() > 0.0);
    assert!(ids["duplicate_latency_us"]["max"].as_u64().unwrap() > 0);
    let ran = bench(&home, &["e2e", "--nodes", "1", "--ids"]);
    assert!(
        ran.code == 2 && ran.stderr.contains("needs `pub`"),
        "{}",
        ran.stderr
    );
}
