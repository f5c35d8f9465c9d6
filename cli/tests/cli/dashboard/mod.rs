//! The dashboard in a real browser, with a cluster that loses a broker.

mod claims;
mod freshness;
mod live;
mod ways_out;

use quorate_tests::could_not_run;
use rustix::process::Signal;

use crate::browser::Browser;
use crate::jobs::{StuckQueue, wait_for_states};
use crate::process::{Home, JsonProcess, kill};

/// Opens a browser; returns `None` and prints a note if there is none on this machine.
fn window(test: &str, home: &Home) -> Option<Browser> {
    let browser = Browser::start(home);
    if browser.is_none() {
        could_not_run(test, "there is no chromedriver");
    }
    browser
}

fn cluster(home: &Home, brokers: &str) -> JsonProcess {
    let arguments = [
        "dev",
        "--nodes",
        brokers,
        "--base-port",
        "0",
        "--respawn",
        "0",
        "--json",
    ];
    JsonProcess::start(&mut home.command(&arguments))
}

/// A browser that is logged in to a cluster with the topic `pay`.
struct Scene {
    browser: Browser,
    ready: serde_json::Value,
    _dev: JsonProcess,
    home: Home,
}

impl Scene {
    fn start(test: &str, brokers: &str) -> Option<Self> {
        let home = Home::new();
        let browser = window(test, &home)?;
        let mut dev = cluster(&home, brokers);
        let ready = dev.event("ready");
        home.json(&["topic", "create", "pay", "--partitions", "3"]);
        browser.open(ready["dashboard_url"].as_str().unwrap());
        browser.see(".topics", "pay");
        Some(Self {
            browser,
            ready,
            _dev: dev,
            home,
        })
    }

    fn go(&self, fragment: &str) {
        self.browser
            .script(&format!("location.hash = {fragment:?}"));
    }

    /// Runs a command whose arguments have no spaces.
    fn must(&self, line: &str) {
        let ran = self.home.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    }

    /// The first broker serves the page.
    fn signal(&self, broker: usize, signal: Signal) {
        let pid = self.ready["brokers"][broker]["pid"].as_i64().unwrap();
        kill(i32::try_from(pid).unwrap(), signal);
    }

    /// From now on, `instead` answers the page's requests whose paths contain `path`. It is a
    /// function of JavaScript that gets the means to send the request, and its options.
    fn intercept(&self, path: &str, instead: &str) {
        self.browser.script(&format!(
            "const real = window.real ??= fetch.bind(window);
             window.fetch = (path, options) => path.includes({path:?})
                 ? ({instead})(() => real(path, options), options) : real(path, options);"
        ));
    }

    fn stop_intercepting(&self) {
        self.browser.script("window.fetch = window.real");
    }
}

