//! `--stage`: a simulated cluster that obeys lines on its standard input, for the search of the
//! conformance suite. Time stands while it waits for a line, and the same input gives the same
//! output.
//!
//! Tabs separate the fields. Each command gives one line: `ok NOW RESULT...`, or
//! `error NOW CODE TEXT`, whose code is `-` unless a call of the client has failed. NOW is the
//! simulated time since the start in milliseconds, without the jumps of wall clocks. A panic of a
//! broker or a client ends the process with status 101. `--aloud` logs to standard error.
//!
//! # The cluster
//!
//! | command | what it does |
//! |---|---|
//! | `cluster SEED BROKERS ACCESS CLOCK_S` | The first line. Starts 1 or 3 brokers with default settings, and returns when they serve. ACCESS is `open` or `closed`. The wall clock of the last broker is CLOCK_S seconds ahead |
//! | `now`, `sleep MS` | lets no time pass, or this time |
//! | `kill_broker INDEX` | kills a broker or cuts its power, as the seed chooses. It stays down. The first has the index 0 |
//! | `start_broker INDEX` | starts it, and waits up to 30 s until it serves |
//! | `freeze MS` | all running brokers stand for this time; returns at once |
//! | `hibernate SECONDS` | all clients stand, all brokers are killed, and every wall clock jumps ahead. The clients continue when all brokers serve again. Certificates last a year |
//! | `finish` | The last line. Kills the applications, starts all brokers, and checks the [bystander](bystander) and the logs of all replicas. Gives `ok NOW`, or `broken NOW TEXT` and status 1 |
//!
//! # Applications
//!
//! `tests/conformance/applications.md` has their commands and lines. Only `end close` ends one.
//!
//! | command | what it does |
//! |---|---|
//! | `start NAME PRINCIPAL CLOCK_S` | starts a process on the machine NAME, one of at most 12, which keeps its spools. PRINCIPAL is a name such as `client/shop/a` |
//! | `write NAME FIELD...` | gives it a command; no time passes |
//! | `read NAME MS` | lets at most this time pass. Gives `line NOW FIELD...`, `none NOW`, or `ended NOW STATUS`; after `kill`, the status is 137 |
//! | `kill NAME` | kills the process |
//! | `jump NAME SECONDS` | moves the machine's wall clock ahead, or back |
//!
//! # The administrator
//!
//! Each command connects a new client, as the command `quorate` does, and waits up to 30 s.
//!
//! | command | result |
//! |---|---|
//! | `create_topic TOPIC SETTING=VALUE...`, `grow TOPIC PARTITIONS` | |
//! | `create_group GROUP TOPIC SETTING=VALUE...` | |
//! | `allow PRINCIPAL ACTION[,ACTION] TOPIC`, `share PRINCIPAL GROUP` | |
//! | `pause GROUP`, `resume GROUP`, `reset GROUP earliest`, `reset GROUP latest` | |
//! | `redrive GROUP`, `redrive_dead_letters GROUP` | the number of records |
//! | `retry GROUP TOPIC PARTITION OFFSET`, and the same with `done` | the earlier state of the job |
//! | `lag GROUP` | the sum over its partitions |
//! | `parked GROUP` | `PARTITION,OFFSET` for each record |
//! | `log TOPIC` | each stored record, as in `quorate read --json` |

mod administrator;
#[path = "../../conformance/drivers/application.rs"]
mod application;
mod bystander;
mod cluster;
mod machine;
mod reply;

use std::path::Path;
use std::time::Duration;
use std::{fs, io, panic, process, thread};

use crate::batch::{STACK_BYTES, log_into_trace};
use crate::stage::cluster::{Cluster, ClusterOptions};
use crate::stage::machine::{Machine, Output};
use crate::stage::reply::{Refusal, Reply, parsed};
use crate::{interpose, trace};

/// As that of any Rust program.
const PANIC_STATUS: i32 = 101;

