//! Small programs as users write them; ../programs.md says what each one does.

use std::error::Error;
use std::io;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, Message, MessageId, Record};
use tokio_util::sync::CancellationToken;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The runtime has one thread, so a program that blocks stops all its tasks.
pub(crate) fn run() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(2).collect();
    let [program, name] = arguments.as_slice() else {
        return Err("usage: driver --program PROGRAM NAME".into());
    };

    // What an exit loses must be visible without a subscriber.
    if program != "exit" {
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_writer(io::stderr)
            .init();
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(Box::pin(play(program, name)))
}

/// Blocks the thread until the runner lets it continue.
fn block() -> io::Result<()> {
    writeln!(io::stdout(), "waiting")?;
    io::stdin().read_line(&mut String::new()).map(drop)
}

async fn next(group: &mut Group) -> Result<GroupRecord> {
    Ok(group.next().await.ok_or("the group has ended")??)
}

async fn play(program: &str, name: &str) -> Result<()> {
    let client = Client::from_env().await?;
    let producer = Arc::new(client.producer(&format!("{name}-results")).await?);
    let joining = client.group(name).topics([name]);

    match program {
        "source" => {
            producer.send("result").await?.detach();
            block()?;
        }
        "exit" => {
            block()?;
            producer.send("result").await?.detach();
            return Ok(());
        }
        "atomic" => {
            let messages = ["a", "b"].map(|value| Message::new(value).id(MessageId::hash(value)));
            producer.publish_atomic(Vec::from(messages)).await?;
        }
        "late" => {
            let mut group = joining.handle_timeout(Duration::from_millis(500)).await?;
            let record = next(&mut group).await?;
            block()?;
            record.ack();
            block()?;
        }
        "unanswered" => {
            let mut group = joining.await?;
            drop(next(&mut group).await?);
            block()?;
        }
        "worker" | "future" => {
            let stop = CancellationToken::new();
            let fails = program == "future";
            let handler = |record: Record| {
                let producer = Arc::clone(&producer);
                let stop = stop.clone();
                async move {
                    if fails {
                        tokio::task::spawn_blocking(block).await??;
                        return Err(io::Error::other("the work has failed"));
                    }

                    producer
                        .send("result")
                        .await
                        .map_err(io::Error::other)?
                        .detach();
                    if record.text() != Some("quick") {
                        block()?;
                    }
                    if record.text() == Some("last") {
                        stop.cancel();
                    }
                    Ok(())
                }
            };
            joining.await?.run(1, stop.cancelled(), handler).await?;
        }
        _ => return Err(format!("unknown program {program}").into()),
    }

    client.close(Duration::from_secs(20)).await?;
    Ok(())
}
