//! A headless Chromium, driven over the WebDriver protocol by `chromedriver`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::process::Home;

/// The longest wait; a passing test needs much less.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Returns when the page shows the text, or after the timeout with the text of the page.
const SEE: &str = "const [selector, text, patience, done] = arguments;
    const find = () => [...document.querySelectorAll(selector)]
        .map((one) => one.innerText).find((seen) => seen.includes(text));
    const look = () => { const found = find(); if (found !== undefined) end({ found }); };
    const observer = new MutationObserver(look);
    const timer = setTimeout(() => end({ page: document.body.innerText }), patience);
    const end = (seen) => { observer.disconnect(); clearTimeout(timer); done(seen); };
    const all = { subtree: true, childList: true, characterData: true, attributes: true };
    observer.observe(document, all);
    look();";
const STARTED: &str = "started successfully on port ";
/// The name of element references in the WebDriver protocol.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// One browser window.
pub(crate) struct Browser {
    driver: Child,
    port: u16,
    session: String,
}

impl Browser {
    /// Returns `None` if there is no `chromedriver` on this machine.
    pub(crate) fn start(home: &Home) -> Option<Self> {
        let mut driver = Command::new("chromedriver")
            .arg("--port=0")
            .env("HOME", home.path("tmp"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let lines = BufReader::new(driver.stdout.take().unwrap()).lines();
        let port = lines.map_while(Result::ok).find_map(|line| {
            let (_, port) = line.split_once(STARTED)?;
            port.trim_end_matches('.').parse().ok()
        });
        let mut browser = Self {
            driver,
            port: port.expect("chromedriver says where it listens"),
            session: String::new(),
        };
        let opened = browser.call("POST", "/session", &capabilities(home));
        browser.session = opened["sessionId"].as_str().expect("a session").to_owned();
        Some(browser)
    }

    pub(crate) fn open(&self, url: &str) {
        self.post("/url", &json!({ "url": url }));
    }

    /// Waits for an element that contains `text`, and returns its whole text.
    pub(crate) fn see(&self, selector: &str, text: &str) -> String {
        let arguments = json!([selector, text, TIMEOUT.as_millis()]);
        let seen = self.post(
            "/execute/async",
            &json!({ "script": SEE, "args": arguments }),
        );
        let found = seen["found"].as_str();
        let page = &seen["page"];
        assert!(
            found.is_some(),
            "no `{selector}` with `{text}`, but: {page}"
        );
        found.unwrap_or_default().to_owned()
    }

    /// Clicks on the element that [`Self::see`] finds, after moving it away from fixed bars at the
    /// window's edge.
    pub(crate) fn click(&self, selector: &str, text: &str) {
        self.see(selector, text);
        let element = self.element(selector, text);
        let script = "arguments[0].scrollIntoView({ block: 'center', behavior: 'instant' });";
        self.run(script, &json!([{ ELEMENT: element }]));
        self.post(&format!("/element/{element}/click"), &json!({}));
    }

    /// Types into a field.
    pub(crate) fn write(&self, selector: &str, text: &str) {
        self.see(selector, "");
        let element = self.element(selector, "");
        let path = format!("/element/{element}/value");
        self.post(&path, &json!({ "text": text }));
    }

    /// Runs JavaScript in the page, and returns what it returns.
    pub(crate) fn script(&self, script: &str) -> Value {
        self.run(script, &json!([]))
    }

    /// Replaces the text of a field.
    pub(crate) fn replace(&self, selector: &str, text: &str) {
        // Ctrl+A, and the key that releases Ctrl.
        self.write(selector, &format!("\u{e009}a\u{e000}{text}"));
    }

    /// Opens a further window, in which the next calls act. The others stay visible.
    pub(crate) fn open_another(&self, url: &str) {
        let opened = self.post("/window/new", &json!({ "type": "window" }));
        self.post("/window", &json!({ "handle": opened["handle"] }));
        self.open(url);
    }

    /// The status and the body that the page gets for a path, with a space between them.
    pub(crate) fn fetch(&self, path: &str) -> String {
        let script =
            "return fetch(arguments[0]).then(async (got) => `${got.status} ${await got.text()}`);";
        self.run(script, &json!([path]))
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Makes the page so many times slower.
    pub(crate) fn throttle(&self, factor: u32) {
        let params = json!({ "rate": factor });
        let command = json!({ "cmd": "Emulation.setCPUThrottlingRate", "params": params });
        self.post("/goog/cdp/execute", &command);
    }

    /// How many pixels of the page or of a table are off a screen of this width.
    pub(crate) fn overflow_at(&self, width: u32) -> i64 {
        let screen =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        let command = json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": screen });
        self.post("/goog/cdp/execute", &command);
        let script = "return Math.max(...[...document.querySelectorAll('html, .scroll')]
            .map((one) => one.scrollWidth - one.clientWidth));";
        self.run(script, &json!([])).as_i64().unwrap()
    }

    /// Errors and warnings in the browser's console since the last call. Violations of the content
    /// security policy are included.
    pub(crate) fn console_errors(&self) -> Vec<String> {
        let log = self.post("/se/log", &json!({ "type": "browser" }));
        let lines = log.as_array().expect("a log").iter();
        lines.map(|line| line["message"].to_string()).collect()
    }

    fn element(&self, selector: &str, text: &str) -> String {
        let script = "return [...document.querySelectorAll(arguments[0])]
            .find((one) => one.innerText.includes(arguments[1]));";
        let found = self.run(script, &json!([selector, text]));
        found[ELEMENT].as_str().expect("an element").to_owned()
    }

    fn run(&self, script: &str, arguments: &Value) -> Value {
        self.post(
            "/execute/sync",
            &json!({ "script": script, "args": arguments }),
        )
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.call("POST", &format!("/session/{}{path}", self.session), body)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(2 * TIMEOUT)).unwrap();
        let body = body.to_string();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all((head + &body).as_bytes()).unwrap();
        let answer: Value = serde_json::from_slice(&body_of(stream)).unwrap();
        let value = answer["value"].clone();
        assert!(value.get("error").is_none(), "{path}: {value}");
        value
    }
}

/// Reads one response. The driver never closes the connection.
fn body_of(stream: TcpStream) -> Vec<u8> {
    let mut answer = BufReader::new(stream);
    let mut length = 0;
    loop {
        let mut line = String::new();
        answer.read_line(&mut line).unwrap();
        let line = line.trim_end().to_ascii_lowercase();
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        } else if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    answer.read_exact(&mut body).unwrap();
    body
}

impl Drop for Browser {
    fn drop(&mut self) {
        if !self.session.is_empty() {
            self.call("DELETE", &format!("/session/{}", self.session), &json!({}));
        }
        // The driver may have ended already.
        drop(self.driver.kill());
        drop(self.driver.wait());
    }
}

fn capabilities(home: &Home) -> Value {
    let mut arguments = vec![
        "--headless=new".to_owned(),
        "--disable-gpu".to_owned(),
        "--disable-dev-shm-usage".to_owned(),
        "--disable-background-networking".to_owned(),
        "--disable-component-update".to_owned(),
        "--disable-sync".to_owned(),
        "--no-first-run".to_owned(),
        "--window-size=1280,900".to_owned(),
        format!("--user-data-dir={}", home.text_path("browser")),
    ];
    // As root, Chromium starts only without its sandbox.
    if rustix::process::geteuid().is_root() {
        arguments.push("--no-sandbox".to_owned());
    }
    json!({ "capabilities": { "alwaysMatch": {
        "browserName": "chrome",
        "timeouts": { "script": 2 * TIMEOUT.as_millis() },
        // `quorate dev` uses its own CA.
        "acceptInsecureCerts": true,
        "goog:loggingPrefs": { "browser": "WARNING" },
        "goog:chromeOptions": { "args": arguments },
    } } })
}
