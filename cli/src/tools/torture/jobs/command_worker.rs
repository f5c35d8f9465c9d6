//! A worker that is a program of the user. It prints a line when it starts or finishes a job.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::process::Stdio;

use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;

use crate::failure::Failure;
use crate::local::Layout;
use crate::tools::torture::http::gateways::Gateways;
use crate::tools::torture::jobs::group::WorkerGroup;
use crate::tools::torture::topic::FAULT_TIMEOUT;

/// The file beside the data that gets the program's standard error.
const LOG: &str = "worker.log";

#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum WorkerLine {
    Started { partition: u32, offset: u64 },
    Finished { partition: u32, offset: u64 },
}

pub(super) fn start(
    command: &[OsString],
    layout: &Layout,
    gateways: &Gateways,
    group: &WorkerGroup,
) -> Result<Child, Failure> {
    let [program, arguments @ ..] = command else {
        unreachable!("there is no such worker without a command");
    };
    let path = layout.root().join(LOG);
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .map_err(|error| Failure::file("write", &path, &error))?;

    let mut command = Command::new(program);
    // Such variables could name the credentials or the context of another cluster.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }

    let addresses = gateways.addresses.iter();
    let urls: Vec<_> = addresses
        .map(|address| format!("https://{address}"))
        .collect();
    command
        .args(arguments)
        .envs(layout.client_environment())
        .env("QUORATE_GATEWAY_URL", urls.join(","))
        .env("QUORATE_GATEWAY_TOKEN_FILE", layout.token_file())
        .env("TORTURE_TOPIC", &group.topic)
        .env("TORTURE_GROUP", &group.name)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| Failure::file("run", program.as_ref(), &error))
}

/// Records what the program prints. The end of its input tells it to stop.
pub(super) async fn work(
    mut process: Child,
    group: WorkerGroup,
    mut stop: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let Some(output) = process.stdout.take() else {
        unreachable!("the output of the worker is a pipe");
    };
    let mut reading = std::pin::pin!(read(output, &group));
    tokio::select! {
        read = &mut reading => {
            read?;
            return Err(failed("exited before it was stopped"));
        }
        _ = stop.wait_for(|stop| *stop) => {}
    }

    drop(process.stdin.take());
    let ending = async { (reading.await, process.wait().await) };
    let ended = tokio::time::timeout(FAULT_TIMEOUT, ending).await;
    let (read, status) = ended.map_err(|_| failed("did not exit at the end of its input"))?;
    read?;

    match status.map_err(|error| Failure::system("cannot wait for the worker", &error))? {
        status if status.success() => Ok(()),
        status => Err(failed(&format!("ended with {status}"))),
    }
}

async fn read(output: ChildStdout, group: &WorkerGroup) -> Result<(), Failure> {
    let unreadable = |error| Failure::system("cannot read the output of the worker", &error);
    let mut lines = BufReader::new(output).lines();
    while let Some(line) = lines.next_line().await.map_err(unreadable)? {
        match serde_json::from_str(&line) {
            Ok(WorkerLine::Started { partition, offset }) => {
                group.start(0, (partition, offset));
            }
            Ok(WorkerLine::Finished { partition, offset }) => {
                let mut runs = group.runs();
                let run = runs.iter_mut().rfind(|run| run.job == (partition, offset));
                let not_started = || failed(&format!("printed `{line}` without a start"));
                run.ok_or_else(not_started)?.finished = true;
            }
            Err(error) => return Err(failed(&format!("printed `{line:.200}`: {error}"))),
        }
    }
    Ok(())
}

fn failed(what: &str) -> Failure {
    Failure::local(format!("the worker {what}")).with_help(format!("{LOG} has its standard error"))
}