/// Returns false if the cluster has not started, or a check has failed.
pub(crate) fn run(aloud: bool) -> bool {
    let first = io::stdin().lines().next().and_then(Result::ok);
    let options = match ClusterOptions::parse(&first.unwrap_or_default()) {
        Ok(options) => options,
        Err(refusal) => {
            println!("{}", Reply::from(refusal));
            return false;
        }
    };

    interpose::enable(options.seed);
    let thread = thread::Builder::new().stack_size(STACK_BYTES);
    let simulation = thread.spawn(move || {
        let dir = std::env::temp_dir().join(format!("quorate-stage-{:010}", process::id()));
        // Also without `--aloud`, so that the option does not change the history.
        log_into_trace();
        trace::begin(None, aloud);
        exit_at_panic(&dir);
        obey(Cluster::new(&options, &dir))
    });
    simulation.unwrap().join().unwrap_or(false)
}

/// A runtime would catch the panic of a task, and go on.
fn exit_at_panic(dir: &Path) {
    let dir = dir.to_owned();
    panic::set_hook(Box::new(move |panicked| {
        eprintln!("{panicked}");
        drop(fs::remove_dir_all(&dir));
        process::exit(PANIC_STATUS);
    }));
}

fn obey(mut cluster: Cluster) -> bool {
    if let Err(refusal) = cluster.start() {
        println!("{}", Reply::from(refusal));
        return false;
    }
    println!("{}", Reply::ok(Vec::new()));

    for line in io::stdin().lines().map_while(Result::ok) {
        if line == "finish" {
            let checked = cluster.finish();
            match &checked {
                Ok(()) => println!("{}", Reply::ok(Vec::new())),
                Err(what) => println!("{}", Reply::broken(what)),
            }
            return checked.is_ok();
        }

        let words: Vec<_> = line.split('\t').collect();
        let reply = execute(&mut cluster, &words);
        println!("{}", reply.unwrap_or_else(Reply::from));
    }
    true
}

fn execute(cluster: &mut Cluster, words: &[&str]) -> Result<Reply, Refusal> {
    let milliseconds = |text| parsed(text).map(Duration::from_millis);
    if !matches!(words, ["read", ..]) {
        trace::log("stage", &words.join(" "));
    }

    match *words {
        ["now"] => {}
        ["sleep", time] => _ = cluster.run_until(milliseconds(time)?, |_| false),
        ["kill_broker", index] => cluster.kill_broker(parsed(index)?)?,
        ["start_broker", index] => cluster.start_broker(parsed(index)?)?,
        ["freeze", time] => cluster.freeze(milliseconds(time)?),
        ["hibernate", seconds] => cluster.hibernate(Duration::from_secs(parsed(seconds)?))?,
        ["start", name, principal, ahead] => {
            cluster.start_application(name, principal, parsed(ahead)?)?;
        }
        ["write", name, ref fields @ ..] => cluster.write(name, fields)?,
        ["read", name, time] => return read(cluster, name, milliseconds(time)?),
        ["kill", name] => cluster.kill_application(name)?,
        ["jump", name, seconds] => cluster.machine(name)?.jump(parsed(seconds)?),
        _ => {
            let words = words.iter().copied().map(str::to_owned).collect();
            let results = cluster.administer(|client| administrator::execute(client, words));
            return results.map(Reply::ok);
        }
    }
    Ok(Reply::ok(Vec::new()))
}

fn read(cluster: &mut Cluster, name: &str, limit: Duration) -> Result<Reply, Refusal> {
    cluster.machine(name)?;
    cluster.run_until(limit, |cluster| {
        cluster.machine(name).is_ok_and(Machine::has_output)
    });

    let reply = match cluster.machine(name)?.read() {
        Some(Output::Line(line)) => Reply::new("line", vec![line]),
        Some(Output::Ended(status)) => Reply::new("ended", vec![status.to_string()]),
        None => return Ok(Reply::new("none", Vec::new())),
    };
    trace::log(name, &reply.to_string());
    Ok(reply)
}
