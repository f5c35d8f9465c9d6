//! `pub --ttl` and `pub --delay` with a real broker.

use std::io::Write;
use std::time::Duration;

use crate::messages::cluster;
use crate::process::{Home, JsonProcess};

#[quorate_tests::test]
fn subscription_and_group_skip_an_expired_message() {
    let home = Home::new();
    let _dev = cluster(&home);
    assert_eq!(home.run(&["pub", "offers", "none", "--ttl", "0s"]).code, 2);
    home.json(&["pub", "offers", "old", "--ttl", "1us"]);
    home.json(&["pub", "offers", "fresh", "--ttl", "1h"]);
    let all = ["sub", "offers", "--from", "earliest", "--until", "tail"];
    assert_eq!(home.run(&all).stdout, "fresh\n");
    let member = home.run(&["sub", "offers", "--group", "g", "--count", "1"]);
    assert_eq!(member.stdout, "fresh\n", "{member:?}");
    assert_eq!(home.run(&["read", "offers"]).stdout, "old\nfresh\n");
}

#[quorate_tests::test]
fn delay_holds_a_message_back_in_work_queues_only() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["pub", "jobs", "later", "--delay", "1h", "--ttl", "3h"]);
    home.json(&["pub", "jobs", "now"]);
    let work = ["work", "jobs", "--group", "g", "--json", "--", "true"];
    let mut worker = JsonProcess::start(&mut home.command(&work));
    assert_eq!(worker.next()["offset"], 1);
    let first = home.json(&["sub", "jobs", "--from", "earliest", "--count", "1"]);
    let time = |header: &str| {
        let micros = first["headers"][header].as_str().unwrap();
        Duration::from_micros(micros.parse().unwrap())
    };
    let between = time("quorate-expires").abs_diff(time("quorate-deliver-at"));
    assert_eq!(between.as_secs() / 60, 120);
}

#[quorate_tests::test]
fn times_of_each_line_count_from_its_publication() {
    let home = Home::new();
    let _dev = cluster(&home);
    let (input, mut lines) = std::io::pipe().unwrap();
    let publish = [
        "pub",
        "log",
        "--stdin-lines",
        "--ttl",
        "1h",
        "--delay",
        "1m",
        "--json",
    ];
    let mut publisher = JsonProcess::start(home.command(&publish).stdin(input));
    for line in ["early", "late"] {
        writeln!(lines, "{line}").unwrap();
        publisher.next();
    }
    let page = home.json(&["read", "log"]);
    for header in ["quorate-expires", "quorate-deliver-at"] {
        let time = |at: usize| page["records"][at]["headers"][header].as_str().unwrap();
        assert!(time(0) < time(1), "{page}");
    }
}

#[quorate_tests::test]
fn time_in_an_unexpected_unit_is_refused() {
    let home = Home::new();
    let _dev = cluster(&home);
    let refused = home.run(&["pub", "log", "a", "--header", "quorate-expires=1800000000"]);
    assert!(
        refused.code == 2 && refused.stderr.contains("in seconds"),
        "{refused:?}"
    );
    for line in [
        "sub log --group late --from time:-60",
        "group create late from=time:-60",
        "work log --group late --set group.from=time:-60 -- cat",
    ] {
        let refused = home.run(&line.split(' ').collect::<Vec<_>>());
        assert!(
            refused.code == 2 && refused.stderr.contains("has no unit"),
            "{line}: {refused:?}"
        );
    }
    assert_eq!(home.run(&["read", "log", "--from", "time:-60"]).code, 0);
    assert_eq!(home.run(&["read", "log", "--from", "time:-60s"]).stderr, "");
}

#[quorate_tests::test]
fn expiry_before_the_delay_is_refused_without_a_cluster() {
    let refused = Home::new().run(&["pub", "jobs", "a", "--delay", "4s", "--ttl", "4s"]);
    assert!(
        refused.code == 2 && refused.stderr.contains("expire before"),
        "{refused:?}"
    );
}
