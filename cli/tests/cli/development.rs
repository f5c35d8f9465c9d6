//! `dev`: start, restart of brokers, and cleanup.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;

use crate::process::{
    CommandOutput, Home, JsonProcess, assert_keys, binary, kill, read, wait_until_gone,
};

const DEV: [&str; 6] = ["dev", "--nodes", "1", "--base-port", "0", "--json"];

fn pid(broker: &Value) -> i32 {
    i32::try_from(broker["pid"].as_i64().unwrap()).unwrap()
}

#[quorate_tests::test]
fn ready_event_is_complete_and_no_files_remain() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    let ready = dev.event("ready");
    let expected = [
        "event",
        "context",
        "cluster",
        "brokers",
        "ca_file",
        "cert_file",
        "key_file",
        "gateway_token",
        "dashboard_url",
        "ready_ms",
    ];
    assert_keys(&ready, &expected);
    let broker = &ready["brokers"][0];
    assert_keys(
        broker,
        &[
            "id", "name", "zone", "pid", "client", "peer", "gateway", "data_dir",
        ],
    );
    assert_eq!(home.json(&["ctx", "list"])["current"], "dev");
    assert_eq!(home.temporary_files(), 1);
    assert_eq!(home.json(&["doctor"])["ok"], true);
    assert_eq!(dev.end(Signal::INT), Some(0));
    assert_eq!(home.temporary_files(), 0);
    assert_eq!(
        home.json(&["ctx", "list"])["contexts"],
        serde_json::json!([])
    );
    wait_until_gone(pid(broker));
}

#[quorate_tests::test]
fn ready_event_has_working_gateway_credentials() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    let ready = dev.event("ready");
    let address = ready["brokers"][0]["gateway"].as_str().unwrap();
    std::net::TcpStream::connect(address).unwrap();
    let url = format!("https://{address}");
    let link = ready["dashboard_url"].as_str().unwrap();
    assert!(link.starts_with(&format!("{url}/login?token=")), "{link}");
    let settings = &home.json(&["ctx", "show"])["settings"];
    assert_eq!(settings["gateway.url"], url);
    let known = std::fs::read_to_string(settings["gateway.token_file"].as_str().unwrap());
    assert_eq!(ready["gateway_token"], known.unwrap());
    let token = home.json(&["gateway", "token", "till-7", "--ttl", "1h"]);
    assert_keys(&token, &["token", "expires"]);
    let tokens = std::fs::read_to_string(settings["gateway.tokens_file"].as_str().unwrap());
    let tokens = tokens.unwrap();
    assert!(tokens.contains(" client/till-7 "), "{tokens}");
    assert!(!tokens.contains(token["token"].as_str().unwrap()));
    let other = home.json(&["gateway", "login"]);
    assert_keys(&other, &["url", "expires"]);
    assert_ne!(other["url"], link);
    assert_eq!(home.run(&["gateway", "token", "broker/one"]).code, 2);
}

#[quorate_tests::test]
fn second_cluster_restores_the_context_of_the_first() {
    let home = Home::new();
    let kept = [
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--data",
        "kept",
        "--json",
    ];
    let mut first = JsonProcess::start(&mut home.command(&kept));
    first.event("ready");
    let before = home.json(&["ctx", "show"]);
    let mut second = JsonProcess::start(&mut home.command(&DEV));
    second.event("ready");
    assert_eq!(second.end(Signal::TERM), Some(0));
    assert_eq!(home.json(&["ctx", "show"]), before);
    home.json(&["topic", "list"]);
}

