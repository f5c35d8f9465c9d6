//! The gateway of `cluster create` and `join`, and the tokens and login links that the cluster
//! stores.

use std::net::TcpListener;

use quorate_tests::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::machines::BrokerMachine;
use crate::process::{Home, read};

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn bearer(token: &Value) -> String {
    format!("Authorization: Bearer {}", text(&token["token"]))
}

#[quorate_tests::test]
async fn token_works_at_every_broker_until_it_is_withdrawn() {
    let first = BrokerMachine::create("");
    let home = &first.home;
    let token = home.json(&["gateway", "token", "web"]);
    let later = first.add("");
    home.json(&["topic", "create", "orders"]);
    home.json(&["acl", "allow", "client/web", "consume", "orders"]);
    // The command returns when every broker has the earlier changes too.
    let other = home.json(&["gateway", "token", "other", "--ttl", "1h"]);
    let call = async |machine, token, request| {
        let caller = first.caller_of(machine).with_header(&bearer(token));
        caller.request(request, "").await.0
    };
    for machine in [&first, &later] {
        assert_eq!(call(machine, &token, "GET /v1/topics/orders").await, 200);
        assert_eq!(call(machine, &token, "GET /metrics").await, 403);
    }
    let listed = &home.json(&["gateway", "token", "--list", "web"])["tokens"];
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert_eq!(listed[0]["id"], token["id"]);
    assert_eq!(listed[0]["author"], "admin/admin");

    let caller = first.caller_of(&later).with_header(&bearer(&token));
    let stream = caller.follow("GET /v1/topics/orders/records").await;
    home.json(&["gateway", "token", "--withdraw", text(&token["id"])]);
    assert!(stream.await.contains("was withdrawn"));
    assert_eq!(call(&later, &token, "GET /v1/topics").await, 401);

    assert_eq!(call(&later, &other, "GET /v1/topics").await, 200);
    home.json(&["cert", "revoke", "client/other"]);
    let renewed = home.json(&["gateway", "token", "other"]);
    assert_eq!(call(&later, &other, "GET /v1/topics").await, 401);
    assert_eq!(call(&later, &renewed, "GET /v1/topics").await, 200);
}

#[quorate_tests::test]
async fn token_in_a_file_works_with_the_first_request() {
    let home = Home::new();
    let file = home.text_path("tokens");
    let create = || home.json(&["gateway", "token", "web", "--tokens-file", &file]);
    create();
    let machine = BrokerMachine::create_with("", |serve| {
        serve.arg(format!("--set=gateway.tokens_file={file}"));
    });
    for _ in 0..5 {
        let caller = machine.caller_of(&machine).with_header(&bearer(&create()));
        assert_eq!(caller.request("GET /v1/topics", "").await.0, 200);
    }
}

#[quorate_tests::test]
async fn link_works_once_in_the_whole_cluster() {
    let first = BrokerMachine::create("");
    let second = first.add("");
    let link = first.home.json(&["gateway", "login"]);
    let link = text(&link["url"]);
    assert!(
        [&first, &second]
            .iter()
            .any(|machine| link.starts_with(text(&machine.made["gateway"])))
    );
    let as_token = json!({"token": link.split_once("token=").unwrap().1});
    let caller = first.caller_of(&first).with_header(&bearer(&as_token));
    assert_eq!(caller.request("GET /v1/topics", "").await.0, 401);

    let callers = [first.caller_of(&first), first.caller_of(&second)];
    let (machine, cookie) = match tokio::join!(callers[0].log_in(link), callers[1].log_in(link)) {
        (Ok(cookie), Err(401)) => (&first, cookie),
        (Err(401), Ok(cookie)) => (&second, cookie),
        both => unreachable!("{both:?}"),
    };
    let browser = first.caller_of(machine).with_header(&cookie);
    assert_eq!(browser.request("GET /metrics", "").await.0, 200);
    assert_eq!(browser.request("POST /logout", "").await.0, 204);
    assert_eq!(browser.request("GET /metrics", "").await.0, 401);

    let token = first.home.json(&["gateway", "token", "web"]);
    let as_link = format!("/login?token={}", text(&token["token"]));
    assert_eq!(callers[0].log_in(&as_link).await, Err(401));
}

