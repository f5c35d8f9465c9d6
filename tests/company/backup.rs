//! A backup that follows the cluster all day.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use quorate_tests::{client_options, client_variables, eventually, program};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::site::Site;

const POINTS: &str = "backup.json";
const LOG: &str = "backup.log";

pub(crate) struct Backup(Child);

impl Backup {
    pub(crate) fn start(site: &Site) -> Self {
        let every = format!("{}s", site.size.seconds(10, 2).as_secs());
        let child = command(site, "create")
            .args(["--follow", "--every", &every])
            .stdout(File::create(site.dir.join(POINTS)).unwrap())
            .stderr(File::create(site.dir.join(LOG)).unwrap())
            .spawn();
        Self(child.unwrap())
    }

    /// Waits for one more complete point, which needs new records. Then stops and verifies.
    pub(crate) async fn finish(mut self, site: &Site) {
        let before = complete_points(&site.dir);
        eventually("a complete point of the backup", async || {
            let ended = self.0.try_wait().unwrap().is_some();
            (ended || complete_points(&site.dir) > before).then_some(())
        })
        .await;
        let running = self
            .0
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().unwrap()));
        if let Some(pid) = running {
            kill_process(pid, Signal::TERM).unwrap();
        }
        let status = self.0.wait().await.unwrap();
        if running.is_none() || !status.success() {
            site.tally.fail(format!("the backup ended with {status}"));
        }
        for line in fs::read_to_string(site.dir.join(LOG)).unwrap().lines() {
            site.tally.error("backup", line);
        }
        let verified = command(site, "verify").output().await.unwrap();
        if !verified.status.success() {
            site.tally.fail(format!("backup verify: {verified:?}"));
        }
        let points = complete_points(&site.dir);
        site.tally.note(format!("backup: {points} complete points"));
    }
}

fn command(site: &Site, verb: &str) -> Command {
    let options = client_options(&site.admin.identity, &site.admin.servers);
    let mut command = Command::new(program());
    command
        .args(["backup", verb, "--json"])
        .arg(site.dir.join("backup"))
        .env_clear()
        .env("HOME", &site.dir)
        .envs(client_variables(options))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

fn complete_points(dir: &Path) -> usize {
    let text = fs::read_to_string(dir.join(POINTS)).unwrap();
    let lines = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    let points = lines.map(|line| line.parse::<Value>().unwrap());
    points
        .filter(|point| point["incomplete"] == json!([]) && point["missed"] == json!([]))
        .count()
}
