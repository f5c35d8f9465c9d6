//! `acl allow|deny|remove|list|test|apply`, over QUIC and HTTP.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_tests::{could_not_run, eventually_blocking};
use rustix::process::Signal;

use crate::https::HttpsCaller;
use crate::process::{CommandOutput, Home, JsonProcess, binary, read};

fn start_dev(home: &Home) -> JsonProcess {
    JsonProcess::start(&mut home.command(&["dev", "--nodes", "1", "--base-port", "0", "--json"]))
}

fn cluster(home: &Home) -> JsonProcess {
    let mut dev = start_dev(home);
    dev.event("ready");
    dev
}

#[quorate_tests::test]
fn rules_are_added_tested_and_removed() {
    let home = Home::new();
    let _dev = cluster(&home);
    let added = home.json(&["acl", "allow", "client/team-a/*", "publish,see", "orders.*"]);
    let rule = &added["rules"][0];
    assert_eq!((&rule["id"], &rule["effect"]), (&2.into(), &"allow".into()));
    assert_eq!(rule["actions"], serde_json::json!(["publish", "see"]));
    assert_eq!(home.run(&["acl", "remove", "1"]).code, 0);
    let test = |principals, action| home.run(&["acl", "test", principals, action, "orders.eu"]);
    let allowed = test("client/team-a/till", "publish");
    assert_eq!((allowed.code, allowed.stdout.as_str()), (0, "allowed\n"));
    let refused = test("client/team-b/crm", "publish");
    assert_eq!(refused.code, 1);
    assert!(
        refused.stdout.contains("no rule allows it"),
        "{}",
        refused.stdout
    );
    assert!(
        refused.stderr.contains("quorate acl allow"),
        "{}",
        refused.stderr
    );
    let wrong = home.run(&["acl", "allow", "alice", "publish", "orders"]);
    assert!(wrong.stderr.contains("client/NAME"), "{}", wrong.stderr);
}

#[quorate_tests::test]
fn printed_rules_can_be_edited_and_applied() {
    let home = Home::new();
    let _dev = cluster(&home);
    let deny = ["acl", "deny", "*", "delete", "*", "--note", "topics stay"];
    assert_eq!(home.run(&deny).code, 0);
    let printed = home.run(&["acl", "list", "--toml"]).stdout;
    let file = home.path("rules.toml");
    std::fs::write(&file, &printed).unwrap();
    let file = file.to_str().unwrap();
    let unchanged = home.json(&["acl", "apply", file]);
    assert_eq!(unchanged["rules"], serde_json::json!([]));
    let edited = printed.replace("delete", "create");
    std::fs::write(file, edited).unwrap();
    let tried = home.json(&["acl", "apply", file, "--dry-run"]);
    let applied = home.json(&["acl", "apply", file]);
    assert_eq!(tried, applied);
    let listed = home.json(&["acl", "list"]);
    let rules = listed["rules"].as_array().unwrap();
    let ids: Vec<_> = rules.iter().map(|rule| rule["id"].as_u64()).collect();
    assert_eq!(ids, [Some(1), Some(3)]);
    assert_eq!(rules[1]["actions"], serde_json::json!(["create"]));
}

/// Another machine that has joined the cluster as this client.
fn joined(admin: &Home, client: &str) -> Home {
    let machine = Home::new();
    let token = admin.json(&["cert", "token", "--name", client]);
    machine.json(&["join", token["token"].as_str().unwrap()]);
    machine
}

#[quorate_tests::test]
fn suggested_rules_keep_clients_working() {
    let home = Home::new();
    let _dev = cluster(&home);
    let till = joined(&home, "till");
    assert_eq!(home.run(&["topic", "create", "orders"]).code, 0);
    let publish = || till.run(&["pub", "orders", "x"]);
    assert_eq!(publish().code, 0);
    let suggested = home.run(&["acl", "suggest"]).stdout;
    assert!(suggested.contains("allow = \"client/till\""), "{suggested}");
    let file = home.path("rules.toml");
    std::fs::write(&file, &suggested).unwrap();
    let applied = home.run(&["acl", "apply", file.to_str().unwrap(), "--trial", "1h"]);
    assert!(
        applied.stderr.contains("quorate acl keep"),
        "{}",
        applied.stderr
    );
    assert_eq!(publish().code, 0);
    assert_eq!(till.run(&["sub", "orders", "--count", "1"]).code, 1);
    let listed = home.run(&["acl", "list"]);
    assert!(
        listed.stderr.contains("on trial until"),
        "{}",
        listed.stderr
    );
    assert_eq!(
        home.run(&["acl", "undo"]).stdout,
        "the previous rules are restored\n"
    );
}

