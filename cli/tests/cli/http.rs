//! Runs the examples of the pages about HTTP, and compares HTTP responses with the output of
//! commands.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::slice::Iter;

use quorate_tests::{could_not_run, eventually_blocking, long_timeout_variables};
use serde_json::Value;

use crate::broker;
use crate::process::{CommandOutput, Home, JsonProcess, binary};

/// Separates the outputs of the script's commands.
const END: &str = "--- end of output ---";

/// Their examples run in this order in one shell, because they use what the first has defined.
const PAGES: [&str; 2] = ["docs/clients/http.md", "docs/clients/websocket.md"];

fn document(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)
}

/// The lines of all `console` blocks.
fn console(text: &str) -> Vec<&str> {
    let blocks = text.split("```console\n").skip(1);
    blocks
        .filter_map(|rest| rest.split("```").next())
        .flat_map(str::lines)
        .collect()
}

/// Runs all commands and returns each with its output, in the form of the document.
fn run_examples(home: &Home, lines: &[&str]) -> Vec<String> {
    let commands: Vec<_> = lines
        .iter()
        .filter_map(|line| line.strip_prefix("$ "))
        .collect();
    let mut script = String::new();
    for command in &commands {
        writeln!(script, "{command}\necho '{END}'").unwrap();
    }
    // End a background command that still follows a topic, because it keeps the output open.
    script.push_str("kill $! 2>/dev/null\n");
    let program = Path::new(binary());
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{path}", program.parent().unwrap().display());
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("exec 2>&1\n{script}")])
        .envs(long_timeout_variables())
        .env("PATH", path)
        .env("HOME", home.path(""))
        .env("XDG_CONFIG_HOME", home.path("config"));
    let ran = CommandOutput::of(&mut bash);
    let end = format!("{END}\n");
    let outputs = ran.stdout.split(&end);
    let shown = commands.iter().zip(outputs).flat_map(|(command, output)| {
        let output = output.lines().filter(|line| !line.is_empty());
        std::iter::once(format!("$ {command}")).chain(output.map(str::to_owned))
    });
    shown.collect()
}

/// Replaces numbers and ids, which differ in each run.
fn shape(line: &str) -> String {
    let is_id = |word: &str| word.len() == 36 && word.matches('-').count() == 4;
    let words = line.split('"');
    let words: Vec<_> = words
        .map(|word| if is_id(word) { "ID" } else { word })
        .collect();
    let mut shape = String::new();
    for c in words.join("\"").chars() {
        match c {
            '0'..='9' if shape.ends_with('0') => {}
            '0'..='9' => shape.push('0'),
            _ => shape.push(c),
        }
    }
    shape
}

/// Whether all tools are installed; prints a note that the test runner does not hide if one is
/// missing.
fn has(tools: &[&str]) -> bool {
    let lacks = |tool: &&&str| Command::new(tool).arg("--version").output().is_err();
    let Some(tool) = tools.iter().find(lacks) else {
        return true;
    };
    could_not_run("what HTTP callers get", &format!("there is no {tool}"));
    false
}

#[quorate_tests::test]
fn http_response_equals_the_json_output_of_commands() {
    if !has(&["curl"]) {
        return;
    }
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    home.json(&["topic", "create", "orders", "--retention-time", "1h"]);
    let publish = [
        "pub", "orders", "hello", "--key", "k", "--header", "a=1", "--header", "a=2",
    ];
    home.json(&publish);
    home.json(&["sub", "orders", "--group", "billing", "--count", "1"]);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let url = format!("https://{}", text(&ready["brokers"][0]["gateway"]));
    let token = format!("Authorization: Bearer {}", text(&ready["gateway_token"]));
    let get = |path: &str| -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--cacert", &text(&ready["ca_file"]), "-H", &token]);
        let ran = CommandOutput::of(curl.arg(format!("{url}{path}")));
        serde_json::from_str(&ran.stdout).expect(&ran.stderr)
    };
    for (path, command) in [
        ("/v1/topics", &["topic", "list"][..]),
        ("/v1/topics/orders", &["topic", "describe", "orders"]),
        ("/v1/topics/orders/records", &["read", "orders"]),
        ("/v1/groups", &["group", "list"]),
        ("/v1/groups/billing", &["group", "describe", "billing"]),
    ] {
        assert_eq!(get(path), home.json(command), "{path}");
    }
    let (mut over_http, mut printed) = (get("/v1/cluster"), home.json(&["cluster", "status"]));
    for status in [&mut over_http, &mut printed] {
        // These values change between the two requests.
        for key in [
            "uptime_s",
            "disk_free_bytes",
            "clock_offset_us",
            "clock_error_us",
        ] {
            assert!(status["brokers"][0][key].take().is_number(), "{key}");
        }
        assert!(status["metadata"]["applied"].take().is_number());
    }
    assert_eq!(over_http, printed);
}

