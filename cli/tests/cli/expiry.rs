//! `pub --ttl` and `pub --delay` with a real broker.

use std::time::Duration;

use crate::messages::cluster;
use crate::process::Home;
use crate::process::JsonProcess;

#[test]
fn subscription_and_group_skip_an_expired_message() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["pub", "offers", "old", "--ttl", "0s"]);
    home.json(&["pub", "offers", "fresh", "--ttl", "1h"]);
    let all = ["sub", "offers", "--from", "earliest", "--until", "tail"];
    assert_eq!(home.run(&all).stdout, "fresh\n");
    let member = home.run(&["sub", "offers", "--group", "g", "--count", "1"]);
    assert_eq!(member.stdout, "fresh\n", "{member:?}");
    assert_eq!(home.run(&["read", "offers"]).stdout, "old\nfresh\n");
}

#[test]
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
