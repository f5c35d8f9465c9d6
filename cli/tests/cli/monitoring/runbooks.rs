//! Follows the link of an alert, and types the commands that it leads to.

use std::path::Path;

use quorate_tests::long_timeout_variables;

use crate::monitoring::prometheus::rules;
use crate::process::{CommandOutput, Home, binary, read};

const LINK: &str = "runbook_url: file:///usr/share/doc/quorate/manual/";

/// The section of the manual that an alert links.
fn section(alert: &str) -> String {
    let rules = read(&rules());
    let mut all = rules.split("- alert: ");
    let rule = all
        .find(|rule| rule.lines().next() == Some(alert))
        .expect(alert);
    let link = rule.lines().find_map(|line| line.trim().strip_prefix(LINK));
    let (page, anchor) = link.and_then(|link| link.split_once('#')).expect(alert);
    let page = read(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../docs")
            .join(page),
    );
    let is_linked = |section: &&str| {
        let heading = section.lines().next().unwrap();
        heading.to_lowercase().replace(' ', "-") == anchor
    };
    page.split("\n## ")
        .find(is_linked)
        .expect(anchor)
        .to_owned()
}

/// Types the first block of an alert's runbook, with `name` as the alert's group and topic.
/// Asserts that the output contains each part of the cause.
pub(super) fn assert_leads_to(home: &Home, alert: &str, name: &str, cause: &[&str]) {
    let section = section(alert);
    let commands = section.split("```\n").nth(1).expect(alert);
    let commands = commands.replace("GROUP", name).replace("TOPIC", name);
    let script = format!("quorate() {{ \"$0\" \"$@\"; }}\n{commands}");
    let mut shell = home.program("sh");
    if alert == "QuorateClusterDown" {
        // No broker answers, so the commands wait for their timeouts.
        shell.envs(long_timeout_variables().map(|(name, _)| (name, "1000")));
    }
    let ran = CommandOutput::of(shell.args(["-c", &script, binary()]));
    assert!(!ran.stderr.contains("error"), "{commands}{}", ran.stderr);
    for part in cause {
        assert!(
            ran.stdout.contains(part),
            "{alert}: no `{part}` in\n{}",
            ran.stdout
        );
    }
}

#[quorate_tests::test]
fn every_alert_links_a_runbook_that_names_it() {
    let rules = read(&rules());
    let alerts = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let alerts: Vec<_> = alerts.collect();
    assert!(alerts.len() > 30);
    for alert in alerts {
        assert!(section(alert).contains(&format!("`{alert}`")), "{alert}");
    }
}
