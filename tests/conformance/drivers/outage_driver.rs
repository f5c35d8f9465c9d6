//! One object of each kind that has a background task, controlled through standard input;
//! ../README.md has the commands.

use std::io;
use std::io::Write;
use std::time::Duration;

use quorate::{Client, Group, Message, Producer, Record, Requester, Spool, Subscription, Table};
use tokio::runtime::Handle;

const WAIT: Duration = Duration::from_secs(30);

struct OpenObjects {
    client: Client,
    replies: String,
    table: Table,
    requester: Requester,
    subscription: Subscription,
    group: Group,
    producer: Producer,
    spool: Spool,
}

pub(crate) fn run(runtime: &Handle) -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<_> = std::env::args().skip(2).collect();
    let [directory, prefix] = arguments.as_slice() else {
        return Err("usage: driver --outage DIR PREFIX".into());
    };
    let mut objects = runtime.block_on(OpenObjects::open(directory, prefix))?;
    writeln!(io::stdout(), "ok")?;
    for line in io::stdin().lines() {
        let line = line?;
        let (object, value) = line.split_once('\t').ok_or("a field is missing")?;
        let result = runtime.block_on(objects.call(object, value));
        let answer = result.unwrap_or_else(|error| error.code().to_string());
        writeln!(io::stdout(), "{answer}")?;
    }
    Ok(())
}

fn text(record: Option<&Record>) -> String {
    let value = record.and_then(|record| record.value.as_deref());
    String::from_utf8_lossy(value.unwrap_or(b"none")).into_owned()
}

impl OpenObjects {
    async fn open(directory: &str, prefix: &str) -> quorate::Result<Self> {
        let topic = |object: &str| format!("{prefix}{object}");
        let client = Client::from_env().await?;
        Ok(Self {
            replies: topic("requester"),
            table: client.table(&topic("table")).await?,
            requester: client.requester(&topic("requester")).await?,
            subscription: client.subscribe(&topic("subscription")).await?,
            group: client.group(prefix).topics([topic("group")]).await?,
            producer: client.producer(&topic("producer")).await?,
            spool: client.spool(directory, &topic("spool")).await?,
            client,
        })
    }

    async fn call(&mut self, object: &str, value: &str) -> quorate::Result<String> {
        let message = Message::new(value.to_owned());
        match object {
            "client" => self.client.ping().await?,
            "table" => {
                self.table.check()?;
                return Ok(text(self.table.get("key").as_ref()));
            }
            "requester" => {
                let asking = self.requester.request(&self.replies, message);
                return Ok(text(Some(&asking.timeout(WAIT).await?)));
            }
            "subscription" => {
                return Ok(text(self.subscription.next().await.transpose()?.as_ref()));
            }
            "group" => {
                let record = self.group.next().await.transpose()?;
                let value = text(record.as_deref());
                if let Some(record) = record {
                    record.ack();
                }
                return Ok(value);
            }
            "producer" => drop(self.producer.send(message).await?.await?),
            _ => {
                self.spool.send(message).await?;
                self.spool.drain(WAIT).await?;
            }
        }
        Ok(value.to_owned())
    }
}
