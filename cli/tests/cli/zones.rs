//! Zones in `dev`, `cluster status`, `cluster move` and `cluster drain`.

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
    assert_eq!(dev.end(Signal::INT), Some(0));
}

#[quorate_tests::test]
fn dev_refuses_zones_together_with_one_zone_for_all() {
    let line = "dev --base-port 0 --zones 3 --set node.zone=x -- true";
    let ran = Home::new().run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, 2, "{}", ran.stderr);
    assert!(ran.stderr.contains("either --zones or"), "{}", ran.stderr);
}
