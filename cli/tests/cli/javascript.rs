//! Runs the example of docs/clients/node.md with Node against a real gateway.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use quorate_tests::could_not_run;

use crate::process::{Home, JsonProcess};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../gateway/examples/jobs.mjs");
/// Ends the example, which runs for ever, if it prints fewer lines than the test waits for.
const TIME_LIMIT: &str = "data:text/javascript,setTimeout(()=>process.exit(1),60000)";

fn has_node(home: &Home) -> bool {
    let ran = home.program("node").args(["-e", "WebSocket"]).output();
    ran.is_ok_and(|ran| ran.status.success())
}

#[quorate_tests::test]
fn example_publishes_follows_and_handles_its_jobs() {
    let home = Home::new();
    if !has_node(&home) {
        return could_not_run(
            "the example in JavaScript",
            "there is no node with WebSockets",
        );
    }
    let dev = ["dev", "--nodes", "1", "--base-port", "0", "--json"];
    let mut dev = JsonProcess::start(&mut home.command(&dev));
    let ready = dev.event("ready");
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    std::fs::write(home.path("token"), text(&ready["gateway_token"])).unwrap();
    let url = format!("https://{}", text(&ready["brokers"][0]["gateway"]));
    let mut node = home.program("node");
    node.args(["--import", TIME_LIMIT, EXAMPLE])
        .env("QUORATE_GATEWAY_URL", url)
        .env("QUORATE_GATEWAY_TOKEN_FILE", home.path("token"))
        .env("NODE_EXTRA_CA_CERTS", text(&ready["ca_file"]));
    let mut node = node.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(node.stdout.take().unwrap());
    let lines: Vec<_> = (&mut output).lines().take(9).map(Result::unwrap).collect();
    node.kill().unwrap();
    node.wait().unwrap();
    for image in ["cat.png", "dog.png", "owl.png"] {
        let stored = format!("{image} is stored: quorum");
        let resized = format!("resized {image}, attempt 1");
        assert!(
            lines.contains(&stored) && lines.contains(&resized),
            "{lines:?}"
        );
    }
    let followed = lines.iter().filter(|line| line.ends_with("was published"));
    assert_eq!(followed.count(), 3, "{lines:?}");
}
