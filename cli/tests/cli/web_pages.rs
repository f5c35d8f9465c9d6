//! Pages of another origin, in a browser that has never visited the gateway.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use quorate_tests::could_not_run;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::browser::Browser;
use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, read};

const NO_CERTIFICATES: &str = "gateway.client_certificates=false";

fn cluster(home: &Home, settings: &[&str]) -> (JsonProcess, Value) {
    let mut command = home.command(&["dev", "--nodes", "1", "--base-port", "0", "--json"]);
    command.args(settings.iter().flat_map(|setting| ["--set", setting]));
    let mut dev = JsonProcess::start(&mut command);
    let ready = dev.event("ready");
    (dev, ready)
}

fn gateway(ready: &Value) -> SocketAddr {
    ready["brokers"][0]["gateway"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

fn code_of_the_manual() -> String {
    let page = read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/clients/node.md"));
    let (_, section) = page.split_once("### In a web page").unwrap();
    let (_, code) = section.split_once("```js\n").unwrap();
    code.split_once("```").unwrap().0.to_owned()
}

async fn send_page(mut stream: TcpStream, page: String) -> io::Result<()> {
    let mut head = BufReader::new(&mut stream).lines();
    while head.next_line().await?.is_some_and(|line| !line.is_empty()) {}

    let response = format!("HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n{page}");
    stream.write_all(response.as_bytes()).await
}

/// Runs code that defines `socket` in a new profile.
async fn assert_connects(code: &str, settings: &[&str]) {
    let home = Home::new();
    let Some(browser) = Browser::start(&home) else {
        return could_not_run("a page of another origin", "there is no chromedriver");
    };

    let site = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", site.local_addr().unwrap());
    let listed = format!("gateway.cors_origins={origin}");
    let (_dev, ready) = cluster(&home, &[settings, &[&listed]].concat());

    let token = &ready["gateway_token"];
    let code = code.replace("host1:4750", &gateway(&ready).to_string());
    let page = format!(
        "<body><script type=module>const token = {token}; {code}
        socket.onopen = () => socket.send(JSON.stringify({{ type: 'ping' }}));
        socket.onmessage = ({{ data }}) => document.body.append(`result: ${{data}}`);
        socket.onclose = ({{ code }}) => document.body.append(`result: closed, ${{code}}`);</script>"
    );

    let mut visit = JoinSet::new();
    visit.spawn_blocking(move || {
        browser.open(&origin);
        browser.see("body", "result: ")
    });
    // A browser also opens connections that it never uses.
    let mut connections = JoinSet::new();
    let result = loop {
        tokio::select! {
            accepted = site.accept() => connections.spawn(send_page(accepted.unwrap().0, page.clone())),
            Some(result) = visit.join_next() => break result.unwrap(),
        };
    };
    assert!(result.contains("pong"), "{result}");
}

#[quorate_tests::test]
async fn page_of_the_guide_connects_on_default_settings() {
    assert_connects(&code_of_the_manual(), &[]).await;
}

#[quorate_tests::test]
async fn bare_websocket_connects_if_no_certificate_is_asked() {
    let code = code_of_the_manual();
    let line = code.lines().find(|line| line.contains("new WebSocket"));
    assert_connects(line.unwrap(), &[NO_CERTIFICATES]).await;
}

#[quorate_tests::test]
async fn caller_with_a_certificate_is_told_of_the_setting() {
    let home = Home::new();
    let (_dev, ready) = cluster(&home, &[NO_CERTIFICATES, "gateway.tunnel=true"]);
    let identity = Path::new(ready["cert_file"].as_str().unwrap())
        .parent()
        .unwrap();
    let caller = HttpsCaller::new(gateway(&ready), identity);
    let (status, problem) = caller.request("GET /v1/topics", "").await;
    assert_eq!(status, 401);
    assert!(problem.contains("gateway.client_certificates"), "{problem}");

    // A tunnel still has the certificate of its client.
    let tunnel = format!("client.tunnel={}", gateway(&ready));
    home.json(&["topic", "list", "--set", &tunnel]);
}