#[quorate_tests::test]
fn stolen_laptop_is_locked_out_and_everything_is_in_the_logs() {
    let home = Home::new();
    let log = home.path("audit.log");
    let setting = format!("logging.audit_file={}", log.display());
    let mut dev = JsonProcess::start(&mut home.command(&[
        "dev",
        "--nodes",
        "1",
        "--base-port",
        "0",
        "--json",
        "--set",
        &setting,
    ]));
    dev.event("ready");
    let laptop = joined(&home, "laptop");
    let list = || laptop.run(&["topic", "list"]);
    assert_eq!(list().code, 0);
    let revoked = home.run(&["cert", "revoke", "client/laptop"]);
    assert!(
        revoked
            .stdout
            .starts_with("all credentials issued to client/laptop until")
    );
    let refused = list();
    assert_eq!(refused.code, 1);
    assert!(refused.stderr.contains("QRT-0504"), "{}", refused.stderr);
    // The owner joins again at once.
    assert_eq!(joined(&home, "laptop").run(&["topic", "list"]).code, 0);
    let history = home.json(&["cluster", "history", "client/laptop"]);
    let actions = history["changes"].as_array().unwrap().iter();
    let actions: Vec<_> = actions
        .map(|change| change["do"].as_str().unwrap())
        .collect();
    let expected = [
        "token.create",
        "certificate.issue",
        "certificate.revoke",
        "token.create",
        "certificate.issue",
    ];
    assert_eq!(actions, expected);
    drop(dev);
    let checked = home.run(&["audit", log.to_str().unwrap()]);
    assert!(
        checked.stdout.contains("none is missing or was changed"),
        "{}",
        checked.stdout
    );
    let text = std::fs::read_to_string(&log).unwrap();
    assert!(
        text.contains("\"do\":\"certificate.revoke\",\"on\":\"client/laptop\""),
        "{text}"
    );
}

#[quorate_tests::test]
fn apply_names_removed_rules_and_refuses_an_empty_file() {
    let home = Home::new();
    let _dev = cluster(&home);
    let apply = |text: &[u8], options: &[&str]| {
        std::fs::write(home.path("rules.toml"), text).unwrap();
        home.run(&[&["acl", "apply", "rules.toml"], options].concat())
    };
    let marks: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xff\xfe\r\0\n\0"];
    for empty in marks.into_iter().chain([&b""[..], b" \r\n\t", b"# none\n"]) {
        let refused = apply(empty, &[]);
        assert!(
            refused.code == 2 && refused.stderr.contains("it is empty"),
            "{refused:?}"
        );
    }
    let tried = apply(b"rule = []", &["--dry-run"]);
    assert!(
        tried.stdout.starts_with("would remove rule 1: allow *"),
        "{tried:?}"
    );
    let rule = "[[rule]]\r\nallow = 'client/a'\r\nto = ['consume', 'publish']\r\non = ['a']\r\n";
    let units = std::iter::once(0xfeff).chain(rule.encode_utf16());
    let utf_16: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        apply(&utf_16, &["--json"]).objects()[0]["removed"][0]["id"],
        1
    );
    let again = apply(rule.as_bytes(), &["--json"]).objects();
    assert_eq!(
        again,
        [serde_json::json!({"rules": [], "removed": [], "unchanged": 1})]
    );
    let many = format!("{rule}note = '{}'\n", "n".repeat(100)).repeat(900);
    let refused = apply(many.as_bytes(), &["--json"]).error();
    assert!(
        refused["help"].as_str().unwrap().contains("several steps"),
        "{refused}"
    );
}

#[quorate_tests::test]
fn token_file_with_a_wrong_mode_raises_an_alarm() {
    let home = Home::new();
    let _dev = cluster(&home);
    let context = home.run(&["ctx", "show"]).stdout;
    let mut lines = context.lines();
    let file = lines.find_map(|line| line.strip_prefix("gateway.tokens_file = "));
    let has_alarm = || {
        home.run(&["cluster", "status"])
            .stdout
            .contains("tokens_reload")
    };
    for (mode, alarm) in [(0o644, true), (0o600, false)] {
        std::fs::set_permissions(file.unwrap(), PermissionsExt::from_mode(mode)).unwrap();
        eventually_blocking("the alarm follows the file", || {
            (has_alarm() == alarm).then_some(())
        });
    }
}