#[quorate_tests::test]
fn cluster_of_a_command_gets_no_message_of_another_program() {
    let home = Home::new();
    let mut first = JsonProcess::start(&mut home.command(&DEV));
    first.event("ready");
    let before = home.json(&["ctx", "list"]);

    let script =
        r#""$0" pub orders own && env -i XDG_CONFIG_HOME="$XDG_CONFIG_HOME" "$0" pub orders other"#;
    let ran = home.run(&[&DEV[..], &["--", "sh", "-c", script, binary()]].concat());
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(home.run(&["read", "orders"]).stdout, "other\n");
    assert_eq!(home.json(&["ctx", "list"]), before);

    let named = home.run(&[&DEV[..], &["--context", "dev", "--", "true"]].concat());
    assert!(
        named.code == 2 && named.stderr.contains("another cluster"),
        "{named:?}"
    );
}

#[quorate_tests::test]
fn stopping_event_is_printed() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    dev.event("ready");
    kill(dev.pid(), Signal::TERM);
    dev.event("stopping");
    assert_eq!(dev.wait(), Some(0));
}

#[quorate_tests::test]
fn killed_broker_restarts_with_its_records() {
    let home = Home::new();
    let mut dev =
        JsonProcess::start(&mut home.command(&[&DEV[..], &["--respawn", "10ms"]].concat()));
    let ready = dev.event("ready");
    assert_eq!(home.run(&["pub", "orders", "before"]).code, 0);
    kill(pid(&ready["brokers"][0]), Signal::KILL);
    let exit = dev.event("broker_exit");
    assert_eq!((&exit["code"], &exit["signal"]), (&Value::Null, &9.into()));
    let start = dev.event("broker_start");
    assert_ne!(start["pid"], ready["brokers"][0]["pid"]);
    assert_eq!(home.json(&["pub", "orders", "after"])["offset"], 1);
    let ran = home.run(&["sub", "orders", "--from", "earliest", "--count", "2"]);
    assert_eq!(ran.stdout, "before\nafter\n");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn publishing_continues_after_a_broker_restart() {
    const COUNT: u64 = 3000;
    let home = Home::new();
    let mut dev =
        JsonProcess::start(&mut home.command(&[&DEV[..], &["--respawn", "10ms"]].concat()));
    let ready = dev.event("ready");
    let count = COUNT.to_string();
    let publish = [
        "pub",
        "orders",
        "--sequence",
        "--rate",
        "4000",
        "--json",
        "--count",
        &count,
    ];
    let mut publisher = JsonProcess::start(&mut home.command(&publish));
    for offset in 0..COUNT {
        assert_eq!(publisher.next()["offset"], offset);
        if offset == COUNT / 3 {
            kill(pid(&ready["brokers"][0]), Signal::KILL);
        }
    }
    assert_eq!(publisher.wait(), Some(0));
    let ran = home.run(&["sub", "orders", "--from", "earliest", "--until", "tail"]);
    let expected: Vec<_> = (1..=COUNT).map(|n| n.to_string()).collect();
    assert_eq!(ran.stdout.lines().collect::<Vec<_>>(), expected);
}

#[quorate_tests::test]
fn cluster_without_respawn_ends_with_its_last_broker() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&[&DEV[..], &["--respawn", "0"]].concat()));
    let ready = dev.event("ready");
    kill(pid(&ready["brokers"][0]), Signal::KILL);
    dev.event("broker_exit");
    assert_eq!(dev.wait(), Some(1));
    assert_eq!(home.temporary_files(), 0);
}

