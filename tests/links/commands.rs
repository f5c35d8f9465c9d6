//! The workloads that are commands. One call must move the whole backlog.

use std::fs;
use std::fs::File;
use std::path::Path;

use quorate::Client;
use quorate_broker::clock::{Clock, SystemClock};
use quorate_tests::links::{Cell, CellResult, RECORD_BYTES, Workload, value};
use quorate_tests::{ClusterPlan, long_timeout_variables, now, with_long_timeouts};

use crate::audit::check_connections;
use crate::site::Site;

/// Parts of the lines in which a command reports trouble.
const COMPLAINTS: [&str; 3] = ["error[", "warning:", " is missing:"];
/// `backup restore --as` prints this on any link.
const RENAME_WARNING: &str = "warning: result ids include the topic's name";

/// Writes the context and the input of a command.
pub(crate) async fn prepare(site: &Site) {
    site.add_context("far", &site.options).await;
    match site.cell.workload {
        Workload::PubSpool => {
            let lines: Vec<_> = (0..site.cell.rate.records()).map(value).collect();
            fs::write(site.dir.join("lines"), lines.join(&b'\n')).unwrap();
        }
        Workload::Restore => {
            let mut backup = site.command(&backup_line(&site.cell));
            let output = backup
                .envs(long_timeout_variables())
                .output()
                .await
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        _ => {}
    }
}

fn backup_line(cell: &Cell) -> String {
    format!(
        "backup create backup --context far --topics {}",
        cell.backlog()
    )
}

pub(crate) async fn measure(site: &Site) -> CellResult {
    let name = &site.cell.name;
    let backlog = site.cell.backlog();
    match site.cell.workload {
        Workload::PubSpool => {
            let line = format!("pub {name} --context far --file lines --spool spool");
            upload(site, &line).await
        }
        Workload::Restore => {
            let line =
                format!("backup restore backup --context far --topics {backlog} --as {name}");
            upload(site, &line).await
        }
        Workload::Backup => {
            let mut result = call(site, &backup_line(&site.cell)).await;
            // The exit status says whether the backup is complete, and its size how far it came.
            let records = bytes_in(&site.dir.join("backup")) / u64::from(RECORD_BYTES);
            result.records = records.min(site.cell.rate.records().into());
            result
        }
        Workload::Mirror => {
            let standby = ClusterPlan::single().start().await;
            site.add_context("near", &standby.options()).await;
            let line =
                format!("mirror --from far --to near --once --replicas 1 --topics {backlog}");
            let mut result = call(site, &line).await;
            count_stored(&standby.client().await, &backlog, &mut result).await;
            result
        }
        other => unreachable!("{other:?} is no command"),
    }
}

/// Runs a command that writes the cell's topic.
async fn upload(site: &Site, line: &str) -> CellResult {
    let mut result = call(site, line).await;
    let client = with_long_timeouts(site.client())
        .connect_lazily()
        .await
        .unwrap();
    count_stored(&client, &site.cell.name, &mut result).await;
    result
}

/// Runs a command. The caller counts the records.
async fn call(site: &Site, line: &str) -> CellResult {
    let log = site.dir.join("log");
    let file = File::create(&log).unwrap();
    let mut command = site.command(line);
    command.stdout(file.try_clone().unwrap()).stderr(file);
    let began = now();
    let clock = SystemClock::new();
    let ended = tokio::time::timeout(site.cell.rate.time_limit(), command.status()).await;
    let took = clock.monotonic();
    let mut problems = match ended.map(Result::unwrap) {
        Ok(status) if status.success() => Vec::new(),
        Ok(status) => vec![status.to_string()],
        Err(_) => vec!["out of time".to_owned()],
    };
    let log = fs::read_to_string(log).unwrap();
    let is_complaint = |line: &&str| COMPLAINTS.iter().any(|words| line.contains(words));
    problems.extend(
        log.lines()
            .map(str::trim)
            .filter(|line| !line.starts_with(RENAME_WARNING))
            .find(is_complaint)
            .map(str::to_owned),
    );
    let cluster_dir = site.dir.parent().unwrap();
    problems.extend(check_connections(cluster_dir, &site.cell.name, began));
    CellResult {
        cell: site.cell.clone(),
        records: 0,
        took,
        problems,
    }
}

async fn count_stored(client: &Client, topic: &str, result: &mut CellResult) {
    match client.admin().topic(topic).await {
        Ok(topic) => {
            let partitions = topic.partitions.iter();
            result.records = partitions.map(|one| one.high_watermark.get()).sum();
        }
        Err(error) => result.problems.push(error.to_string()),
    }
}

/// The size of a file, or of all files below a directory; 0 if there is neither.
fn bytes_in(path: &Path) -> u64 {
    if !path.is_dir() {
        return path.metadata().map_or(0, |file| file.len());
    }
    let entries = fs::read_dir(path).unwrap();
    entries.map(|entry| bytes_in(&entry.unwrap().path())).sum()
}