#[quorate_tests::test]
fn open_cluster_is_named_until_it_is_closed() {
    let home = Home::new();
    let _dev = cluster(&home);
    let commands: [&[&str]; 4] = [
        &[
            "cert",
            "token",
            "--name",
            "billing",
            "--publish",
            "orders.*",
        ],
        &["acl", "allow", "client/a", "publish", "a"],
        &["cluster", "status"],
        &["doctor"],
    ];
    for open in [true, false] {
        for command in commands {
            let ran = home.run(command);
            let said = format!("{}{}", ran.stdout, ran.stderr);
            assert_eq!(ran.code, 0, "{said}");
            assert_eq!(said.contains("the cluster is open: rule 1"), open, "{said}");
            assert_eq!(said.contains("quorate acl remove 1"), open, "{said}");
        }
        home.run(&["acl", "remove", "1"]);
    }
}

#[quorate_tests::test]
fn revocation_names_the_tokens_that_it_withdraws() {
    let (home, leaver) = (Home::new(), Home::new());
    let _dev = cluster(&home);
    let token =
        |home: &Home, name| home.json(&["cert", "token", "--role", "admin", "--name", name]);
    let text = |token: &serde_json::Value, key: &str| token[key].as_str().unwrap().to_owned();
    let used = token(&home, "leaver");
    leaver.json(&["join", &text(&used, "token")]);
    let ended = [token(&leaver, "laptop"), token(&home, "leaver")];
    let kept = token(&home, "other");
    let tried = home.json(&["cert", "revoke", "admin/leaver", "--dry-run"]);
    assert_eq!(tried["withdrawn_tokens"].as_array().unwrap().len(), 2);
    let said = home
        .run(&["cert", "revoke", "admin/leaver", "--ban"])
        .stdout;
    for token in &ended {
        let line = format!("withdrew the join token {} for admin/", text(token, "id"));
        assert!(said.contains(&line), "{said}");
        let refused = Home::new().run(&["join", &text(token, "token")]);
        assert!(refused.stderr.contains("was withdrawn"), "{refused:?}");
    }
    assert_eq!(said.lines().count(), 3, "{said}");
    Home::new().json(&["join", &text(&kept, "token")]);
    let again = home.run(&["cert", "revoke", "admin/leaver"]).stdout;
    assert!(again.contains("stays banned"), "{again}");
}

#[quorate_tests::test]
fn rotated_audit_logs_are_read_in_any_order() {
    let home = Home::new();
    let setting = format!("logging.audit_file={}", home.text_path("audit.log"));
    let names = ["audit.log.10.gz", "audit.log.2.gz", "audit.log"];
    for name in names {
        let mut dev = home.command(&["dev", "--nodes", "1", "--base-port", "0", "--json"]);
        let mut dev = JsonProcess::start(dev.args(["--set", &setting]));
        dev.event("ready");
        home.json(&["topic", "create", name]);
        dev.end(Signal::TERM);
        if name != "audit.log" {
            let file = std::fs::File::create(home.path(name)).unwrap();
            let mut gzip = GzEncoder::new(file, Compression::default());
            gzip.write_all(&std::fs::read(home.path("audit.log")).unwrap())
                .unwrap();
            gzip.finish().unwrap();
            std::fs::remove_file(home.path("audit.log")).unwrap();
        }
    }
    let checked = home.json(&["audit", names[2], names[0], names[1]]);
    assert_eq!(
        (&checked["ok"], &checked["lines"]),
        (&true.into(), &3.into())
    );
    let gap = home.run(&["audit", names[2], names[0]]);
    assert_eq!(gap.code, 1);
    assert_eq!(gap.stdout, "audit.log: 1 line is missing before line 1\n");
}

#[quorate_tests::test]
fn group_names_are_reserved_listed_and_applied() {
    let home = Home::new();
    let _dev = cluster(&home);
    let allow = ["acl", "allow", "client/team-a/*", "publish,consume", "a.*"];
    let added = home.run(&[&allow[..], &["--group", "team-a.*", "--group", "old"]].concat());
    assert_eq!(
        added.stdout,
        "rule 2: allow client/team-a/* publish,consume a.*\n\
         rule 3: allow client/team-a/* consume --group team-a.*\n\
         rule 4: allow client/team-a/* consume --group old\n"
    );
    let denied = home.json(&["acl", "deny", "client/team-a/test", "all", "--group", "old"]);
    assert_eq!(denied["rules"].as_array().unwrap().len(), 1, "no topic");
    let test = |client, group| home.run(&["acl", "test", client, "consume", "--group", group]);
    assert_eq!(test("client/team-a/till", "team-a.jobs").code, 0);
    assert_eq!(test("client/team-a/test", "old").code, 1);
    let refused = test("client/team-b/crm", "team-a.jobs");
    assert!(
        refused.stderr.contains("--group 'team-a.jobs'"),
        "{refused:?}"
    );
    let printed = home.run(&["acl", "list", "--toml"]).stdout;
    assert!(printed.contains("groups = [\"team-a.*\"]"), "{printed}");
    std::fs::write(home.path("rules.toml"), printed).unwrap();
    assert_eq!(home.json(&["acl", "apply", "rules.toml"])["unchanged"], 5);
    let longest = |bytes| home.run(&["acl", "allow", "*", "see", "--group", &"g".repeat(bytes)]);
    assert_eq!((longest(122).code, longest(123).code), (0, 2));
}

