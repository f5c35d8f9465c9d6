//! The dashboard in a real browser, with a cluster that loses a broker.

use std::io::Write;

use rustix::process::Signal;

use crate::browser::Browser;
use crate::process::Home;
use crate::process::JsonProcess;
use crate::process::kill;

/// Opens a browser; returns `None` and prints a note if there is none on this machine.
fn window(test: &str, home: &Home) -> Option<Browser> {
    let browser = Browser::start(home);
    if browser.is_none() {
        // `writeln!` to standard error, because the test runner hides the output of passing tests.
        let note = writeln!(
            std::io::stderr(),
            "NOT RUN: {test}: there is no chromedriver"
        );
        note.expect("standard error takes a line");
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

#[test]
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
    browser.click(".pager button", "Older");
    browser.see(".records .line", "message 70");
    browser.write(".find", "order");
    browser.click(".search button", "Search further");
    browser.click(".records .line", "order");
    // Formatted JSON with all digits of the number.
    browser.see(".details pre", "\"order\": 9007199254740993\n");

    browser.click("nav a", "Brokers");
    browser.see("table.leaders", "orders");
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

#[test]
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
    browser.see(".plan", "Up to 3 messages will be delivered again");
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
    browser.see(".facts", "5 set aside");
    browser.click("main button", "Deliver again");
    browser.click("dialog button", "Deliver again");
    browser.see(".facts", "5 messages behind");
    browser.click("main button", "Delete group");
    browser.write("dialog input", "billing");
    browser.click("dialog button", "Delete group");
    browser.see(".empty", "no consumer groups");
    // The page asks for its group at intervals, also while the answer to the deletion is on its way.
    let mut errors = browser.console_errors();
    errors.retain(|error| !(error.contains("/v1/groups/billing ") && error.contains("404")));
    assert_eq!(errors, Vec::<String>::new());
}

#[test]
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
