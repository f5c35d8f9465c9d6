//! The dashboard claims only what has happened.

use crate::dashboard::Scene;

#[quorate_tests::test]
fn receipt_belongs_to_what_was_typed() {
    let Some(scene) = Scene::start("receipt_belongs_to_what_was_typed", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.go("#/topics/pay/live");
    let lose_answer = || {
        scene.intercept(
            "/records",
            "async (send) => { await send(); throw new TypeError(); }",
        );
        browser.click(".publish button:enabled", "Publish");
        browser.see(".publish .problem", "may have been stored");
        scene.stop_intercepting();
    };

    browser.write(".publish textarea", "100");
    lose_answer();
    browser.replace(".publish textarea", "999");
    lose_answer();
    browser.click(".publish button:enabled", "Publish");
    browser.see(".receipts", "stored by an earlier attempt");
    browser.see(".records .value", "100");
    browser.see(".records .value", "999");
    browser.see(".facts", "2 messages published");

    browser.click("summary", "headers");
    for wrong in ["trace=abc", ": x"] {
        browser.replace("details textarea", wrong);
        browser.click(".publish button:enabled", "Publish");
        browser.see(
            ".publish .problem",
            &format!("“{wrong}” lacks a name or a colon"),
        );
    }
    browser.replace("details textarea", "tag: a\ntag: b\nblank:");
    browser.replace(".publish textarea", "tagged");
    browser.click(".publish button:enabled", "Publish");
    browser.click(".records .line", "tagged");
    let headers = browser.see(".details dl", "blank");
    let headers = Vec::from_iter(headers.split_whitespace()).join(" ");
    assert!(
        headers.contains("tag a tag b") && headers.contains("blank empty"),
        "{headers}"
    );
}

#[quorate_tests::test]
fn dialogs_and_settings_say_what_is_so() {
    let Some(scene) = Scene::start("dialogs_and_settings_say_what_is_so", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.must("topic create plain");
    scene.go("#/topics");
    browser.click("button", "New topic");
    browser.write("dialog input", "plain");
    browser.click("dialog button", "Create topic");
    browser.see("dialog .problem", "exists");
    browser.click("dialog button", "Cancel");

    scene.must(
        "topic set pay --retention-time 84h --dedup-window 150m --retention-bytes 1536MiB --yes",
    );
    scene.go("#/topics/pay/partitions");
    for setting in ["3 days 12 h", "2 h 30 min", "1,536 MiB"] {
        browser.see(".settings", setting);
    }

    scene.must("pub plain one");
    scene.must("sub plain --group billing --count 1");
    scene.go("#/groups/billing");
    browser.click("main button", "Move positions");
    browser.click("dialog option", "Reset to another position");
    browser.write("dialog input", "offset:99999");
    let refusal = browser.see("dialog .problem", "99999");
    assert!(!refusal.contains("no longer stored"), "{refusal}");
    browser.replace("dialog input", "2020-01-05T11:52:24Z");
    browser.see(".plan", "1 message will be delivered again");
    browser.click("dialog button", "Cancel");

    scene.intercept(
        "/pause",
        "(send) => new Promise((done) => window.release = () => done(send()))",
    );
    browser.click("main button", "Pause");
    browser.click("dialog button", "Pause group");
    browser.see("dialog button:disabled", "Cancel");
    // The key Escape.
    browser.write("dialog select", "\u{e00c}\u{e00c}");
    browser.see("dialog[open]", "Waiting for the broker");
    browser.script("window.release()");
    browser.see("main:not(:has(dialog)) .paused", "Paused");
}