#[quorate_tests::test]
fn dashboard_shows_new_messages_and_a_dead_broker() {
    let home = Home::new();
    let Some(browser) = window("dashboard_shows_new_messages_and_a_dead_broker", &home) else {
        return;
    };
    let mut dev = cluster(&home, "3");
    let ready = dev.event("ready");
    browser.open(ready["dashboard_url"].as_str().unwrap());
    // The health is not checked: the disk of this machine may be nearly full.
    browser.see("table.cards", "broker-3");

    browser.click("nav a", "Topics");
    browser.click("button", "New topic");
    browser.write("dialog input", "orders");
    browser.click("dialog button", "Create topic");
    browser.write(".publish textarea", r#"{"order":9007199254740993}"#);
    browser.click(".publish button", "Publish");
    browser.see(".receipts", "on the disks of a majority of replicas");
    browser.see(".records .value", r#"{"order":9007199254740993}"#);

    let published = home.run(&["pub", "orders", "message", "--sequence", "--count", "120"]);
    assert_eq!(published.code, 0, "{}", published.stderr);
    browser.see(".records .value", "message 120");
    browser.click(".tools button", "Pause");
    browser.see(".tools .state", "Paused");
    let missed = home.run(&["pub", "orders", "while paused"]);
    assert_eq!(missed.code, 0, "{}", missed.stderr);
    browser.click(".tools button", "Resume");
    browser.see(".records .value", "while paused");
    browser.click("nav a", "Messages");
    browser.see(".records .line", "message 120");
    browser.see(".records .titles", "Partition@offset");
    browser.click(".pager button", "Older");
    browser.see(".records .line", "message 70");
    browser.write(".find", "order");
    browser.click(".search-form button", "Search");
    browser.see(".search", "Searched 122 messages.");
    browser.click(".records .line", "order");
    // Formatted JSON with all digits of the number.
    browser.see(".details pre", "\"order\": 9007199254740993\n");

    let nested = format!("{}\"order\"{}", "[".repeat(2_000), "]".repeat(2_000));
    assert_eq!(home.run(&["pub", "orders", &nested]).code, 0);
    browser.click(".search-form button", "Search");
    browser.click(".records .line", "[[");
    // Its indentation would have millions of characters.
    browser.see(".details pre", &nested);

    browser.click("nav a", "Brokers");
    browser.see("table.leaders", "orders");
    browser.see(".standing", "The brokers have no zones");
    home.json(&["cluster", "balance", "pause"]);
    home.json(&["cluster", "cordon", "2"]);
    browser.see(".standing", "The balancer is paused");
    browser.see(".cards .state", "cordoned");
    browser.click("nav a", "Overview");
    // The chart must work no matter which broker leads the topic and which one serves the page.
    let more = home.run(&["pub", "orders", "more", "--count", "10"]);
    assert_eq!(more.code, 0, "{}", more.stderr);
    browser.see(".chart .main dd", " ms");
    assert_eq!(browser.console_errors(), Vec::<String>::new());

    let last = ready["brokers"][2]["pid"].as_i64().unwrap();
    kill(i32::try_from(last).unwrap(), Signal::KILL);
    browser.see(".health.degraded", "broker-3 is down");
}

#[quorate_tests::test]
fn dashboard_resets_and_deletes_a_consumer_group() {
    let home = Home::new();
    let name = "dashboard_resets_and_deletes_a_consumer_group";
    let Some(browser) = window(name, &home) else {
        return;
    };
    let mut dev = cluster(&home, "1");
    let ready = dev.event("ready");
    home.json(&["topic", "create", "orders"]);
    let published = home.run(&["pub", "orders", "order", "--count", "5"]);
    assert_eq!(published.code, 0, "{}", published.stderr);
    let consumed = home.run(&["sub", "orders", "--group", "billing", "--count", "3"]);
    assert_eq!(consumed.code, 0, "{}", consumed.stderr);
    browser.open(ready["dashboard_url"].as_str().unwrap());
    browser.click("nav a", "Groups");
    browser.see(".groups .state.down", "none");
    browser.click(".groups a", "billing");
    browser.see(".facts", "2 messages behind");
    browser.click("main button", "Move positions");
    browser.click("dialog option", "Skip all messages");
    browser.see("dialog .problem", "skips 2 unfinished messages");
    browser.see("dialog button:disabled", "Move positions");
    browser.click(".consent", "Give up");
    browser.see("dialog button:enabled", "Move positions");
    browser.click("dialog option", "Replay the last hour");
    browser.see(".plan", "3 messages will be delivered again");
    browser.click("dialog button", "Move positions");
    browser.see(".facts", "5 messages behind");
    let work = [
        "work",
        "orders",
        "--group",
        "billing",
        "--order",
        "partition",
    ];
    let refuse = ["--json", "--", "sh", "-c", "exit 65"];
    let mut work = JsonProcess::start(&mut home.command(&[&work[..], &refuse].concat()));
    for _ in 0..5 {
        assert_eq!(work.next()["result"], "set_aside");
    }
    assert_eq!(work.end(Signal::TERM), Some(0));
    browser.see(".facts", "5 parked");
    browser.click("main button", "Deliver again");
    browser.click("dialog button", "Deliver again");
    browser.see(".result", "5 parked messages will be delivered again");
    browser.see(".facts", "5 messages behind");
    browser.click("main button", "Delete group");
    browser.write("dialog input", "billing");
    browser.click("dialog button", "Delete group");
    browser.see(".empty", "no consumer groups");
    // The page asks for its group and its jobs at intervals, also while the answer to the deletion
    // is on its way.
    let polled = ["/v1/groups/billing?", "/v1/groups/billing/jobs?"];
    let is_polled = |error: &str| polled.iter().any(|path| error.contains(path));
    let mut errors = browser.console_errors();
    errors.retain(|error| !(is_polled(error) && error.contains("404")));
    assert_eq!(errors, Vec::<String>::new());
}

#[quorate_tests::test]
fn dashboard_without_login_explains_the_login_link() {
    let home = Home::new();
    let Some(browser) = window("dashboard_without_login_explains_the_login_link", &home) else {
        return;
    };
    let mut dev = cluster(&home, "1");
    let ready = dev.event("ready");
    let address = ready["brokers"][0]["gateway"].as_str().unwrap();
    browser.open(&format!("https://{address}/"));
    browser.see("h1", "This page needs a login link");
}

/// A closed cluster of three brokers. Each of the teams `a` and `b` has a topic with one replica,
/// and a group that lags.
fn two_teams(home: &Home) -> JsonProcess {
    let mut dev = cluster(home, "3");
    dev.event("ready");
    for team in ["a", "b"] {
        let (topic, group) = (format!("{team}.orders"), format!("{team}.billing"));
        home.json(&["topic", "create", &topic, "--replicas", "1"]);
        assert_eq!(home.run(&["pub", &topic, "order", "--count", "5"]).code, 0);
        assert_eq!(
            home.run(&["sub", &topic, "--group", &group, "--count", "3"])
                .code,
            0
        );
    }
    home.json(&[
        "acl",
        "allow",
        "client/a",
        "publish,consume,create",
        "a.*",
        "--group",
        "a.*",
    ]);
    home.json(&["acl", "remove", "1"]);
    dev
}

fn log_in(browser: &Browser, home: &Home, principal: &str) {
    browser.open(
        home.json(&["gateway", "login", principal])["url"]
            .as_str()
            .unwrap(),
    );
    browser.see(".user", principal);
}

#[quorate_tests::test]
fn dashboard_shows_a_team_only_its_own() {
    let home = Home::new();
    let Some(browser) = window("dashboard_shows_a_team_only_its_own", &home) else {
        return;
    };
    let _dev = two_teams(&home);
    log_in(&browser, &home, "client/a");
    browser.see(".attention", "1 topic has one replica: a.orders");
    browser.see(".lagging", "a.billing");
    let page = browser.see("body", "a.orders");
    for hidden in ["b.orders", "b.billing", "broker-1", "Brokers", "Rules"] {
        assert!(!page.contains(hidden), "{page}");
    }
    let pulse = browser.fetch("/dashboard/pulse");
    assert!(
        pulse.contains(r#""cluster":null"#) && pulse.contains(r#""figures":[]"#),
        "{pulse}"
    );
    browser.click(".lagging a", "a.billing");
    browser.see(".facts", "2 messages behind");
    browser.click("main button", "Move positions");
    browser.see(".plan", "3 messages will be delivered again");
    browser.click("dialog button", "Move positions");
    browser.see(".facts", "5 messages behind");
    browser.click("nav a", "Topics");
    browser.click(".topics a", "a.orders");
    browser.see(".records .line", "order");
    browser.click(".tabs a", "Partitions");
    browser.see("td", "broker ");
    browser.click("nav a", "Topics");
    browser.click("button", "New topic");
    browser.write("dialog input", "a.returns");
    browser.click("dialog button", "Create topic");
    browser.see(".facts", "3 replicas each");
    browser.click("nav a", "Clients");
    assert!(!browser.see(".listing", "client/a").contains("admin/"));
    home.json(&["quota", "set", "topic:a.*", "--topics", "2"]);
    browser.click("nav a", "Quotas");
    browser.see(".listing", "2 of 2 full");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
    for path in [
        "/dashboard/rules",
        "/dashboard/balance",
        "/dashboard/history",
    ] {
        assert!(browser.fetch(path).starts_with("403"), "{path}");
    }
    browser.click(".user button", "Log out");
    browser.see("h1", "You are logged out");
    assert!(browser.fetch("/dashboard/pulse").starts_with("401"));
    log_in(&browser, &home, "client/new");
    browser.see(".empty", "There is no topic that client/new may see");
}

#[quorate_tests::test]
fn dashboard_shows_an_administrator_everything() {
    let home = Home::new();
    let Some(browser) = window("dashboard_shows_an_administrator_everything", &home) else {
        return;
    };
    let _dev = two_teams(&home);
    home.json(&["topic", "create", "wide", "--partitions", "6"]);
    for partition in 0..6 {
        let partition = partition.to_string();
        home.json(&["cluster", "move", "wide", &partition, "1,2,3"]);
    }
    log_in(&browser, &home, "admin/alice");
    browser.see(".attention", "2 topics have one replica");
    browser.see(".attention", "Leaders are uneven: broker-1 leads");
    browser.see(".lagging", "b.billing");
    browser.click("nav a", "Rules");
    browser.see(".listing", "groups a.*");
    home.json(&["acl", "allow", "*", "all", "--trial", "1h"]);
    browser.see(".notes", "The cluster is open: rule 4");
    browser.see(".notes", "on trial until");
    browser.click("nav a", "Balance");
    browser.see(".listing", "broker-3");
    browser.see(".notes", "6 partitions are pinned");
    browser.click("nav a", "Quotas");
    browser.see(".empty", "There are no quotas");
    home.json(&["quota", "set", "client/a", "--publish", "20MiB/s"]);
    browser.see(".listing", "0 B/s of 20.0 MiB/s");
    let named = "client.client_id=<b>till</b>";
    let mut till = home
        .command(&["sub", "wide", "--set", named])
        .spawn()
        .unwrap();
    browser.click("nav a", "Clients");
    browser.see(".connections th", "follower");
    browser.see(".connections td", "<b>till</b>");
    till.kill().unwrap();
    till.wait().unwrap();
    browser.click("nav a", "History");
    browser.write(".find", "topic.create");
    browser.see(".listing tbody tr:first-child", "wide");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

#[quorate_tests::test]
fn dashboard_lists_jobs_and_changes_one() {
    let home = Home::new();
    let Some(browser) = window("dashboard_lists_jobs_and_changes_one", &home) else {
        return;
    };
    let _queue = StuckQueue::start(&home);
    let open_group = |principal| {
        log_in(&browser, &home, principal);
        browser.click("nav a", "Groups");
        browser.click(".groups a", "mailer");
        browser.see(".jobs", "pod-7")
    };
    let monitored = open_group("client/watch");
    assert!(
        !monitored.contains("order-") && !monitored.contains("Retry now"),
        "{monitored}"
    );
    assert!(open_group("client/oncall").contains("order-0"));
    browser.see(".scroll[tabindex='0'][aria-label=Members]", "eu-west");
    assert_eq!(browser.overflow_at(360), 0);
    browser.click(".jobs button", "Mark as done");
    browser.see("dialog", "The handler in pod-7 is not interrupted");
    browser.click("dialog button:enabled", "Mark as done");
    browser.see(".result", "jobs/0@0 was running, and is marked as done");
    browser.click(".tabs a", "Delayed");
    browser.see(".jobs tbody tr:only-child", "jobs/0@3");
    browser.click(".jobs button", "Retry now");
    browser.click("dialog button", "Retry now");
    browser.see(".board", "No job is delayed");
    wait_for_states(&home, &["parked", "retrying"]);

    browser.click(".tools button", "Pause");
    browser.click("dialog button", "Pause group");
    browser.see(".paused", "until it is resumed");
    browser.click(".tools button", "Resume");
    browser.click("dialog button", "Resume group");
    browser.see(".tools button", "Pause");

    // One more than a page has.
    let published = home.run(&["pub", "jobs", "reminder", "--delay=1h", "--count=26"]);
    assert_eq!(published.code, 0, "{}", published.stderr);
    browser.click(".pager button:enabled", "Newer");
    browser.click(".jobs tbody tr:only-child a", "jobs/0@30");
    browser.see(".details pre", "reminder");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

#[quorate_tests::test]
fn dashboard_sorts_topics_across_pages() {
    let home = Home::new();
    let Some(browser) = window("dashboard_sorts_topics_across_pages", &home) else {
        return;
    };
    let mut dev = cluster(&home, "1");
    let ready = dev.event("ready");
    // One more than a page has.
    for number in 100..300 {
        home.json(&["topic", "create", &format!("t{number}"), "--partitions=1"]);
    }
    home.json(&["topic", "create", "wide", "--partitions=2"]);
    browser.open(ready["dashboard_url"].as_str().unwrap());
    browser.click("nav a", "Topics");
    browser.click(".pager button", "Next");
    browser.see(".topics tbody tr:only-child", "wide");
    browser.click(".topics th button", "Partitions");
    browser.see(".pager", "1–200 of 201");
    browser.see(".topics tbody tr:first-child", "wide");
}

#[quorate_tests::test]
fn dashboard_search_reads_everything_and_can_stop() {
    let home = Home::new();
    let Some(browser) = window("dashboard_search_reads_everything_and_can_stop", &home) else {
        return;
    };
    let mut dev = cluster(&home, "1");
    dev.event("ready");
    // One more partition than the page merges without a search.
    home.json(&["topic", "create", "orders", "--partitions", "33"]);
    let publish = |arguments: &[&str]| {
        let published = home.run(&[&["pub", "orders", "--partition", "32"], arguments].concat());
        assert_eq!(published.code, 0, "{}", published.stderr);
    };
    // Paging back crosses a long range of offsets without results, as it does after compaction.
    publish(&["Saffron", "--sequence", "--count", "120"]);
    publish(&[&"x".repeat(200), "--count", "10000"]);
    log_in(&browser, &home, "client/shop");
    browser.click("nav a", "Topics");
    browser.click(".topics a", "orders");
    browser.see(".facts", "10,120 messages published");
    browser.see(".empty", "No messages of partition 0 are stored");

    home.json(&["quota", "set", "client/shop", "--deliver", "100KiB/s"]);
    browser.write(".find", "saffron");
    browser.click(".search-form button", "Search");
    browser.see(".search", "Waiting for your quota");
    browser.click(".search button", "Stop");
    browser.see(".search", "The others have not been read");
    home.json(&["quota", "remove", "client/shop"]);
    browser.click(".search button", "Continue");
    for (newest, oldest) in [("Saffron 120", "Saffron 71"), ("Saffron 70", "Saffron 21")] {
        browser.see(".record:nth-child(2)", newest);
        browser.see(".record:last-child", oldest);
        browser.click(".pager button", "Older");
    }
    browser.see(".pager", "20 messages, to the oldest");
}