#[quorate_tests::test]
fn gateway_compresses_unless_the_variable_forbids_it() {
    if !has(&["curl"]) {
        return;
    }
    let numbers: Vec<_> = (0..5_000).map(|number| format!("order {number}")).collect();
    let body = numbers.join(", ");
    for variable in [None, Some(("QUORATE_PRODUCER__COMPRESSION", "none"))] {
        let home = Home::new();
        let mut dev = home.command(&["dev", "--nodes", "1", "--base-port", "0", "--json"]);
        let mut dev = JsonProcess::start(dev.envs(variable));
        let ready = dev.event("ready");
        home.json(&["topic", "create", "orders"]);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let gateway = text(&ready["brokers"][0]["gateway"]);
        let token = format!("Authorization: Bearer {}", text(&ready["gateway_token"]));
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--cacert", &text(&ready["ca_file"]), "-H", &token])
            .args(["-H", "Content-Type: text/plain", "-d", &body])
            .arg(format!("https://{gateway}/v1/topics/orders/ingest"));
        let published = CommandOutput::of(&mut curl);
        assert_eq!(published.code, 0, "{}", published.stderr);
        let sent = body.len() as u64;
        let stored = eventually_blocking("the size of the topic", || {
            let bytes = home.json(&["topic", "describe", "orders"])["bytes"].as_u64();
            bytes.filter(|bytes| *bytes > sent / 16)
        });
        assert_eq!(
            stored < sent,
            variable.is_none(),
            "{stored} of {sent} bytes"
        );
    }
}

#[quorate_tests::test]
fn caller_over_its_quota_gets_429_and_nothing_is_stored() {
    if !has(&["curl"]) {
        return;
    }
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    home.json(&["topic", "create", "orders"]);
    home.json(&[
        "quota",
        "set",
        "*",
        "--publish",
        "1KiB/s",
        "--deliver",
        "1KiB/s",
    ]);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let url = format!(
        "https://{}/v1/topics/orders",
        text(&ready["brokers"][0]["gateway"])
    );
    let token = format!("Authorization: Bearer {}", text(&ready["gateway_token"]));
    let call = |path: &str, more: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "--cacert", &text(&ready["ca_file"]), "-H", &token]);
        CommandOutput::of(curl.args(more).arg(format!("{url}{path}"))).stdout
    };
    // Uses up the quota for a minute and a half.
    let body = format!(
        "{{\"records\":[{{\"value\":\"{}\"}}]}}",
        "x".repeat(100_000)
    );
    let publish = ["-H", "Content-Type: application/json", "-d", &body];
    for (more, limit) in [(&publish[..], "publish"), (&[], "deliver")] {
        let first = call("/records", more);
        assert!(first.starts_with("HTTP/1.1 200"), "{first}");
        let refused = call("/records", more);
        assert!(refused.starts_with("HTTP/1.1 429"), "{refused}");
        assert!(refused.contains("retry-after: "), "{refused}");
        assert!(
            refused.contains(&format!("quota `*` ({limit} 1024 B/s")),
            "{refused}"
        );
    }
    assert!(call("", &[]).starts_with("HTTP/1.1 200"));
    home.json(&["quota", "remove", "*"]);
    let stored = home.json(&["read", "orders"]);
    assert_eq!(stored["records"].as_array().unwrap().len(), 1);

    home.json(&["quota", "set", "topic:orders", "--bytes", "1MiB"]);
    let mut answers = (0..100).map(|_| call("/records", &publish));
    let full = answers
        .find(|answer| !answer.starts_with("HTTP/1.1 200"))
        .unwrap();
    assert!(
        full.starts_with("HTTP/1.1 429") && !full.contains("retry-after"),
        "{full}"
    );
    assert!(
        full.contains("quota `topic:orders` allows") && full.contains("\"retryable\":false"),
        "{full}"
    );
    let full = call("/ingest", &publish);
    assert!(
        full.starts_with("HTTP/1.1 503") && full.contains("retry-after: 5"),
        "{full}"
    );
    let listed = call("/../../quotas", &[]);
    assert!(
        listed.contains("\"pattern\":\"orders\",\"bytes\":1048576"),
        "{listed}"
    );

    // A few hundred bytes use up the quota, because they count as decoded.
    home.json(&["topic", "create", "hooks"]);
    home.json(&["quota", "set", "*", "--publish", "2KiB/s"]);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    std::io::Write::write_all(&mut encoder, &vec![0; 500_000]).unwrap();
    std::fs::write(home.path("body.gz"), encoder.finish().unwrap()).unwrap();
    let file = format!("@{}", home.path("body.gz").display());
    let gzipped = ["-H", "Content-Encoding: gzip", "--data-binary", &file];
    let first = call("/../hooks/ingest", &gzipped);
    assert!(first.starts_with("HTTP/1.1 200"), "{first}");
    let refused = call("/../hooks/ingest", &gzipped);
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
    assert!(refused.contains("retry-after: "), "{refused}");
}

