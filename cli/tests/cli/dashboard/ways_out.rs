//! The dashboard leaves no user stuck.

use rustix::process::Signal;

use crate::dashboard::{Scene, log_in};

#[quorate_tests::test]
fn used_link_and_odd_addresses_lead_on() {
    let Some(scene) = Scene::start("used_link_and_odd_addresses_lead_on", "1") else {
        return;
    };
    let browser = &scene.browser;
    browser.open(scene.ready["dashboard_url"].as_str().unwrap());
    browser.see(".login .reason", "This link was used");
    browser.click(".login a", "Continue as");

    scene.must("pub pay recent");
    scene.go("#/topics/pay/messages?from=time:-1h");
    browser.see(".records .value", "recent");
    for odd in ["#/topics/pay/messages?from=time:soon", "#/topics/100%"] {
        scene.go(odd);
        browser.see(".problem", "");
        scene.go("#/topics");
        browser.see(".topics", "pay");
    }
}

#[quorate_tests::test]
fn action_is_offered_only_to_a_user_who_may_do_it() {
    let Some(scene) = Scene::start("action_is_offered_only", "1") else {
        return;
    };
    let (browser, home) = (&scene.browser, &scene.home);
    scene.must("topic create own");
    scene.must("pub pay one");
    scene.must("sub pay --group billing --count 1");
    scene.must("acl allow client/watch monitor");
    scene.must("acl allow client/till publish,consume,delete own");
    scene.must("acl allow client/till see pay");
    scene.must("acl allow client/till monitor");
    scene.must("acl remove 1");

    log_in(browser, home, "client/watch");
    browser.click("nav a", "Brokers");
    browser.see("table.leaders:not(:has(a))", "pay");

    log_in(browser, home, "client/till");
    scene.go("#/topics/own/live");
    browser.see(".publish", "Publish");
    scene.go("#/topics/pay/live");
    let page = browser.see("main:has(h1):not(:has(.publish))", "Deduplication window");
    for action in ["Live", "Messages", "Delete topic"] {
        assert!(!page.contains(action), "{page}");
    }
    scene.go("#/groups/billing");
    browser.see("main:not(:has(button))", "retry_backoff_ms");
    assert_eq!(browser.console_errors(), Vec::<String>::new());
}

#[quorate_tests::test]
fn messages_of_a_partition_without_a_leader_follow_the_others() {
    let Some(scene) = Scene::start("partition_without_a_leader", "3") else {
        return;
    };
    let browser = &scene.browser;
    scene.must("topic create lone --partitions 3 --replicas 1");
    for partition in 0..3 {
        scene.must(&format!("pub lone in-{partition} --partition {partition}"));
    }

    scene.signal(2, Signal::STOP);
    scene.go("#/topics/lone/partitions");
    browser.see("td .state.down", "none");
    browser.click(".tabs a", "Messages");
    browser.see(".unread", "has no leader");
    browser.see(".records:has(> :nth-child(3))", "in-");

    browser.click(".tabs a", "Live");
    browser.see("section .unread", "has no leader");
    browser.click(".tabs a", "Messages");
    browser.see(".unread", "has no leader");

    scene.signal(2, Signal::CONT);
    browser.see("main:not(:has(.unread, .problem)) .pager", "3 messages");
}
