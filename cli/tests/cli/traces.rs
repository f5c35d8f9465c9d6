//! The trace of a message, from the publishing command to the collector.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;

use serde_json::Value;

use crate::broker;
use crate::process::{Home, JsonProcess};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

/// A collector that receives spans as OTLP over HTTP.
struct Collector {
    endpoint: String,
    spans: mpsc::Receiver<Value>,
}

impl Collector {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (heard, spans) = mpsc::channel();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let body = export(stream.unwrap());
                let spans = &body["resourceSpans"][0]["scopeSpans"][0]["spans"];
                for span in spans.as_array().expect("a list of spans") {
                    if heard.send(span.clone()).is_err() {
                        return;
                    }
                }
            }
        });
        Self { endpoint, spans }
    }

    /// Waits for the next span of the message's trace.
    fn next(&self) -> Value {
        loop {
            let span = self.spans.recv().expect("a span");
            if span["traceId"] == TRACE {
                return span;
            }
        }
    }
}

/// Accepts one export request and returns its body.
fn export(stream: TcpStream) -> Value {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0, "{head}");
    }
    assert!(head.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("\r\nContent-Type: application/json\r\n"));
    let (_, length) = head.split_once("Content-Length: ").unwrap();
    let length = length.lines().next().unwrap().parse().unwrap();
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
    reader.get_mut().write_all(answer).unwrap();
    serde_json::from_slice(&body).unwrap()
}

/// A command with the administrator's certificate.
fn command(home: &Home, ready: &Value, arguments: &[&str]) -> Command {
    let file = |name: &str| home.path("ca/admins/admin").join(name);
    let mut command = home.command(arguments);
    command
        .env("QUORATE_CLIENT__SERVERS", ready["client"].as_str().unwrap())
        .env("QUORATE_CLIENT__CA_FILE", file("ca.pem"))
        .env("QUORATE_CLIENT__CERT_FILE", file("cert.pem"))
        .env("QUORATE_CLIENT__KEY_FILE", file("key.pem"));
    command
}

#[quorate_tests::test]
fn collector_receives_spans_of_publish_and_delivery() {
    let collector = Collector::start();
    let home = broker::home();
    let endpoint = format!("metrics.otlp_endpoint={}", collector.endpoint);
    let serve = ["serve", "--config", "quorate.toml", "--init", "--json"];
    let serve = [&serve[..], &["--set", &endpoint]].concat();
    let mut broker = JsonProcess::start(&mut home.command(&serve));
    let ready = broker.event("ready");
    let run = |arguments: &[&str]| {
        let ran = command(&home, &ready, arguments).output().unwrap();
        assert!(ran.status.success(), "{arguments:?}: {ran:?}");
    };
    run(&["topic", "create", "orders"]);
    run(&["pub", "orders", "first"]);
    // A subscriber at the end of the topic gets new records pushed, which is the traced path.
    let subscribe = ["sub", "orders", "--from", "earliest", "--json"];
    let mut subscriber = JsonProcess::start(&mut command(&home, &ready, &subscribe));
    assert_eq!(subscriber.next()["value"], "first");
    let context = format!("traceparent=00-{TRACE}-{PARENT}-01");
    run(&["pub", "orders", "second", "--header", &context]);
    assert_eq!(subscriber.next()["value"], "second");

    let (one, other) = (collector.next(), collector.next());
    let (published, delivered) = if one["name"] == "publish" {
        (one, other)
    } else {
        (other, one)
    };
    assert_eq!(published["name"], "publish");
    assert_eq!(published["parentSpanId"], PARENT);
    assert_eq!(delivered["name"], "deliver");
    assert_eq!(delivered["parentSpanId"], published["spanId"]);
}
