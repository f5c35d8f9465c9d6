//! What many rounds cost, compared with the same records in few. With `QUORATE_BACKUP_ROUNDS` the
//! test measures times.

use std::fmt::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_copy::{
    BackupWriter, Files, LastBatch, Notes, PartitionPoint, Point, S3Options, Store, TopicPoint,
};
use quorate_protocol::{
    BatchBuilder, BatchIdentity, ClusterId, GroupId, HybridTime, Offset, PartitionId,
    ProducerEpoch, ProducerId, RecordBatch, RecordDraft, Sequence, Stamp, Term, TopicId,
    TopicSettings,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::site::{Ran, Site, files};

const RECORDS_PER_BATCH: u64 = 10;
const START_US: u64 = 1_767_225_600_000_000;
/// The default of `--every`.
const ROUND_US: u64 = 10_000_000;

/// A directory as the bucket `b`, with the listings of S3.
struct Bucket {
    root: PathBuf,
    delay: Duration,
    requests: AtomicU64,
}

impl Bucket {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(Arc::clone(&self).serve(stream));
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if stream.read_line(&mut head).await? == 0 {
                    return Ok(());
                }
            }
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await?;
            if !self.delay.is_zero() {
                tokio::time::sleep(self.delay).await;
            }
            let (status, body) = self.answer(&head, &body);
            let head = format!(
                "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: \"1\"\r\nLast-Modified: Mon, 05 Jan 2026 12:00:00 GMT\r\n\r\n",
                body.len()
            );
            stream.write_all(&[head.as_bytes(), &body].concat()).await?;
        }
    }

    fn answer(&self, head: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let words: Vec<_> = head.splitn(3, ' ').collect();
        let target = words[1].replace("%2F", "/");
        // The lease is renewed by the clock.
        self.requests
            .fetch_add(u64::from(!target.ends_with("/writer")), Ordering::Relaxed);
        let Some(path) = target.strip_prefix("/b/").map(|name| self.root.join(name)) else {
            return (200, self.list(&target).into());
        };
        let done = match words[0] {
            "GET" => std::fs::read(&path),
            "PUT" if head.contains("if-none-match") && path.exists() => return (412, Vec::new()),
            "PUT" => {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(&path, body).map(|()| Vec::new())
            }
            _ => std::fs::remove_file(&path).map(|()| Vec::new()),
        };
        done.map_or((404, Vec::new()), |bytes| (200, bytes))
    }

    fn list(&self, target: &str) -> String {
        let parameter = |name| {
            target
                .split(['?', '&'])
                .find_map(|pair| pair.strip_prefix(name))
        };
        let after = parameter("continuation-token=").or_else(|| parameter("start-after="));
        let mut paths = files(self.root.join(parameter("prefix=").unwrap()));
        paths.sort();
        let names = paths.iter().map(|path| {
            (
                path.strip_prefix(&self.root).unwrap().to_str().unwrap(),
                path,
            )
        });
        let mut rows = String::new();
        for (index, (name, path)) in names
            .filter(|(name, _)| Some(*name) > after)
            .take(1000)
            .enumerate()
        {
            let size = path.metadata().unwrap().len();
            let time = "<LastModified>2026-01-05T12:00:00Z</LastModified>";
            write!(
                rows,
                "<Contents><Key>{name}</Key><Size>{size}</Size>{time}</Contents>"
            )
            .unwrap();
            if index == 999 {
                write!(
                    rows,
                    "<NextContinuationToken>{name}</NextContinuationToken>"
                )
                .unwrap();
            }
        }
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }
}

/// Records of 100 bytes that compress to about half, like text.
fn batch(topic: u128, number: u64) -> RecordBatch {
    let (mut builder, first) = (BatchBuilder::new(2048), number * RECORDS_PER_BATCH);
    for offset in first..first + RECORDS_PER_BATCH {
        let noise = (u128::from(offset) + (topic << 64))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        let value = format!("{noise:0100}");
        let record = RecordDraft {
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
            timestamp_us: START_US + number * ROUND_US,
            id: None,
        };
        builder.push(&record).unwrap();
    }
    let draft = builder.finish(BatchIdentity {
        producer_id: ProducerId::new(1),
        epoch: ProducerEpoch::new(1),
        base_sequence: Sequence::new(first),
        topic_hash: 0,
    });
    draft.stamp(Stamp {
        base_offset: Offset::new(first),
        term: Term::new(1),
        append_time: HybridTime::from_parts(START_US + number * ROUND_US, 0),
        group: GroupId::new(1),
    })
}

