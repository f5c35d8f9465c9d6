//! One member of a consumer group, controlled through standard input; ../README.md has the
//! commands.
//!
//! The runtime has a thread of its own, so every answer is given from a thread outside of it.

mod application;
mod application_driver;
mod outage_driver;
mod program_driver;
mod spool_driver;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, Message, MessageId, PartitionNotices, Record};
use tokio::runtime::Handle;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Driver {
    runtime: Handle,
    /// Dropped before the group, as the variable of a program's loop is.
    records: BTreeMap<String, GroupRecord>,
    group: Group,
    client: Client,
    notices: Option<PartitionNotices>,
    taken: u64,
}

fn main() -> Result<()> {
    if std::env::args().nth(1).as_deref() == Some("--program") {
        return program_driver::run();
    }
    if std::env::args().nth(1).as_deref() == Some("--application") {
        return application_driver::run();
    }

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));

    if std::env::args().nth(1).as_deref() == Some("--spool") {
        return spool_driver::run(&handle);
    }
    if std::env::args().nth(1).as_deref() == Some("--outage") {
        return outage_driver::run(&handle);
    }
    let client = handle.block_on(Client::from_env())?;
    let group = handle.block_on(join(&client))?;
    let mut driver = Driver {
        runtime: handle.clone(),
        records: BTreeMap::new(),
        notices: std::env::var_os("CONFORMANCE_NOTICES").map(|_| group.notices()),
        group,
        client,
        taken: 0,
    };
    writeln!(io::stdout(), "ok")?;
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<_> = line.split('\t').collect();
        match words.as_slice() {
            ["raise"] => return Err("the handler has failed".into()),
            ["close"] => break,
            ["close_client"] => {
                handle.block_on(driver.client.close(Duration::from_secs(20)))?;
                return Ok(());
            }
            ["leave"] => {
                handle.block_on(driver.group.leave());
                return Ok(());
            }
            words => writeln!(io::stdout(), "{}", driver.execute(words)?)?,
        }
    }
    handle.block_on(driver.group.close());
    Ok(())
}

async fn join(client: &Client) -> Result<Group> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().ok_or("the group is missing")?;
    let topics = arguments.next().ok_or("the topics are missing")?;
    let mut joining = client.group(&name).topics(topics.split(','));
    for setting in arguments {
        let (name, value) = setting.split_once('=').ok_or("a setting has no value")?;
        joining = joining.set(&format!("group.{name}"), value);
    }
    Ok(joining.await?)
}

async fn publish_atomic(
    client: &Client,
    topic: &str,
    letters: &str,
    end: &str,
    has_ids: bool,
) -> Result<String> {
    let mut messages = Vec::new();
    for letter in letters.bytes() {
        let mut message = Message::new(vec![letter]);
        if has_ids {
            message = message.id(MessageId::new(u128::from_be_bytes([letter; 16])));
        }
        if messages.is_empty() && !end.is_empty() {
            message = message.expect_end(end.parse()?);
        }
        messages.push(message);
    }
    let result = client.producer(topic).await?.publish_atomic(messages).await;
    Ok(result.map_or_else(|error| error.code().to_string(), |_| "ok".to_owned()))
}

async fn flush(client: &Client, topic: &str) -> Result<String> {
    let producer = client.producer(topic).linger(Duration::from_secs(3_600));
    let producer = producer.delivery_timeout(Duration::from_millis(50)).await?;
    let producer = Arc::new(producer);
    let mut tasks = Vec::new();
    let expired = Arc::new(tokio::sync::Barrier::new(4));
    for _ in 0..4 {
        let (shared, expired) = (Arc::clone(&producer), Arc::clone(&expired));
        tasks.push(tokio::spawn(async move {
            let has_expired = shared.send("expires").await?.await.is_err();
            expired.wait().await;
            let is_told = has_expired && shared.flush().await.is_err();
            shared.flush().await.map(|()| is_told)
        }));
    }
    let mut succeeded = 0;
    for task in tasks {
        succeeded += u32::from(!task.await??);
    }
    Ok(succeeded.to_string())
}