#[quorate_tests::test]
fn pattern_deletes_the_groups_that_a_client_may_delete() {
    let home = Home::new();
    let _dev = cluster(&home);
    let run = |home: &Home, line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    let team = joined(&home, "a");
    for (who, line) in [
        (&home, "acl allow client/a all a.*"),
        (&home, "acl remove 1"),
        (&home, "topic create a.t"),
        (&home, "topic create b.t"),
        (&home, "pub a.t x"),
        (&home, "pub b.t x"),
        (&home, "sub a.t b.t --group pod-0 --count 2"),
        (&team, "sub a.t --group pod-1 --count 1"),
    ] {
        let ran = run(who, line);
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    }
    let deleted = run(&team, "group delete pod-* -y");
    assert!(
        deleted.stderr.contains("1 of 2 groups"),
        "{}",
        deleted.stderr
    );
    assert_eq!(deleted.code, 3);
    let left = home.json(&["group", "list"]);
    assert_eq!(left["groups"].as_array().unwrap().len(), 1);
    assert_eq!(left["groups"][0]["name"], "pod-0");
}

/// The rules of a cluster, as `acl list` prints them.
fn listed(home: &Home) -> Vec<String> {
    let printed = home.run(&["acl", "list"]).stdout;
    printed.lines().map(str::to_owned).collect()
}

fn run_line(home: &Home, line: &str) -> CommandOutput {
    home.run(&line.split(' ').collect::<Vec<_>>())
}

#[quorate_tests::test]
fn repeated_command_adds_no_equal_rule() {
    let home = Home::new();
    let _dev = cluster(&home);

    for (first, again) in [
        (
            "cert token --name a --publish orders --consume orders",
            None,
        ),
        (
            "cert token --name b --publish orders --publish orders",
            None,
        ),
        ("acl allow client/c consume orders --group billing", None),
        ("acl deny client/d publish", None),
        (
            "acl allow client/e publish,see x",
            Some("acl allow client/e see,publish x"),
        ),
        ("acl allow client/f publish x --note why", None),
        (
            "acl allow client/g publish x --note why",
            Some("cert token --name g --publish x"),
        ),
    ] {
        let before = listed(&home);
        assert_eq!(run_line(&home, first).code, 0, "{first}");
        let added = listed(&home);

        let repeated = run_line(&home, again.unwrap_or(first));

        assert_eq!(repeated.code, 0, "{first}: {}", repeated.stderr);
        assert!(added.len() > before.len(), "{first}");
        assert_eq!(listed(&home), added, "{first}");
    }

    let rules = listed(&home);
    let of_b = rules.iter().filter(|rule| rule.contains("client/b"));
    assert_eq!(of_b.count(), 1, "{rules:?}");
}

#[quorate_tests::test]
fn rule_that_exists_is_printed_like_a_new_one() {
    let home = Home::new();
    let _dev = cluster(&home);
    let of_group = home.json(&["acl", "allow", "client/a", "consume", "--group", "g"]);

    let both = home.json(&["acl", "allow", "client/a", "consume", "t", "--group", "g"]);

    assert_eq!(both["rules"][0]["on"], "t");
    assert_eq!(both["rules"][1], of_group["rules"][0]);
}

#[quorate_tests::test]
fn concurrent_commands_all_add_their_rules() {
    /// More than the conflicts that one command goes through.
    const COMMANDS: usize = 24;
    let home = Home::new();
    let _dev = cluster(&home);
    let before = listed(&home).len();

    std::thread::scope(|scope| {
        for number in 0..COMMANDS {
            let home = &home;
            scope.spawn(move || {
                let principal = format!("client/c{number}");
                let added = home.json(&["acl", "allow", &principal, "see"]);
                assert_eq!(added["rules"][0]["principals"], principal.as_str());
            });
        }
    });

    assert_eq!(listed(&home).len(), before + COMMANDS);
}

