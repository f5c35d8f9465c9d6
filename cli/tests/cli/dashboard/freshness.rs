//! The dashboard never presents what is old as the present state.

use rustix::process::Signal;

use crate::dashboard::Scene;

/// Takes a request, and never answers.
const SILENT: &str =
    "(_, { signal }) => new Promise((_, fail) => signal.onabort = () => fail(signal.reason))";

#[quorate_tests::test]
fn silent_gateway_makes_the_health_unknown_on_every_page() {
    let Some(scene) = Scene::start("silent_gateway", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.go("#/topics/pay/live");
    browser.see(".tools .state.up", "Live");

    // The system still accepts its connections and requests.
    scene.signal(0, Signal::STOP);
    browser.see(".tools .state", "Connection lost");
    for page in ["#/brokers", "#/", "#/topics", "#/groups", "#/topics/pay"] {
        scene.go(page);
        browser.see(".health.unknown", "No current state for");
        browser.see("main > .old", " s ago");
    }
    browser.see(".health.unknown", "does not respond");

    scene.signal(0, Signal::CONT);
    browser.see(".health:not(.unknown)", "");
    browser.see("main:not(.stale) .facts", "3 partitions");
}

#[quorate_tests::test]
fn view_without_answers_is_marked_as_old_and_recovers() {
    let Some(scene) = Scene::start("view_without_answers", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.go("#/topics/pay/partitions");
    browser.see(".facts", "0 messages published");

    scene.intercept("/v1/topics/pay", SILENT);
    browser.see("main:not(.stale) .old", "Not current");
    browser.see(".problem", "does not respond");

    scene.stop_intercepting();
    scene.must("pub pay one");
    browser.see("main:not(:has(.old)) .facts", "1 message published");
}

#[quorate_tests::test]
fn ten_live_pages_leave_connections_for_the_health() {
    let Some(scene) = Scene::start("ten_live_pages", "3") else {
        return;
    };
    let browser = &scene.browser;
    let gateway = scene.ready["brokers"][0]["gateway"].as_str().unwrap();
    for _ in 0..10 {
        browser.open_another(&format!("https://{gateway}/#/topics/pay/live"));
        browser.see(".tools .state.up", "Live");
    }

    scene.must("pub pay seen");
    browser.see(".records .value", "seen");
    scene.signal(2, Signal::KILL);
    browser.see(".health.degraded", "broker-3 is down");
}