impl Driver {
    fn execute(&mut self, words: &[&str]) -> Result<String> {
        match *words {
            ["take", wait] => return self.take(milliseconds(wait)?),
            ["batch", most, _] => return self.batch(most.parse()?),
            ["cancel"] => return self.cancel(),
            ["notice", wait] => return self.notice(milliseconds(wait)?),
            ["result_id", id] => {
                let record = self.records.get(id).ok_or("no such record")?;
                return Ok(record.result_id(0).to_string());
            }
            ["atomic", topic, letters, end, ids] => {
                let publishing = publish_atomic(&self.client, topic, letters, end, ids == "ids");
                return self.runtime.block_on(publishing);
            }
            ["flush", topic] => return self.runtime.block_on(flush(&self.client, topic)),
            ["commit"] => self.runtime.block_on(self.group.commit())?,
            // The program only asks for no further record.
            ["stop"] => {}
            ["extend", id] => {
                if !self.records.get(id).ok_or("no such record")?.extend() {
                    return Ok("lost".to_owned());
                }
            }
            [answer, id, delay, reason] => {
                let record = self.records.remove(id).ok_or("no such record")?;
                let delay = (!delay.is_empty()).then(|| milliseconds(delay));
                match (answer, reason) {
                    ("ack", _) => record.ack(),
                    ("ack_wait", _) => self.runtime.block_on(record.ack_wait())?,
                    ("nack", "") => record.nack(delay.transpose()?),
                    ("nack", _) => record.nack_because(reason, delay.transpose()?),
                    ("reject", _) => record.reject(reason),
                    ("drop", _) => drop(record),
                    _ => return Err(format!("unknown answer {answer}").into()),
                }
            }
            _ => return Err(format!("unknown command {words:?}").into()),
        }
        Ok("ok".to_owned())
    }

    fn notice(&mut self, wait: Duration) -> Result<String> {
        let notices = self.notices.as_mut().ok_or("notices were not asked for")?;
        let next = async { tokio::time::timeout(wait, notices.next()).await };
        let Ok(next) = self.runtime.block_on(next) else {
            return Ok("none".to_owned());
        };
        let notice = next.ok_or("the group has ended")?;
        let change = format!("{:?}", notice.change).to_lowercase();
        Ok(format!("{change}\t{}/{}", notice.topic, notice.partition))
    }

    fn take(&mut self, wait: Duration) -> Result<String> {
        let next = async { tokio::time::timeout(wait, self.group.next()).await };
        let Ok(next) = self.runtime.block_on(next) else {
            return Ok("none".to_owned());
        };
        Ok(self.keep(next.ok_or("the group has ended")??))
    }

    fn batch(&mut self, most: usize) -> Result<String> {
        let records = self.runtime.block_on(self.group.next_batch(most))?;
        let mut lines = vec![format!("batch\t{}", records.len())];
        lines.extend(records.into_iter().map(|record| self.keep(record)));
        Ok(lines.join("\n"))
    }

    /// `run` does not tell its handler the attempt; scenarios cancel a first one.
    fn cancel(&mut self) -> Result<String> {
        let (started, mut starts) = tokio::sync::mpsc::channel(1);
        let handler = move |record: Record| {
            let started = started.clone();
            async move {
                started.send(record).await.map_err(|_| "no receiver")?;
                std::future::pending::<std::result::Result<(), &str>>().await
            }
        };
        let record = self.runtime.block_on(async {
            let record = tokio::select! {
                _ = self.group.run(1, std::future::pending(), handler) => None,
                record = starts.recv() => record,
            };
            // The channel is closed when the handler has been dropped.
            while starts.recv().await.is_some() {}
            record
        });
        Ok(line("", &record.ok_or("the group has ended")?, 1))
    }

    fn keep(&mut self, record: GroupRecord) -> String {
        self.taken += 1;
        let line = line(&self.taken.to_string(), &record, record.attempt());
        self.records.insert(self.taken.to_string(), record);
        line
    }
}

fn line(id: &str, record: &Record, attempt: u32) -> String {
    let mut fields = vec![
        "record".to_owned(),
        id.to_owned(),
        record.topic.to_string(),
        record.partition.to_string(),
        record.offset.to_string(),
        attempt.to_string(),
        text(record.key.as_deref()),
        text(record.value.as_deref()),
    ];
    for (name, value) in record.headers.iter() {
        fields.push(format!("{name}={}", text(value.map(AsRef::as_ref))));
    }
    fields.join("\t")
}

fn milliseconds(number: &str) -> Result<Duration> {
    Ok(Duration::from_millis(number.parse()?))
}

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}
