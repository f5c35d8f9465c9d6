//! One spool, controlled through standard input; ../README.md has the commands.

use std::io;
use std::io::Write;
use std::time::Duration;

use quorate::{Client, Message, Spool};
use tokio::runtime::Handle;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

pub(crate) fn run(runtime: &Handle) -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(2).collect();
    let [directory, topic] = arguments.as_slice() else {
        return Err("usage: driver --spool DIR TOPIC".into());
    };
    let mut client = Client::builder();
    client.load(None)?;
    let opening = client.spool(directory, topic).full_timeout(Duration::ZERO);
    let opened = runtime.block_on(opening.into_future());
    answer(opened.as_ref().map(drop).map_err(Clone::clone))?;
    let spool = opened?;
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<_> = line.split('\t').collect();
        let done = match words.as_slice() {
            ["send", end, group, keys] => {
                runtime.block_on(send(&spool, end.parse()?, group.parse()?, keys.parse()?))
            }
            ["drain", ms] => runtime.block_on(spool.drain(Duration::from_millis(ms.parse()?))),
            ["status"] => {
                let status = runtime.block_on(spool.status())?;
                let counts = serde_json::json!({
                    "accepted": status.accepted, "waiting": status.waiting, "blocked": status.blocked, "dropped": status.dropped,
                    "rejected": status.rejected, "damaged": status.damaged, "maybe_repeated": status.maybe_repeated,
                    "lost_by_cluster": status.lost_by_cluster,
                });
                writeln!(io::stdout(), "{counts}")?;
                continue;
            }
            _ => break,
        };
        answer(done)?;
    }
    Ok(runtime.block_on(spool.close())?)
}

fn answer(done: quorate::Result<()>) -> io::Result<()> {
    match done {
        Ok(()) => writeln!(io::stdout(), "ok"),
        Err(error) => writeln!(io::stdout(), "{}", error.code()),
    }
}

async fn send(spool: &Spool, end: u64, group: u64, keys: u64) -> quorate::Result<()> {
    let message = |number: u64| match number.checked_rem(keys) {
        Some(key) => Message::new(number.to_string()).key(key.to_string()),
        None => Message::new(number.to_string()),
    };
    let mut next = spool.status().await?.accepted;
    while next < end {
        next = spool
            .send_all((next..end.min(next + group)).map(message))
            .await?
            .end;
    }
    Ok(())
}
