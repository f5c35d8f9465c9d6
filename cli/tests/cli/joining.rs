//! `quorate cert token` and `quorate join`: a program gets its certificate without copied files.

use std::process::Stdio;

use quorate_tests::ReservedPorts;

use crate::process::{CommandOutput, Home, JsonProcess, binary};

fn cluster(home: &Home) -> JsonProcess {
    let arguments = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&arguments));
    dev.event("ready");
    dev
}

#[quorate_tests::test]
fn another_machine_joins_with_a_token() {
    let (admin, app) = (Home::new(), Home::new());
    let _dev = cluster(&admin);
    let created = admin.json(&[
        "cert",
        "token",
        "--name",
        "billing",
        "--publish",
        "orders.*",
    ]);
    let token = created["token"].as_str().unwrap();
    let joined = app.json(&["join", token]);
    assert_eq!(joined["identity"], "client/billing");
    assert_eq!(joined["context"], joined["cluster"]);
    assert_eq!(app.run(&["topic", "list"]).code, 0);

    let other = Home::new();
    let refused = other.run(&["join", token]);
    assert!(refused.stderr.contains("was used"), "{}", refused.stderr);
    assert!(!refused.stderr.contains(token), "the token is secret");
    assert!(
        other.json(&["ctx", "list"])["contexts"]
            .as_array()
            .unwrap()
            .is_empty()
    );
    let rules = admin.json(&["acl", "list"]);
    assert_eq!(rules["rules"][1]["principals"], "client/billing");
}

#[quorate_tests::test]
fn tokens_are_listed_and_withdrawn() {
    let home = Home::new();
    let _dev = cluster(&home);
    let created = home.json(&[
        "cert", "token", "--role", "admin", "--name", "ops", "--ttl", "1h",
    ]);
    let id = created["id"].as_str().unwrap();
    let list = || home.json(&["cert", "token", "--list"]);
    let wrong = ["cert", "token", "--name", "x", "--publish", "no topic"];
    assert_ne!(home.run(&wrong).code, 0);
    assert_eq!(list()["tokens"].as_array().unwrap().len(), 1);
    assert_eq!(list()["tokens"][0]["state"], "open");
    assert_eq!(home.run(&["cert", "token", "--withdraw", id]).code, 0);
    assert_eq!(list()["tokens"], serde_json::json!([]));
    let directory = home.path("identity");
    let out = directory.to_str().unwrap();
    let refused = home.run(&["join", created["token"].as_str().unwrap(), "--out", out]);
    assert!(
        refused.stderr.contains("was withdrawn"),
        "{}",
        refused.stderr
    );
    let left: Vec<_> = std::fs::read_dir(&directory).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

#[quorate_tests::test]
fn text_that_is_no_token_is_refused() {
    let home = Home::new();
    for (text, reason) in [
        ("hunter2", "must begin with QRT1."),
        ("QRT1.AAAA", "incomplete"),
    ] {
        let refused = home.run(&["join", text]);
        assert_eq!(refused.code, 2, "{}", refused.stderr);
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
        assert!(!refused.stderr.contains("hunter2"), "{}", refused.stderr);
    }
    let mut command = home.command(&["join", "-"]);
    let nothing = command.stdin(Stdio::null()).output().unwrap();
    assert_eq!(nothing.status.code(), Some(2));
}

fn serve(home: &Home, made: &serde_json::Value) -> JsonProcess {
    let config = made["config"].as_str().unwrap();
    let arguments = ["serve", "--json", "--config", config, "--init"];
    let mut broker = JsonProcess::start(&mut home.command(&arguments));
    broker.event("ready");
    broker
}

#[quorate_tests::test]
fn three_machines_become_a_cluster() {
    let homes = [Home::new(), Home::new(), Home::new()];
    let (first, others) = homes.split_first().unwrap();
    let ports = homes.each_ref().map(|_| ReservedPorts::take());
    let port = ports[0].to_string();
    let machine = ["--advertise", "127.0.0.1", "--port", &port];
    let create = [&["cluster", "create", "prod", "--dir", "etc"], &machine[..]].concat();
    let created = first.json(&create);
    let mut brokers = vec![serve(first, &created)];
    let again = first.run(&create);
    assert!(again.stderr.contains("has a broker"), "{}", again.stderr);

    let tokens = ["cert", "token", "--role", "broker", "--uses", "2"];
    let token = first.json(&tokens)["token"].as_str().unwrap().to_owned();
    let lost = others[0].run(&["join", &token]);
    assert!(lost.stderr.contains("--advertise"), "{}", lost.stderr);
    for ((home, port), id) in others.iter().zip(&ports[1..]).zip(2..) {
        let port = port.to_string();
        let machine = ["--advertise", "127.0.0.1", "--port", &port, "--out", "etc"];
        let joined = home.json(&[&["join", &token], &machine[..]].concat());
        assert_eq!(
            (&joined["id"], &joined["cluster"]),
            (&id.into(), &"prod".into())
        );
        brokers.push(serve(home, &joined));
    }
    first.json(&["topic", "create", "orders", "--replicas", "3"]);
    let receipt = first.json(&["pub", "orders", "hello"]);
    assert_eq!(receipt["level"], "quorum");
    let status = first.json(&["cluster", "status"]);
    assert_eq!(status["brokers"].as_array().unwrap().len(), 3, "{status}");
}

#[quorate_tests::test]
fn closed_cluster_keeps_the_rules_of_its_administrators() {
    let home = Home::new();
    let ports = ReservedPorts::take();
    let port = ports.to_string();
    let create = ["cluster", "create", "prod", "--dir", "etc"];
    let created =
        home.json(&[&create[..], &["--advertise", "127.0.0.1", "--port", &port]].concat());
    let broker = serve(&home, &created);
    assert_eq!(home.json(&["acl", "list"])["rules"], serde_json::json!([]));
    let opened = home.json(&["acl", "allow", "*", "all"]);
    drop(broker);
    let _broker = serve(&home, &created);
    assert_eq!(home.json(&["acl", "list"])["rules"], opened["rules"]);
}

#[quorate_tests::test]
fn new_cluster_is_open_only_on_request() {
    for (option, rules) in [(Some("--open"), 1), (None, 0)] {
        let home = Home::new();
        let ports = ReservedPorts::take();
        let port = ports.to_string();
        let mut create = vec!["cluster", "create", "prod", "--dir", "etc"];
        create.extend(["--advertise", "127.0.0.1", "--port", &port]);
        create.extend(option);

        let _broker = serve(&home, &home.json(&create));

        let listed = home.json(&["acl", "list"]);
        assert_eq!(
            listed["rules"].as_array().unwrap().len(),
            rules,
            "{option:?}"
        );
    }
}

#[quorate_tests::test]
fn variables_that_join_prints_are_enough_to_connect() {
    let (admin, app) = (Home::new(), Home::new());
    let _dev = cluster(&admin);
    let token = admin.json(&["cert", "token", "--name", "billing"]);

    let joined = app.run(&[
        "join",
        token["token"].as_str().unwrap(),
        "--out",
        "it's here",
    ]);

    let (_, exports) = joined
        .stderr
        .split_once("variables:")
        .expect(&joined.stderr);
    assert_eq!(exports.matches("export QUORATE_CLIENT__").count(), 4);
    let mut shell = app.program("sh");
    shell.args(["-ec", &format!("{exports}\"$0\" topic list"), binary()]);
    let listed = CommandOutput::of(&mut shell);
    assert_eq!(listed.code, 0, "{}", listed.stderr);
}