#[quorate_tests::test]
fn removed_broker_is_not_restarted() {
    let home = Home::new();
    let dev = [
        "dev",
        "--base-port",
        "0",
        "--json",
        "--nodes",
        "2",
        "--respawn",
        "1ms",
    ];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    // Each start of a broker creates its log.
    let data_dir = std::path::Path::new(ready["brokers"][1]["data_dir"].as_str().unwrap());
    let log = data_dir.with_file_name("broker.log");
    std::fs::remove_file(&log).unwrap();
    home.json(&["cluster", "remove", "2", "--yes"]);
    assert_eq!(dev.event("broker_exit")["code"], 69);
    // A restart of broker 2 would begin before that of broker 1.
    kill(pid(&ready["brokers"][0]), Signal::KILL);
    assert_eq!(dev.event("broker_exit")["id"], 1);
    assert_eq!(dev.event("broker_start")["id"], 1);
    assert!(!log.exists());
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[quorate_tests::test]
fn broker_ends_with_its_parent() {
    let home = Home::new();
    let mut dev = JsonProcess::start(&mut home.command(&DEV));
    let ready = dev.event("ready");
    dev.end(Signal::KILL);
    wait_until_gone(pid(&ready["brokers"][0]));
}

#[cfg(all(target_os = "linux", debug_assertions))]
#[quorate_tests::test]
fn switch_makes_linux_take_the_portable_paths() {
    for is_switched in [false, true] {
        let home = Home::new();
        let command = |arguments: &[&str]| {
            let mut command = home.command(arguments);
            command.env_remove("QRT_PORTABLE");
            command.envs(is_switched.then_some(("QRT_PORTABLE", "1")));
            command
        };
        let mut dev = JsonProcess::start(&mut command(&DEV));
        let broker = &dev.event("ready")["brokers"][0];
        let data_dir = std::path::Path::new(broker["data_dir"].as_str().unwrap());
        let log = read(&data_dir.with_file_name("broker.log"));
        assert_eq!(log.contains("kern.ipc.maxsockbuf"), is_switched, "{log}");
        let config = data_dir.with_file_name("quorate.toml");
        let doctor = ["doctor", "--config", config.to_str().unwrap()];
        let report = CommandOutput::of(&mut command(&doctor)).stdout;
        for finding in ["only Linux counts lost packets", "kern.ipc.maxsockbuf"] {
            assert_eq!(report.contains(finding), is_switched, "{report}");
        }
        if is_switched && cfg!(feature = "tools") {
            let refused = CommandOutput::of(&mut command(&["torture", "--power-cuts"]));
            assert!(refused.stderr.contains("needs Linux"), "{refused:?}");
        }
        dev.end(Signal::KILL);
        wait_until_gone(pid(broker));
    }
}

#[quorate_tests::test]
fn kept_data_and_certificates_are_used_again() {
    let home = Home::new();
    let arguments = [&DEV[..], &["--data", "kept", "--context", "mine"]].concat();
    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    let first = dev.event("ready");
    assert_eq!(first["context"], "mine");
    assert_eq!(home.run(&["pub", "orders", "kept"]).code, 0);
    assert_eq!(dev.end(Signal::TERM), Some(0));
    assert_eq!(home.json(&["ctx", "list"])["current"], "mine");
    let certificate = read(first["cert_file"].as_str().unwrap().as_ref());

    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    let second = dev.event("ready");
    assert_eq!(second["cert_file"], first["cert_file"]);
    assert_eq!(
        read(second["cert_file"].as_str().unwrap().as_ref()),
        certificate
    );
    assert_eq!(
        home.json(&["read", "orders"])["records"][0]["value"],
        "kept"
    );
    assert_eq!(dev.end(Signal::TERM), Some(0));
    assert!(home.path("kept/broker-1/data").exists());
}

#[quorate_tests::test]
fn status_of_the_command_is_the_exit_status() {
    let home = Home::new();
    let quorate = binary();
    let script = format!("{quorate} pub orders \"$QUORATE_CONTEXT\" --json; exit 7");
    let arguments = [
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--context",
        "try",
        "--",
        "sh",
        "-c",
        &script,
    ];
    let ran = home.run(&arguments);
    assert_eq!(ran.code, 7, "{}", ran.stderr);
    assert_eq!(ran.objects()[0]["offset"], 0);
    assert_eq!(home.temporary_files(), 0);
    let ran = home.run(&[
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--",
        "no-such-program",
    ]);
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.contains("no-such-program"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn invalid_options_are_refused_before_the_start() {
    let home = Home::new();
    std::fs::create_dir(home.path("full")).unwrap();
    std::fs::write(home.path("full/thesis.txt"), "mine").unwrap();
    for arguments in [
        &["--nodes", "10"][..],
        &["--data", "full"],
        &["--base-port", "65535"],
        &["--nodes", "5", "--base-port", "65500"],
        &["--context", "a b"],
    ] {
        let ran = home.run(&[&["dev"], arguments].concat());
        assert_eq!(ran.code, 2, "{arguments:?}: {}", ran.stderr);
        assert_eq!(home.temporary_files(), 0, "{arguments:?}");
    }
}

#[quorate_tests::test]
fn port_in_use_is_named() {
    let home = Home::new();
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let ran = CommandOutput::of(&mut home.command(&["dev", "--base-port", &port]));
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.contains(&port), "{}", ran.stderr);
    assert_eq!(home.temporary_files(), 0);
}

#[quorate_tests::test]
fn command_of_dev_gets_all_connection_settings() {
    let home = Home::new();
    let script = "set -e; test \"$QUORATE_CONTEXT\" = dev
        for file in \"$QUORATE_CLIENT__CA_FILE\" \"$QUORATE_CLIENT__CERT_FILE\" \\
            \"$QUORATE_CLIENT__KEY_FILE\" \"$QUORATE_GATEWAY_TOKEN_FILE\"; do test -s \"$file\"; done
        rm \"$XDG_CONFIG_HOME/quorate/contexts.toml\"
        env -u QUORATE_CONTEXT \"$0\" topic list --json
        printf '%s\\n' \"$QUORATE_CLIENT__SERVERS\" \"$QUORATE_GATEWAY_URL\"";
    let quorate = binary();
    let ran = home.run(&[&DEV[..5], &["--", "sh", "-c", script, quorate]].concat());
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let lines: Vec<_> = ran.stdout.lines().collect();
    assert_eq!(lines[0], "{\"topics\":[]}");
    assert!(lines[1].starts_with("127.0.0.1:"), "{lines:?}");
    assert!(lines[2].starts_with("https://127.0.0.1:"), "{lines:?}");
}

#[quorate_tests::test]
fn command_of_dev_can_choose_another_context() {
    let home = Home::new();
    std::fs::create_dir_all(home.path("config/quorate")).unwrap();
    let other = "[contexts.other.client]\nservers = '127.0.0.1:1'\n";
    std::fs::write(home.path("config/quorate/contexts.toml"), other).unwrap();
    let script = "\"$0\" doctor --context other --json; QUORATE_CONTEXT=other \"$0\" doctor --json";
    let quorate = binary();
    let ran = home.run(&[&DEV[..5], &["--", "sh", "-c", script, quorate]].concat());
    let reports = ran.objects();
    assert_eq!(reports.len(), 2, "{}", ran.stderr);
    for report in reports {
        let settings = &report["checks"][0]["detail"];
        assert_eq!(settings, "context `other`, servers 127.0.0.1:1");
        assert_eq!(report["checks"][3]["detail"], "not set");
    }
}

#[quorate_tests::test]
fn commands_that_dev_suggests_work_when_typed() {
    let home = Home::new();
    let mut command = home.command(&DEV[..5]);
    let mut dev = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
    let begin = lines.by_ref().map(Result::unwrap);
    let mut begin = begin
        .skip_while(|line| line != "try in another terminal:")
        .skip(1);
    let mut typed = Vec::new();
    for line in begin.by_ref() {
        if !line.starts_with("  ") {
            assert!(
                line.contains("Client::connect(\"quorate://127.0.0.1:"),
                "{line}"
            );
            break;
        }
        let ran = CommandOutput::of(home.program("sh").args(["-c", &line]));
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
        typed.push(ran.stdout);
    }
    assert_eq!(typed.last().unwrap(), "world\n");
    kill(i32::try_from(dev.id()).unwrap(), Signal::TERM);
    assert_eq!(dev.wait().unwrap().code(), Some(0));
}