async fn write_topic(
    writer: &BackupWriter,
    id: u128,
    batches: Range<u64>,
    time_us: u64,
) -> TopicPoint {
    let mut files = writer.topic(TopicId::new(id), time_us).await.unwrap();
    let mut partition = PartitionPoint::default();
    for batch in batches.map(|number| batch(id, number)) {
        files.push(PartitionId::new(0), &batch).await.unwrap();
        partition.end = batch.next_offset();
        partition.last = Some(LastBatch::of(&batch));
    }
    partition.term = Term::new(1);
    partition.read_us = time_us;
    let mut topic = TopicPoint {
        name: format!("busy-{id:02}"),
        growths: quorate_protocol::Growths::default(),
        id: TopicId::new(id),
        replicas: 1,
        settings: TopicSettings::default(),
        partitions: vec![partition],
        files: Files::default(),
    };
    files.finish(&mut topic).await.unwrap();
    topic
}

/// Writes as `--follow` does, with `step` batches of each topic in a round.
async fn follow(store: Store, topics: u128, batches: Range<u64>, step: u64) {
    let mut writer = BackupWriter::open(store, "prod", ClusterId::new(7))
        .await
        .unwrap();
    for first in batches.step_by(step.try_into().unwrap()) {
        let time_us = START_US + (first + step) * ROUND_US;
        let written = (1..=topics).map(|id| write_topic(&writer, id, first..first + step, time_us));
        let point = Point {
            time_us,
            finished_us: time_us,
            topics: join_all(written).await,
            ..Point::default()
        };
        writer.commit(point, Notes::default()).await.unwrap();
        writer.merge().await.unwrap();
    }
    writer.close().await.unwrap();
}

/// The requests and the time of `verify`, of `restore`, and of 32 more rounds.
#[expect(clippy::disallowed_methods, reason = "the test measures time")]
async fn costs(
    root: &Path,
    delay: Duration,
    topics: u128,
    batches: u64,
    rounds: u64,
) -> Vec<(u64, Duration)> {
    follow(
        Store::directory(root.join("prod")),
        topics,
        0..batches,
        batches / rounds,
    )
    .await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let bucket = Arc::new(Bucket {
        root: root.to_owned(),
        delay,
        requests: AtomicU64::new(0),
    });
    let mut server = JoinSet::new();
    server.spawn(Arc::clone(&bucket).accept(listener));
    let (site, mut costs) = (Site::start(1).await, Vec::new());
    let mut count = |began: std::time::Instant| {
        costs.push((bucket.requests.swap(0, Ordering::Relaxed), began.elapsed()))
    };
    for line in ["verify", "restore --topics busy-*"] {
        let mut command = site.command(&format!(
            "backup {line} s3://b/prod --s3-endpoint {endpoint} --json"
        ));
        command.envs([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]);
        let began = std::time::Instant::now();
        Ran::of(&mut command).await.object(0);
        count(began);
    }
    let restored = site.client.copies().topics().await.unwrap().pop().unwrap();
    let state = site
        .client
        .copies()
        .partition(&restored.name, restored.id, 0)
        .state()
        .await;
    assert_eq!(state.unwrap().end.get(), batches * RECORDS_PER_BATCH);
    let options = S3Options {
        endpoint: Some(endpoint),
        keys: Some(("id".to_owned(), "secret".to_owned())),
        ..S3Options::default()
    };
    let began = std::time::Instant::now();
    follow(
        Store::at("s3://b/prod", &options).unwrap(),
        topics,
        batches..batches + 32,
        1,
    )
    .await;
    count(began);
    costs
}

#[tokio::test]
async fn requests_do_not_grow_with_the_number_of_rounds() {
    let measured = std::env::var("QUORATE_BACKUP_ROUNDS").ok();
    let (delay, topics, few, many) = match &measured {
        Some(rounds) => (Duration::from_millis(30), 14, 1, rounds.parse().unwrap()),
        None => (Duration::ZERO, 2, 32, 320),
    };
    let of = async |rounds| {
        Box::pin(costs(
            tempfile::tempdir().unwrap().path(),
            delay,
            topics,
            many,
            rounds,
        ))
        .await
    };
    let (young, old) = (of(few).await, of(many).await);
    let compared = ["verify", "restore", "32 more rounds"]
        .into_iter()
        .zip(young.into_iter().zip(old));
    let mut exceeded = Vec::new();
    for (work, (young, old)) in compared {
        let ratio = old.1.as_secs_f64() / young.1.as_secs_f64();
        println!(
            "{work}: requests and time {young:.2?} after {few} rounds, {old:.2?} after {many}; {ratio:.2} times as long"
        );
        let is_within = match measured {
            Some(_) => ratio <= 3.0,
            None => old.0 <= 2 * young.0,
        };
        exceeded.extend((!is_within).then_some(work));
    }
    assert!(exceeded.is_empty(), "{exceeded:?}");
}
