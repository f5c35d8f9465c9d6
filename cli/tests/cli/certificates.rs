//! `cert init`, `cert issue`, `cert show`, `cert renew`.

use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;
use serde_json::Value;

use crate::machines::BrokerMachine;
use crate::process::{Home, JsonProcess, assert_keys, kill, read};

const ISSUED: [&str; 9] = [
    "identity",
    "dir",
    "ca_file",
    "cert_file",
    "key_file",
    "serial",
    "not_before",
    "not_after",
    "sans",
];

fn init(home: &Home) -> Value {
    let arguments = [
        "cert",
        "init",
        "--cluster",
        "prod",
        "--out",
        "ca",
        "--broker",
        "b1=b1.example,10.0.0.1",
    ];
    home.json(&arguments)
}

#[quorate_tests::test]
fn init_creates_the_files_in_its_output() {
    let home = Home::new();
    let made = init(&home);
    assert_keys(
        &made,
        &["cluster", "dir", "peer_ca", "client_ca", "brokers", "admin"],
    );
    let broker = &made["brokers"][0];
    assert_keys(broker, &ISSUED);
    assert_eq!(broker["identity"], "spiffe://prod/broker/b1");
    assert_eq!(
        broker["sans"],
        serde_json::json!(["b1.example", "10.0.0.1"])
    );
    assert_eq!(made["admin"]["identity"], "spiffe://prod/admin/admin");
    let until = made["admin"]["not_after"].as_str().unwrap();
    assert!(until.ends_with(".000000Z"), "{until}");
    for file in ["ca_file", "cert_file", "key_file"] {
        assert!(home.path(broker[file].as_str().unwrap()).exists());
    }
    let key = home.path(broker["key_file"].as_str().unwrap());
    assert_eq!(
        std::fs::metadata(key).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[quorate_tests::test]
fn second_init_is_refused() {
    let home = Home::new();
    init(&home);
    let ran = home.run(&["cert", "init", "--cluster", "prod", "--out", "ca"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("ca/peer-ca.pem"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn init_if_not_exists_keeps_the_cas_of_its_cluster() {
    let home = Home::new();
    let init = |cluster| {
        let fixed = ["cert", "init", "--if-not-exists", "--out", "ca"];
        home.run(&[&fixed[..], &["--cluster", cluster]].concat())
            .code
    };
    let key = || std::fs::read(home.path("ca/peer-ca.key")).unwrap();
    assert_eq!(init("prod"), 0);
    let first = key();
    assert_eq!((init("prod"), init("other")), (0, 2));
    assert_eq!(key(), first);
    let admin = ["ca.pem", "cert.pem", "key.pem"].map(|name| format!("admins/admin/{name}"));
    let authority = ["client-ca.pem", "client-ca.key", "peer-ca.key"].map(str::to_owned);
    for name in admin.iter().chain(&authority) {
        let (file, aside) = (home.path(&format!("ca/{name}")), home.path("aside"));
        std::fs::rename(&file, &aside).unwrap();
        assert_eq!(init("prod"), 2, "without {name}");
        std::fs::rename(&aside, &file).unwrap();
    }
    assert_eq!(init("prod"), 0);
}

#[quorate_tests::test]
fn show_prints_an_issued_certificate() {
    let home = Home::new();
    init(&home);
    let arguments = [
        "cert",
        "issue",
        "client",
        "shop/till-7",
        "--ca",
        "ca",
        "--ttl",
        "2h",
    ];
    let issued = home.json(&arguments);
    assert_keys(&issued, &ISSUED);
    assert_eq!(issued["dir"], "ca/clients/shop/till-7");
    let shown = home.json(&["cert", "show", issued["cert_file"].as_str().unwrap()]);
    assert_eq!(shown["identity"], "spiffe://prod/client/shop/till-7");
    assert_eq!(shown["serial"], issued["serial"]);
    assert_eq!(shown["not_after"], issued["not_after"]);
    assert_eq!(shown["expired"], false);
    assert_eq!(shown["usages"], serde_json::json!(["client"]));
    let authority = home.json(&["cert", "show", "ca/peer-ca.pem"]);
    assert_eq!(
        (&authority["identity"], &authority["authority"]),
        (&Value::Null, &Value::Bool(true))
    );
}

#[quorate_tests::test]
fn invalid_options_are_refused_with_help() {
    let home = Home::new();
    init(&home);
    for (arguments, part) in [
        (&["broker", "b2"][..], "--san"),
        (&["client", "c", "--san", "c.example"], "drop --san"),
        (&["client", "Bad Name"], "a-z, 0-9"),
        (&["admin", "admin"], "exists already"),
        (&["client", "c", "--ttl", "3650d"], "client CA"),
        (
            &["client", "c", "--csr", "ca/peer-ca.pem"],
            "CERTIFICATE REQUEST",
        ),
    ] {
        let ran = home.run(&[&["cert", "issue"], arguments, &["--ca", "ca"]].concat());
        assert_eq!(ran.code, 2, "{arguments:?}");
        assert!(ran.stderr.contains(part), "{arguments:?}: {}", ran.stderr);
    }
    let ran = home.run(&["cert", "issue", "client", "c", "--ca", "elsewhere"]);
    assert!(ran.stderr.contains("quorate cert init"), "{}", ran.stderr);
    let ran = home.run(&["cert", "show", "ca/peer-ca.key"]);
    assert_eq!(ran.code, 2);
}

#[quorate_tests::test]
fn renewed_certificate_replaces_the_file_and_is_accepted() {
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    let file = ready["cert_file"].as_str().unwrap();
    let show = || home.json(&["cert", "show", file]);
    let (directory, before) = (std::path::Path::new(file).parent().unwrap(), show());
    let directory = directory.to_str().unwrap();
    let renewed = home.json(&["cert", "renew", directory, "--ttl", "2h"]);
    assert_eq!(renewed["cert_file"], file);
    let after = show();
    assert_ne!(after["serial"], before["serial"]);
    assert_eq!(after["identity"], before["identity"]);
    assert_eq!(after["not_after"], renewed["not_after"]);
    assert_eq!(home.run(&["topic", "list"]).code, 0);
    let missing = home.run(&["cert", "renew", "elsewhere"]);
    assert!(missing.stderr.contains("elsewhere/"), "{}", missing.stderr);
    assert_eq!(missing.code, 2, "{}", missing.stderr);
}

#[quorate_tests::test]
fn short_command_renews_a_certificate_that_is_due() {
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    let file = ready["cert_file"].as_str().unwrap();
    // With the five minutes that it is backdated, two thirds of this certificate are over.
    home.json(&["cert", "renew", "--ttl", "150s"]);
    let serial = || home.json(&["cert", "show", file])["serial"].clone();
    for command in [["topic", "list"], ["group", "list"], ["cluster", "status"]] {
        let before = serial();
        home.run(&command);
        assert_ne!(serial(), before, "{command:?}");
    }
}

/// Creates CAs in `new`, and puts them before those in `dir`.
fn add_new_cas(home: &Home, dir: &str) {
    home.json(&["cert", "init", "--cluster", "prod", "--out", "new"]);
    for name in ["peer-ca.pem", "client-ca.pem"] {
        let [new, old] = ["new", dir].map(|dir| home.path(dir).join(name));
        std::fs::write(&old, read(&new) + &read(&old)).unwrap();
    }
}

#[quorate_tests::test]
fn show_prints_both_cas_of_a_file() {
    let home = Home::new();
    init(&home);
    let show = ["cert", "show", "ca/peer-ca.pem"];
    let old = home.json(&show);
    add_new_cas(&home, "ca");
    let both = home.json(&show);
    assert_eq!(both["others"], serde_json::json!([old]));
    let text = home.run(&show).stdout;
    for ca in [&old, &both] {
        assert!(text.contains(ca["serial"].as_str().unwrap()), "{text}");
    }
}

#[quorate_tests::test]
fn offline_renewal_adds_the_new_ca_and_needs_the_old_one() {
    let home = Home::new();
    init(&home);
    add_new_cas(&home, "ca");
    home.json(&["cert", "init", "--cluster", "prod", "--out", "other"]);
    let unrelated = read(&home.path("other/peer-ca.pem"));
    let renew = |ca_dir| {
        let files = [
            "--cert-file=ca/admins/admin/cert.pem",
            "--ca-file=other/peer-ca.pem",
        ];
        home.run(&[&["cert", "renew", "--ca-dir", ca_dir], &files[..]].concat())
    };
    let refused = renew("new");
    assert!(
        refused.code == 2 && refused.stderr.contains("removed CA"),
        "{refused:?}"
    );
    let renewed = renew("ca");
    assert_eq!(renewed.code, 0, "{renewed:?}");
    let trusted = read(&home.path("ca/admins/admin/ca.pem"));
    assert!(trusted.contains(&read(&home.path("new/peer-ca.pem"))));
    assert_eq!(read(&home.path("other/peer-ca.pem")), unrelated);
}

#[quorate_tests::test]
fn token_is_refused_when_its_certificates_outlast_the_ca() {
    let machine = BrokerMachine::create("");
    let create = |ttl| {
        let token = ["cert", "token", "--name=till", "--life=1824d", ttl];
        machine.home.run(&token)
    };
    let refused = create("--ttl=25h");
    assert!(
        refused.code != 0 && refused.stderr.contains("allows 1823 days"),
        "{refused:?}"
    );
    Home::new().json(&["join", create("--ttl=23h").stdout.trim()]);
}

#[quorate_tests::test]
fn status_names_a_client_of_the_old_ca_until_it_renews() {
    let machine = BrokerMachine::create("");
    let (home, till) = (&machine.home, Home::new());
    let wait_for = |holders: &str| {
        quorate_tests::eventually_blocking(holders, || {
            let status = home.json(&["cluster", "status"]).to_string();
            status.contains(&format!(": {holders}\"")).then_some(())
        });
    };
    add_new_cas(home, "etc/authority");
    kill(machine.broker.pid(), Signal::HUP);
    wait_for("this broker, admin/admin");
    let token = home.json(&["cert", "token", "--name", "till"]);
    till.json(&["join", token["token"].as_str().unwrap()]);
    wait_for("this broker, admin/admin, client/till");
    for name in ["peer-ca.key", "client-ca.key"] {
        let [new, old] = ["new", "etc/authority"].map(|dir| home.path(dir).join(name));
        std::fs::copy(new, old).unwrap();
    }
    till.json(&["cert", "renew"]);
    wait_for("this broker, admin/admin");
}