#[quorate_tests::test]
async fn login_is_listed_and_ends_with_its_author() {
    let machine = BrokerMachine::create("");
    let (home, bob) = (&machine.home, Home::new());
    let joining = home.json(&["cert", "token", "--role", "admin", "--name", "bob"]);
    bob.json(&["join", text(&joining["token"])]);
    let log_in = async |author: &Home, principal: &[&str]| {
        let link = author.json(&[&["gateway", "login"], principal].concat());
        let cookie = machine.caller_of(&machine).log_in(text(&link["url"])).await;
        machine.caller_of(&machine).with_header(&cookie.unwrap())
    };
    let browsers = [
        log_in(&bob, &[]).await,
        log_in(&bob, &["admin/admin"]).await,
        log_in(home, &["anna"]).await,
        log_in(home, &[]).await,
    ];
    let accepted = async || {
        let mut found = Vec::new();
        for browser in &browsers {
            found.push(browser.request("GET /v1/topics", "").await.0);
        }
        found
    };
    let list = || {
        let listed = home.json(&["gateway", "token", "--list"]);
        listed["tokens"].as_array().unwrap().clone()
    };
    let logins = list();
    let row = |login: &Value| {
        ["kind", "principal", "author"]
            .map(|key| text(&login[key]))
            .join(" ")
    };
    assert_eq!(
        Vec::from_iter(logins.iter().map(row)),
        [
            "login admin/bob admin/bob",
            "login admin/admin admin/bob",
            "login client/anna admin/admin",
            "login admin/admin admin/admin"
        ]
    );
    assert_eq!(accepted().await, [200; 4]);
    home.json(&["cert", "revoke", "admin/bob"]);
    assert_eq!(accepted().await, [401, 401, 200, 200]);
    home.json(&["gateway", "token", "--withdraw", text(&logins[2]["id"])]);
    assert_eq!(accepted().await, [401, 401, 401, 200]);
    assert_eq!(browsers[3].request("POST /logout", "").await.0, 204);
    assert_eq!(list(), Vec::<Value>::new());
}

#[quorate_tests::test]
async fn only_administrators_create_tokens_and_are_audited() {
    let mut machine = BrokerMachine::create("[logging]\naudit_file = \"audit.log\"");
    let (program, container) = (Home::new(), Home::new());
    let joining = machine.home.json(&["cert", "token", "--name", "billing"]);
    program.json(&["join", text(&joining["token"])]);
    for command in [
        ["token", "admin/root"],
        ["login", "billing"],
        ["token", "--list"],
    ] {
        let refused = program.run(&[&["gateway"], &command[..]].concat());
        assert!(
            refused.code != 0 && refused.stderr.contains("may not"),
            "{}",
            refused.stderr
        );
    }
    let link = container.json(&[
        "gateway",
        "login",
        "anna",
        "--config",
        text(&machine.made["config"]),
    ]);
    let link = text(&link["url"]);
    machine.caller_of(&machine).log_in(link).await.unwrap();
    assert_eq!(machine.broker.end(Signal::TERM), Some(0));
    let audit_file = machine.home.path("audit.log");
    let audit = read(&audit_file);
    let lines: Vec<Value> = audit
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let has = |principal: &str, action: &str, ok: bool| {
        let mut lines = lines.iter();
        lines.any(|line| {
            line["principal"] == principal && line["do"] == action && (line["result"] == "ok") == ok
        })
    };
    assert!(has("client/billing", "gateway.token", false), "{audit}");
    assert!(has("admin/local", "gateway.link", true), "{audit}");
    assert!(has("client/anna", "gateway.login", true), "{audit}");
    let secret = link.split_once("token=").unwrap().1;
    assert!(!audit.contains(secret) && !read(&machine.home.path("log")).contains(secret));
}

