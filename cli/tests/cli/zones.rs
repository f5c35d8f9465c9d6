//! Zones in `dev`, `cluster status`, `cluster move` and `cluster drain`.

use quorate_tests::eventually_blocking;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::process::{Home, JsonProcess};

/// One field of each broker.
fn of_brokers(object: &Value, field: &str) -> Value {
    let brokers = object["brokers"].as_array().unwrap().iter();
    brokers.map(|broker| broker[field].clone()).collect()
}

#[quorate_tests::test]
fn commands_show_and_respect_the_zones() {
    let home = Home::new();
    let dev = [
        "dev",
        "--base-port",
        "0",
        "--json",
        "--nodes",
        "4",
        "--zones",
        "2",
    ];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let zones = json!(["a", "b", "a", "b"]);
    assert_eq!(of_brokers(&dev.event("ready"), "zone"), zones);
    let run = |line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(run("topic create pair --partitions 1 --replicas 2").code, 0);

    let status = run("cluster status --json").objects().remove(0);
    assert_eq!(of_brokers(&status, "zone"), zones);
    assert_eq!(status["survives_zone_loss"], false);
    assert_eq!(status["zones"][1]["brokers"], json!([2, 4]));
    let text = run("cluster status").stdout;
    assert!(
        text.contains("ZONE") && text.contains("zone a has a majority of 1 partition"),
        "{text}"
    );
    assert!(text.contains("and of the metadata"), "{text}");

    let refused = run("cluster move pair 0 1,3").stderr;
    assert!(
        refused.contains("in zone a") && refused.contains("--force"),
        "{refused}"
    );
    home.json(&[
        "cluster",
        "move",
        "pair",
        "0",
        "1,3",
        "--force",
        "--dry-run",
    ]);

    let drained = home.json(&["cluster", "drain", "--zone", "a"]);
    assert!(
        drained["detail"]
            .as_str()
            .unwrap()
            .contains("broker-1, broker-3"),
        "{drained}"
    );
    assert_keeps_an_only_replica(&home);
    let undrained = home.json(&["cluster", "undrain", "--zone", "b"]);
    assert_eq!(undrained["changed"], false);
    assert!(
        run("cluster drain --zone c")
            .stderr
            .contains("the zones a, b")
    );
    assert!(
        run("sub pair --set client.zone=a,b")
            .stderr
            .contains("1 to 63")
    );
    run("pub pair hello");
    let misspelt = run("sub pair -v --from earliest --count 1 --set client.zone=A");
    assert_eq!(misspelt.stdout, "hello\n");
    assert!(misspelt.stderr.contains("client.zone is A"), "{misspelt:?}");
    assert_shows_the_changes_of_operators(&home);
    assert_eq!(dev.end(Signal::INT), Some(0));
}

/// A drain does not report success while a leader remains. Zone `a` is drained before and
/// afterwards.
fn assert_keeps_an_only_replica(home: &Home) {
    let run = |line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    // The drain has waited for the transfers. The broker that answers here may need a moment to
    // hear of them.
    let leads_nothing = |status: &Value| {
        let leads = of_brokers(status, "leaders");
        leads[0] == 0 && leads[2] == 0
    };
    eventually_blocking("a zone without leaders", || {
        leads_nothing(&run("cluster status --json").objects()[0]).then_some(())
    });
    assert_eq!(run("cluster undrain --zone a").code, 0);
    // Two of them are in each zone.
    assert_eq!(
        run("topic create single --partitions 4 --replicas 1").code,
        0
    );
    for partition in 0..4 {
        assert_eq!(
            run(&format!("pub single hello --partition {partition}")).code,
            0
        );
    }
    let is_led = |status: &Value| status["partitions"]["leaderless"] == 0;
    eventually_blocking("a leader for each partition", || {
        is_led(&run("cluster status --json").objects()[0]).then_some(())
    });
    for (line, subject) in [
        ("cluster drain --zone a", "zone a"),
        ("cluster drain 1", "broker 1"),
    ] {
        let kept = run(line);
        assert_eq!((kept.code, kept.stdout.as_str()), (3, ""), "{kept:?}");
        let message = format!("{subject} is drained, but still leads");
        assert!(
            kept.stderr.contains(&message) && kept.stderr.contains("(single/"),
            "{kept:?}"
        );
    }
}

fn assert_shows_the_changes_of_operators(home: &Home) {
    let run = |line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    assert!(run("cluster history broker/2").stdout.contains("zone b"));
    assert_eq!(run("cluster cordon 2").code, 0);
    assert_eq!(run("cluster balance pause").code, 0);
    let is_shown =
        |text: String| text.contains("up, cordoned") && text.contains("the balancer is paused");
    eventually_blocking("both changes in the status", || {
        is_shown(run("cluster status").stdout).then_some(())
    });
    eventually_blocking("a paused balancer", || {
        (run("cluster status --json").objects()[0]["balancer_paused"] == true).then_some(())
    });
    let status = run("cluster status --json").objects().remove(0);
    assert_eq!(
        of_brokers(&status, "cordoned"),
        json!([false, true, false, false])
    );
}

#[quorate_tests::test]
fn dev_refuses_zones_together_with_one_zone_for_all() {
    let line = "dev --base-port 0 --zones 3 --set node.zone=x -- true";
    let ran = Home::new().run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, 2, "{}", ran.stderr);
    assert!(ran.stderr.contains("either --zones or"), "{}", ran.stderr);
}