#[quorate_tests::test]
fn removal_names_an_equal_rule_that_stays() {
    let home = Home::new();
    let _dev = cluster(&home);
    run_line(&home, "acl allow client/a publish orders --note first");
    run_line(&home, "acl allow client/a publish orders --note second");

    let one = run_line(&home, "acl remove 2");
    let other = run_line(&home, "acl remove 3");

    assert_eq!((one.code, one.stdout.as_str()), (0, "rule 2 removed\n"));
    assert!(
        one.stderr.contains("help: quorate acl remove 3"),
        "{}",
        one.stderr
    );
    assert_eq!((other.code, other.stderr.as_str()), (0, ""));
}

#[quorate_tests::test]
async fn user_of_a_topic_needs_no_right_to_make_sure_that_it_exists() {
    let (admin, app) = (Home::new(), Home::new());
    let mut dev = start_dev(&admin);
    let ready = dev.event("ready");
    let gateway = ready["brokers"][0]["gateway"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    for line in ["acl remove 1", "topic create orders", "topic create secret"] {
        assert_eq!(run_line(&admin, line).code, 0, "{line}");
    }
    let token = admin.json(&["cert", "token", "--name", "a", "--publish", "orders*"]);
    let joined = app.json(&["join", token["token"].as_str().unwrap()]);
    let caller = HttpsCaller::new(gateway, Path::new(joined["dir"].as_str().unwrap()));

    let found = app.json(&["topic", "create", "orders", "--if-not-exists"]);
    assert_eq!(
        found,
        admin.json(&["topic", "create", "orders", "--if-not-exists"])
    );

    for refused in [
        "orders",
        "orders.new --if-not-exists",
        "secret --if-not-exists",
        "unknown --if-not-exists",
    ] {
        let error = run_line(&app, &format!("topic create {refused} --json")).error();
        assert_eq!(error["code"], "QRT-0501", "{refused}");
        assert!(
            error["message"]
                .as_str()
                .unwrap()
                .contains("may not create"),
            "{error}"
        );
    }

    for (topic, settings, status) in [
        ("orders", "{}", 200),
        ("orders", r#"{"partitions":1}"#, 200),
        ("orders", r#"{"partitions":2}"#, 409),
        ("orders", r#"{"partition":1}"#, 400),
        ("orders.new", "{}", 403),
        ("secret", "{}", 403),
    ] {
        let (answered, body) = caller
            .request(&format!("PUT /v1/topics/{topic}"), settings)
            .await;
        assert_eq!(answered, status, "{topic} {settings}: {body}");
    }
    assert_eq!(
        admin.json(&["topic", "list"])["topics"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

#[quorate_tests::test]
fn access_can_be_withdrawn_over_a_link_that_is_too_narrow_for_all_rules() {
    const NARROW: &str = "tc qdisc replace dev lo root tbf rate 256kbit burst 16000 limit 300000";
    const SCRIPT: &str = r#"
        "$0" acl apply half.toml >/dev/null && "$0" acl apply all.toml >/dev/null
        $NARROW
        for change in "remove 2" "deny client/thief all"; do
            "$0" acl $change --set client.request_timeout_ms=10s
        done
        tc qdisc del dev lo root
        "$0" acl list >listed"#;
    let home = Home::new();
    let isolated = |script: &str| {
        let mut command = home.program("unshare");
        command.args(["--user", "--map-root-user", "--net", "sh", "-ec"]);
        command.arg(format!("ip link set lo up mtu 1500; {script}"));
        command.env("NARROW", NARROW);
        command
    };
    if !isolated("$NARROW")
        .output()
        .is_ok_and(|probe| probe.status.success())
    {
        return could_not_run(
            "access over a narrow link",
            "needs unshare, ip, tc and a user namespace",
        );
    }

    let rule = |number| {
        format!(
            "[[rule]]\nallow = 'client/service-{number:060}'\nto = ['publish']\non = ['orders']\n"
        )
    };
    for (file, rules) in [("half.toml", 475), ("all.toml", 950)] {
        std::fs::write(home.path(file), (0..rules).map(rule).collect::<String>()).unwrap();
    }

    let mut command = isolated(r#"exec "$0" dev --nodes 1 -- sh -ec "$1" "$0""#);
    let ran = CommandOutput::of(command.args([binary(), SCRIPT]));

    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let rules = read(&home.path("listed"));
    assert!(!rules.contains("rule 2:") && rules.contains("rule 3:"));
    assert!(rules.contains("deny client/thief all"));
}