#[quorate_tests::test]
fn check_finds_gateway_problems_before_the_first_start() {
    let home = Home::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let create = [
        "cluster",
        "create",
        "prod",
        "--dir",
        "etc",
        "--advertise",
        "127.0.0.1",
    ];
    let created = home.json(&create);
    assert_eq!(created["gateway"], "https://127.0.0.1:4750");
    let check = |setting: &str| {
        let serve = ["serve", "--check", "--config", text(&created["config"])];
        let ports = [
            "--set=listeners.client=127.0.0.1:0",
            "--set=gateway.listen=127.0.0.1:0",
        ];
        home.run(&[&serve[..], &ports, &["--set", setting]].concat())
    };
    assert_eq!(check("logging.level=info").code, 0);
    for (setting, reason, code) in [
        (
            format!("gateway.listen={}", taken.local_addr().unwrap()),
            "cannot listen",
            1,
        ),
        (
            "gateway.tokens_file=absent".to_owned(),
            "gateway.tokens_file",
            2,
        ),
        (
            "gateway.cert_file=absent".to_owned(),
            "gateway.cert_file",
            2,
        ),
    ] {
        let refused = check(&setting);
        assert!(
            refused.code == code && refused.stderr.contains(reason),
            "{}",
            refused.stderr
        );
    }
}

#[quorate_tests::test]
async fn gateway_serves_no_caller_beyond_the_limit_of_silence() {
    let first = BrokerMachine::create("[limits]\nmetadata_silence_ms_max = 5000");
    let mut second = first.add("");
    let admin = first.caller_of(&first);
    second.broker.end(Signal::KILL);
    eventually("the refusal", async || {
        let (status, problem) = admin.request("GET /v1/topics", "").await;
        (status == 503 && problem.contains("metadata_silence_ms_max")).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn gateway_that_is_behind_sends_its_callers_elsewhere() {
    let first = BrokerMachine::create("");
    let home = &first.home;
    home.json(&["topic", "create", "local", "--replicas", "1"]);
    home.json(&["cluster", "balance", "pause"]);
    let mut second = first.add("");
    home.json(&["topic", "create", "orders", "--replicas", "2"]);
    let token = home.json(&["gateway", "token", "web"]);
    home.json(&["acl", "deny", "client/web", "publish", "orders"]);
    let admin = first.caller_of(&first);
    let web = first.caller_of(&first).with_header(&bearer(&token));
    let stranger = first
        .caller_of(&first)
        .with_header("Authorization: Bearer unknown");
    let (publish, body) = ("POST /v1/topics/orders/records", r#"{"value":"a"}"#);
    let refusals = async || {
        tokio::join!(
            stranger.request("GET /v1/topics", ""),
            web.request(publish, body),
            admin.request("GET /v1/topics/wrong/records", ""),
        )
    };
    let (unknown, denied, absent) = refusals().await;
    assert_eq!([unknown.0, denied.0, absent.0], [401, 403, 404]);
    let stalled = admin.follow("GET /v1/topics/orders/records").await;
    let working = admin.follow("GET /v1/topics/local/records").await;
    let jobs = admin
        .follow("GET /v1/groups/billing/take?topics=orders")
        .await;

    second.broker.end(Signal::KILL);
    let (unknown, denied, absent) = refusals().await;
    for ((status, problem), reason) in [
        (unknown, "this token is unknown"),
        (denied, "client/web"),
        (absent, "there is no topic wrong"),
    ] {
        assert_eq!(status, 503, "{problem}");
        assert!(
            problem.contains(reason) && problem.contains(r#""retryable":true"#),
            "{problem}"
        );
    }
    assert_eq!(admin.log_in("/login?token=unknown").await, Err(503));
    let request = r#"{"type":"publish","topic":"orders","message":{"payload":1}}"#;
    assert_eq!(web.socket(request).await["qrt"], "QRT-0205");
    for events in [stalled.await, jobs.await] {
        assert!(
            events.contains("event: failed") && events.contains("QRT-0205"),
            "{events}"
        );
    }
    let (status, reasons) = admin.request("GET /readyz", "").await;
    assert!(
        status == 503 && reasons.contains("cannot confirm"),
        "{reasons}"
    );
    assert_eq!(admin.request(publish, body).await.0, 503);
    tokio::select! {
        biased;
        events = working => panic!("a stream that works has ended: {events}"),
        (status, page) = admin.request("GET /v1/topics/local/records", "") => assert_eq!(status, 200, "{page}"),
    }
}
