//! `ctx`: lists, adds, selects, shows and removes contexts.

use crate::process::{Home, JsonProcess, assert_keys, read};

fn home() -> Home {
    let home = Home::new();
    std::fs::create_dir_all(home.path("config/quorate")).unwrap();
    let text = "current = 'prod'\n\
                [contexts.prod.client]\nservers = ['a:1', 'b:2']\n\
                [contexts.test.client]\nservers = 'c:3'\nconnect_timeout_ms = 100\n";
    std::fs::write(home.path("config/quorate/contexts.toml"), text).unwrap();
    home
}

#[quorate_tests::test]
fn list_marks_the_selected_context() {
    let home = home();
    let list = home.json(&["ctx", "list"]);
    assert_keys(&list, &["current", "contexts"]);
    assert_eq!(list["current"], "prod");
    assert_eq!(list["contexts"][0]["name"], "prod");
    assert_eq!(list["contexts"][0]["servers"], "a:1,b:2");
    assert_eq!(list["contexts"][1]["current"], false);
}

#[quorate_tests::test]
fn list_without_contexts_is_empty() {
    let list = Home::new().json(&["ctx", "list"]);
    assert_eq!(list, serde_json::json!({"current": null, "contexts": []}));
}

#[quorate_tests::test]
fn use_selects_a_context() {
    let home = home();
    assert_eq!(home.json(&["ctx", "use", "test"])["changed"], true);
    assert_eq!(home.json(&["ctx", "use", "test"])["changed"], false);
    assert!(read(&home.path("config/quorate/contexts.toml")).contains("current = \"test\""));
    let shown = home.json(&["ctx", "show"]);
    assert_eq!(shown["name"], "test");
    assert_eq!(shown["settings"]["client.connect_timeout_ms"], "100");
}

#[quorate_tests::test]
fn unknown_context_is_refused_with_the_known_ones() {
    let home = home();
    for arguments in [
        &["ctx", "use", "x"][..],
        &["ctx", "rm", "x"],
        &["ctx", "show", "x"],
        &["--context", "x", "topic", "list"],
        &["topic", "list", "--context", "x"],
    ] {
        let ran = home.run(arguments);
        assert_eq!(ran.code, 2);
        assert!(ran.stderr.contains("prod, test"), "{}", ran.stderr);
    }
    let mut command = home.command(&["topic", "list"]);
    let ran = crate::process::CommandOutput::of(command.env("QUORATE_CONTEXT", "y"));
    assert!(ran.stderr.contains("no context `y`"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn removing_the_selected_context_selects_none() {
    let home = home();
    let removed = home.json(&["ctx", "rm", "prod"]);
    assert_eq!(
        removed,
        serde_json::json!({"name": "prod", "removed": true})
    );
    assert_eq!(
        home.json(&["ctx", "list"])["current"],
        serde_json::Value::Null
    );
}

#[quorate_tests::test]
fn added_context_connects_to_its_cluster() {
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    let add = |name: &str, servers: &str, more: &[&str]| {
        let file = |key: &str| ready[key].as_str().unwrap().to_owned();
        let (ca, certificate, key) = (file("ca_file"), file("cert_file"), file("key_file"));
        let files = [
            "--ca-file",
            &ca,
            "--cert-file",
            &certificate,
            "--key-file",
            &key,
        ];
        let add = ["ctx", "add", name, "--json", "--servers", servers];
        home.run(&[&add, &files[..], more].concat())
    };
    let servers = ready["brokers"][0]["client"].as_str().unwrap();
    let added = add("hand", servers, &["--set", "client.client_id=me"]);
    assert_eq!(added.code, 0, "{}", added.stderr);
    let expected = serde_json::json!({"name": "hand", "current": false, "cluster": "dev"});
    assert_eq!(added.objects(), [expected]);
    assert_eq!(home.run(&["topic", "list", "--context", "hand"]).code, 0);
    assert_eq!(add("hand", servers, &[]).code, 2);

    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let unreachable = add(
        "later",
        &address,
        &["--set", "client.connect_timeout_ms=200"],
    );
    assert_eq!(
        (unreachable.code, &unreachable.error()["code"]),
        (1, &"QRT-0801".into())
    );
    assert_eq!(add("later", &address, &["--no-check"]).code, 0);
    assert_eq!(add("broker", servers, &["--set", "limits.x=1"]).code, 2);
    let names = home.json(&["ctx", "list"])["contexts"].clone();
    let names: Vec<_> = names
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].clone())
        .collect();
    assert_eq!(names, ["dev", "hand", "later"]);
}