#[quorate_tests::test]
fn compatibility_variables_configure_the_gateway() {
    if !has(&["curl"]) {
        return;
    }
    let home = broker::home();
    let serve = ["serve", "--config", "quorate.toml", "--init", "--json"];
    let mut command = home.command(&serve);
    command.envs([
        ("PORT", "0"),
        ("MAX_TOPICS", "2"),
        ("MAX_SUBSCRIBERS_PER_TOPIC", "1"),
        ("TOPIC_HISTORY_SIZE", "3"),
        ("SUBSCRIBER_QUEUE_SIZE", "5"),
    ]);
    let mut broker = JsonProcess::start(&mut command);
    let ready = broker.event("ready");
    let port = ready["gateway"].as_str().unwrap().rsplit(':').next();
    let url = format!("https://127.0.0.1:{}", port.unwrap());
    let curl = |path: &str, more: &[&str]| {
        let mut curl = Command::new("curl");
        let admin = home.path("ca/admins/admin");
        for (option, name) in [("--cacert", "ca"), ("--cert", "cert"), ("--key", "key")] {
            curl.arg(option).arg(admin.join(format!("{name}.pem")));
        }
        curl.args(["-sSN", "-H", "Content-Type: application/json"]);
        curl.args(["-w", "\n%{http_code}"]).args(more);
        curl.arg(format!("{url}{path}"));
        curl
    };
    let call = |path: &str, more: &[&str]| -> (Value, String) {
        let ran = CommandOutput::of(&mut curl(path, more));
        let (body, status) = ran.stdout.rsplit_once('\n').expect(&ran.stderr);
        (serde_json::from_str(body).expect(body), status.to_owned())
    };
    for (name, status) in [("a", "201"), ("b", "201"), ("c", "429")] {
        let wish = format!("{{\"name\":\"{name}\"}}");
        assert_eq!(call("/topics", &["-d", &wish]).1, status, "{name}");
    }
    let seven = format!("{{\"records\":[{}]}}", ["{\"value\":1}"; 7].join(","));
    let (published, _) = call("/v1/topics/a/records", &["-d", &seven]);
    assert_eq!(published["results"][6]["level"], "quorum-memory");
    let (page, _) = call("/v1/topics/a/records?from=earliest", &[]);
    let offsets = page["records"].as_array().unwrap().iter();
    let offsets: Vec<_> = offsets.map(|record| &record["offset"]).collect();
    assert_eq!(offsets, [4, 5, 6], "the newest three are left");
    let follow = ["-H", "Accept: text/event-stream"];
    let path = "/v1/topics/a/records?last_n=1";
    let mut first = curl(path, &follow).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut lines = BufReader::new(first.stdout.take().unwrap());
    while line.trim().is_empty() || line.starts_with(':') {
        line.clear();
        assert_ne!(lines.read_line(&mut line).unwrap(), 0);
    }
    assert!(
        line.starts_with("id: ") && line.ends_with(",0:7\n"),
        "{line}"
    );
    let (second, status) = call(path, &follow);
    assert_eq!(status, "429", "{second}");
    first.kill().unwrap();
    first.wait().unwrap();
    let print = [
        "serve",
        "--config",
        "quorate.toml",
        "--print-config",
        "--json",
    ];
    let printed = CommandOutput::of(home.command(&print).env("SUBSCRIBER_QUEUE_SIZE", "5"));
    let queue = &printed.objects()[0]["gateway.subscriber_queue_messages_max"];
    assert_eq!(queue["value"], 5);
}

#[quorate_tests::test]
fn http_page_is_fresh() {
    if !has(&["bash", "curl", "websocat"]) {
        return;
    }
    let texts = PAGES.map(|page| std::fs::read_to_string(document(page)).unwrap());
    assert!(texts.iter().all(|text| !console(text).is_empty()));
    let lines: Vec<_> = texts.iter().flat_map(|text| console(text)).collect();
    assert!(lines.len() > 10);
    let home = Home::new();
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    dev.event("ready");
    let happened = run_examples(&home, &lines);
    let told: Vec<_> = lines.iter().map(|line| shape(line)).collect();
    let found: Vec<_> = happened.iter().map(|line| shape(line)).collect();
    // Ids and times differ in each run, so a page that is fresh is left as it is.
    if told != found && std::env::var_os("QUORATE_GENERATE").is_some() {
        let mut happened = happened.iter().peekable();
        for (page, text) in PAGES.iter().zip(&texts) {
            std::fs::write(document(page), rewritten(text, &mut happened)).unwrap();
        }
        return;
    }
    assert_eq!(told, found, "run cargo xtask generate http");
}

/// A page with the next outputs of this run.
fn rewritten(text: &str, happened: &mut Peekable<Iter<'_, String>>) -> String {
    let mut parts = text.split("```console\n");
    let mut new = parts.next().unwrap().to_owned();
    for part in parts {
        let (block, rest) = part.split_once("```").unwrap();
        new.push_str("```console\n");
        for _ in block.lines().filter(|line| line.starts_with("$ ")) {
            writeln!(new, "{}", happened.next().unwrap()).unwrap();
            while let Some(output) = happened.next_if(|line| !line.starts_with("$ ")) {
                writeln!(new, "{output}").unwrap();
            }
        }
        new.push_str("```");
        new.push_str(rest);
    }
    new
}
