//! The live view of a topic.

use crate::dashboard::Scene;

fn values(scene: &Scene) -> Vec<String> {
    let script = "return [...document.querySelectorAll('.records button .value')].map((one) => one.textContent)";
    serde_json::from_value(scene.browser.script(script)).unwrap()
}

#[quorate_tests::test]
fn any_text_is_shown_in_the_order_of_time() {
    let Some(scene) = Scene::start("any_text_is_shown", "1") else {
        return;
    };
    let texts = [
        "a\u{2028}b",
        "<b>c</b>",
        "d\u{2029}",
        "data:e\n\nid:f",
        "g",
        "last",
    ];
    for (text, partition) in texts.iter().zip([2, 0, 1, 2, 1, 0]) {
        scene.must(&format!("pub pay {text} --partition {partition}"));
    }

    scene.go("#/topics/pay/live");
    scene.browser.see(".records:has(> :nth-child(7))", "last");
    assert!(
        values(&scene).iter().rev().eq(&texts),
        "{:?}",
        values(&scene)
    );
    assert_eq!(scene.browser.console_errors(), Vec::<String>::new());
}

#[quorate_tests::test]
fn each_gap_has_its_own_reason() {
    let Some(scene) = Scene::start("each_gap_has_its_own_reason", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.must("pub pay first --partition 0");
    scene.must("pub pay brief --partition 0 --count 3 --ttl 1ms");
    scene.must("pub pay second --partition 0");
    scene.go("#/topics/pay/live");
    browser.see(".skipped", "3 messages expired");

    browser.click(".tools button", "Pause");
    scene.must("pub pay deleted --partition 1 --count 2");
    scene.must("topic delete-records pay --partition 1 --before latest --yes");
    browser.click(".tools button", "Resume");
    browser.see(".skipped", "2 messages deleted");

    browser.click(".tools button", "Pause");
    scene.must("pub pay flood --count 20000");
    browser.click(".tools button", "Resume");
    browser.see(".skipped", "faster than this page can show them");
    scene.must("pub pay afterwards");
    browser.see(".records .value", "afterwards");
}

#[quorate_tests::test]
fn match_outlasts_other_messages_but_not_its_topic() {
    let Some(scene) = Scene::start("match_outlasts_other_messages", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.go("#/topics/pay/live");
    browser.see(".tools .state.up", "Live");
    browser.write(".find", "needle");
    scene.must("pub pay needle-1 --partition 0");
    scene.must("pub pay hay --count 1000 --partition 0");
    scene.must("pub pay needle-2 --partition 0");
    browser.see(".records .value", "needle-2");
    assert_eq!(values(&scene), ["needle-2", "needle-1"]);

    scene.must("topic delete pay --yes");
    scene.must("topic create pay");
    scene.must("pub pay needle-3");
    browser.see(".facts", "1 partition,");
    browser.see(".records .value", "needle-3");
    assert_eq!(values(&scene), ["needle-3"]);
}

#[quorate_tests::test]
fn slow_page_skips_to_the_end_of_a_burst() {
    let Some(scene) = Scene::start("slow_page_skips_to_the_end_of_a_burst", "1") else {
        return;
    };
    let browser = &scene.browser;
    scene.go("#/topics/pay/live");
    browser.see(".tools .state.up", "Live");

    browser.throttle(6);
    scene.must("pub pay burst --count 200000 --partition 0");
    scene.must("pub pay end --partition 0");
    browser.see(".records > :nth-child(2)", "end");
    browser.see(".health:not(.unknown)", "");
}
