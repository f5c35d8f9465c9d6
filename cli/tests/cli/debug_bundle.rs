//! `quorate debug bundle`.

use std::fs;
use std::os::unix::fs::MetadataExt;

use quorate_tests::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::machines::BrokerMachine;
use crate::process::{Home, JsonProcess, binary, read};

const FILES: [&str; 6] = [
    "health.json",
    "quorate.toml",
    "metrics.txt",
    "log.txt",
    "doctor.json",
    "status.json",
];

/// The text of the files in a bundle whose paths end so, as `tar` extracts it.
fn extract(home: &Home, bundle: &str, path: &str) -> String {
    let arguments = ["-xzOf", bundle, "--wildcards", &format!("*{path}")];
    let extracted = home.program("tar").args(arguments).output().unwrap();
    assert!(extracted.status.success(), "{path}: {extracted:?}");
    String::from_utf8(extracted.stdout).unwrap()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

#[quorate_tests::test]
fn bundle_has_every_broker_and_names_a_missing_one() {
    let first = BrokerMachine::create("");
    let (mut second, home) = (first.add(""), &first.home);
    home.json(&["topic", "create", "orders", "--replicas", "2"]);
    let written = home.json(&["debug", "bundle"]);
    assert_eq!(written["missing"], json!([]));
    let file = text(&written["file"]);
    assert_eq!(home.path(&file).metadata().unwrap().mode() & 0o777, 0o600);
    for broker in ["broker-1", "broker-2"] {
        let [health, config, metrics, log, doctor, status] =
            FILES.map(|name| extract(home, &file, &format!("/brokers/{broker}/{name}")));
        assert!(health.contains("\"live\": true"), "{health}");
        assert!(
            config.contains(&format!("name = \"{broker}\" # file "))
                && config.contains("# default"),
            "{config}"
        );
        assert!(metrics.contains("quorate_build_info") && metrics.ends_with("# EOF\n"));
        assert!(log.contains("client connected"), "{log}");
        assert!(
            doctor.contains("valid, and belongs to this broker"),
            "{doctor}"
        );
        assert!(status.contains("\"cluster\": \"prod\""), "{status}");
    }
    assert!(extract(home, &file, "Z/status.json").contains("orders"));
    assert_eq!(home.run(&["debug", "bundle", "--out", &file]).code, 2);

    // One of two brokers is no majority.
    second.broker.end(Signal::KILL);
    let partial = home.run(&["debug", "bundle", "--out", "sick.tar.gz"]);
    assert!(
        partial.code == 3 && partial.stderr.contains("broker-2"),
        "{}",
        partial.stderr
    );
    let summary: Value =
        serde_json::from_str(&extract(home, "sick.tar.gz", "/bundle.json")).unwrap();
    assert_eq!(summary["missing"][0]["broker"], "broker-2", "{summary}");
    for name in FILES {
        assert_ne!(
            extract(home, "sick.tar.gz", &format!("/broker-1/{name}")),
            ""
        );
    }
}

#[quorate_tests::test]
fn bundle_is_for_administrators_and_is_audited() {
    let audit = Home::new();
    let mut machine = BrokerMachine::create(&format!(
        "[logging]\naudit_file = {:?}",
        audit.text_path("log")
    ));
    let (program, container) = (Home::new(), Home::new());
    let joining = machine.home.json(&["cert", "token", "--name", "watcher"]);
    program.json(&["join", &text(&joining["token"])]);
    machine
        .home
        .json(&["acl", "allow", "client/watcher", "monitor"]);
    let refused = program.run(&["debug", "bundle", "--out", "refused"]);
    assert!(
        refused.code == 1 && refused.stderr.contains("may not"),
        "{}",
        refused.stderr
    );
    assert!(!program.path("refused").exists());

    let mut piped = container.command(&[
        "debug",
        "bundle",
        "--out",
        "-",
        "--config",
        &text(&machine.made["config"]),
    ]);
    let piped = piped.output().unwrap();
    assert!(piped.status.success(), "{piped:?}");
    fs::write(container.path("piped"), piped.stdout).unwrap();
    assert!(extract(&container, "piped", "/bundle.json").contains("broker-1"));
    assert_eq!(machine.broker.end(Signal::TERM), Some(0));
    let audit = read(&audit.path("log"));
    let reports = |principal| {
        let lines = audit.lines();
        lines
            .filter(|line| line.contains("debug.report") && line.contains(principal))
            .count()
    };
    assert_eq!(
        (reports("client/watcher"), reports("admin/local")),
        (1, 5),
        "{audit}"
    );
}

/// Gives a broker records and credentials in every way, and returns them.
async fn plant_secrets(machine: &BrokerMachine) -> Vec<String> {
    let home = &machine.home;
    let planted = ["Vq7valueXk29mPz4", "Kw3keyYh81nRt6Lc", "Hd5headerJb40sFg"];
    let [value, key, header] = planted;
    home.json(&["topic", "create", "users", "--storage", "compacted"]);
    home.json(&[
        "pub",
        "users",
        value,
        "--key",
        key,
        "--header",
        &format!("{header}={header}"),
    ]);
    assert_eq!(home.run(&["get", "users", key]).code, 0);
    let consumed = home.run(&[
        "sub", "users", "--group", "billing", "--from", "earliest", "--count", "1",
    ]);
    assert!(consumed.stdout.contains(value), "{}", consumed.stderr);
    let token = text(&home.json(&["gateway", "token", "admin/web"])["token"]);
    let caller = machine
        .caller_of(machine)
        .with_header(&format!("Authorization: Bearer {token}"));
    let body = json!({"value": value, "headers": {header: header}}).to_string();
    let put = caller
        .request(&format!("PUT /v1/topics/users/keys/{key}"), &body)
        .await;
    assert!(put.0 < 300, "{put:?}");
    let link = text(&home.json(&["gateway", "login"])["url"]);
    let cookie = machine.caller_of(machine).log_in(&link).await.unwrap();
    let browser = machine.caller_of(machine).with_header(&cookie);
    assert_eq!(
        browser.request("GET /v1/topics/users/records", "").await.0,
        200
    );
    let joining = text(&home.json(&["cert", "token", "--name", "billing"])["token"]);
    Home::new().json(&["join", &joining]);
    let mut secrets = planted.map(str::to_owned).to_vec();
    let end = |text: &str| text[text.len() - 40..].to_owned();
    secrets.extend([end(&token), end(&link), end(&cookie), end(&joining)]);
    for file in [
        "key.pem",
        "authority/peer-ca.key",
        "authority/client-ca.key",
        "authority/admins/admin/key.pem",
    ] {
        let pem = read(&home.path(&format!("etc/{file}")));
        secrets.extend(pem.lines().skip(1).take(2).map(str::to_owned));
    }
    secrets
}

#[quorate_tests::test]
async fn bundle_has_no_reasons_of_failed_records() {
    let machine = BrokerMachine::create("");
    let home = &machine.home;
    home.json(&["topic", "create", "payments"]);
    home.json(&["topic", "create", "failed"]);
    home.json(&["pub", "payments", "10 EUR"]);

    let settings = [
        ("parking", "group.order=partition"),
        ("copying", "group.dead_letter=failed"),
    ];
    let mut workers = settings.map(|(group, setting)| {
        let mut work = home.program(binary());
        work.args([
            "work", "payments", "--group", group, "--json", "--set", setting,
        ]);
        work.args([
            "--set",
            "group.retry_attempts_max=1",
            "--",
            "sh",
            "-c",
            "exit 77",
        ]);
        JsonProcess::start(&mut work)
    });
    let [reason, _] = workers
        .each_mut()
        .map(|worker| text(&worker.next()["reason"]));
    eventually("both failures are logged", async || {
        let log = read(&home.path("log"));
        (log.contains("record parked") && log.contains("became dead letters")).then_some(())
    })
    .await;

    let file = text(&home.json(&["debug", "bundle"])["file"]);
    assert!(!extract(home, &file, "").contains(&reason));
    assert!(
        home.run(&["group", "parked", "parking"])
            .stdout
            .contains(&reason)
    );
}

#[quorate_tests::test]
async fn bundle_has_no_records_keys_or_tokens() {
    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (collector, password) = (collector.local_addr().unwrap(), "Zp6collectorWm18");
    for level in ["debug", "trace"] {
        let machine = BrokerMachine::create(&format!(
            "[logging]\nlevel = \"{level}\"\n[metrics]\notlp_endpoint = \"http://{collector}/v1/traces?token={password}\""
        ));
        let (home, mut secrets) = (&machine.home, plant_secrets(&machine).await);
        secrets.push(password.to_owned());
        // The checks report a changed file that has an error.
        let config = home.path("etc/quorate.toml");
        fs::write(
            &config,
            read(&config).replace("http://", &format!("http://me:{password}@")),
        )
        .unwrap();
        let file = text(&home.json(&["debug", "bundle"])["file"]);
        assert!(extract(home, &file, "/doctor.json").contains("otlp_endpoint"));
        assert!(extract(home, &file, "/log.txt").contains(&level.to_uppercase()));
        // At the level trace a bundle has only the end of the log, so the whole log is searched
        // too.
        let everything = extract(home, &file, "") + &read(&home.path("log"));
        assert!(!everything.contains("PRIVATE KEY"));
        for (number, secret) in secrets.iter().enumerate() {
            let form = quorate_tests::revealed(
                &everything,
                &secret.as_bytes()[secret.len().saturating_sub(16)..],
            );
            assert_eq!(form, None, "secret {number} at the level {level}");
        }
    }
}
