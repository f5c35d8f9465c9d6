//! Measures how late each event arrives when many WebSocket subscribers follow one topic.
//!
//! `fanout ADDRESS CA_FILE TOKEN_FILE TOPIC SUBSCRIBERS RATE SECONDS [PAYLOAD_BYTES]`
//!
//! Messages are due on a fixed schedule. Latency is the time from the moment a message is due until
//! a subscriber has received it, so delays of the publisher count too. A rate of 0 only holds idle
//! connections. Uses one thread.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a load generator reads the clock and prints what it found"
)]

use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::rand;
use hdrhistogram::Histogram;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

type Failed = Box<dyn Error + Send + Sync>;

/// How many connections are opened at the same time.
const OPENING_MAX: usize = 50;
/// How long to wait for the last events.
const REST: Duration = Duration::from_secs(2);

struct Load {
    address: String,
    token: String,
    tls: TlsConnector,
    topic: String,
    subscribers: usize,
    rate: u64,
    time: Duration,
    padding: usize,
    start: Instant,
}

struct Seen {
    latency: Histogram<u64>,
    other: u64,
}

fn main() -> Result<(), Failed> {
    let load = Rc::new(Load::from_arguments()?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    LocalSet::new().block_on(&runtime, run(load))
}

async fn run(load: Rc<Load>) -> Result<(), Failed> {
    let seen = Rc::new(RefCell::new(Seen {
        latency: Histogram::new_with_bounds(1, 60_000_000, 3)?,
        other: 0,
    }));
    let mut tasks = JoinSet::new();
    let mut opened = 0;
    while opened < load.subscribers {
        let count = OPENING_MAX.min(load.subscribers - opened);
        let mut opening = JoinSet::new();
        for number in opened..opened + count {
            let load = Rc::clone(&load);
            opening.spawn_local(async move { load.subscribe(number).await });
        }
        while let Some(subscriber) = opening.join_next().await {
            let (load, seen) = (Rc::clone(&load), Rc::clone(&seen));
            tasks.spawn_local(listen(subscriber??, load, seen));
        }
        opened += count;
    }
    println!(
        "{opened} subscribers after {:.1} s",
        load.start.elapsed().as_secs_f64()
    );
    let sent = match load.rate {
        0 => {
            tokio::time::sleep(load.time).await;
            0
        }
        _ => Box::pin(load.publish()).await?,
    };
    tokio::time::sleep(REST).await;
    tasks.abort_all();
    let seen = seen.borrow();
    let (latency, expected) = (&seen.latency, sent * u64::try_from(load.subscribers)?);
    println!(
        "{sent} messages, {} events of {expected}, {} other frames",
        latency.len(),
        seen.other
    );
    for (name, part) in [
        ("p50", 0.5),
        ("p90", 0.9),
        ("p99", 0.99),
        ("p99.9", 0.999),
        ("max", 1.0),
    ] {
        println!(
            "{name:>6} {:>9.2} ms",
            latency.value_at_quantile(part) as f64 / 1000.0
        );
    }
    Ok(())
}

impl Load {
    fn from_arguments() -> Result<Self, Failed> {
        let mut words = std::env::args().skip(1);
        let mut next = |name: &str| words.next().ok_or_else(|| format!("{name} is missing"));
        let address = next("ADDRESS")?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(next("CA_FILE")?)?)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            address,
            tls: TlsConnector::from(Arc::new(tls)),
            token: std::fs::read_to_string(next("TOKEN_FILE")?)?
                .trim()
                .to_owned(),
            topic: next("TOPIC")?,
            subscribers: next("SUBSCRIBERS")?.parse()?,
            rate: next("RATE")?.parse()?,
            time: Duration::from_secs(next("SECONDS")?.parse()?),
            padding: next("PAYLOAD_BYTES").map_or(Ok(64), |bytes| bytes.parse())?,
            start: Instant::now(),
        })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    async fn connect(&self) -> Result<TlsStream<TcpStream>, Failed> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from("localhost")?;
        let mut stream = self.tls.connect(name, stream).await?;
        let request = format!(
            "GET /ws HTTP/1.1\r\nHost: {}\r\nAuthorization: Bearer {}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
            self.address, self.token
        );
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") {
            answer.push(stream.read_u8().await?);
        }
        if answer.starts_with(b"HTTP/1.1 101") {
            return Ok(stream);
        }
        Err(String::from_utf8_lossy(&answer).into_owned().into())
    }

    async fn subscribe(&self, number: usize) -> Result<TlsStream<TcpStream>, Failed> {
        let mut stream = self.connect().await?;
        let topic = &self.topic;
        let text = format!(r#"{{"type":"subscribe","topic":"{topic}","client_id":"s{number}"}}"#);
        stream.write_all(&frame(text.as_bytes())?).await?;
        let mut answer = [0; 2];
        stream.read_exact(&mut answer).await?;
        let length = match answer {
            [_, 126] => usize::from(stream.read_u16().await?),
            [_, short] => usize::from(short),
        };
        let mut text = vec![0; length];
        stream.read_exact(&mut text).await?;
        if text.starts_with(br#"{"type":"ack""#) {
            Ok(stream)
        } else {
            Err(String::from_utf8_lossy(&text).into_owned().into())
        }
    }

    /// Publishes on schedule; returns the number of messages.
    async fn publish(&self) -> Result<u64, Failed> {
        let mut stream = self.connect().await?;
        let padding = "x".repeat(self.padding.saturating_sub(30));
        let begin = self.now();
        let total = self.rate * self.time.as_secs();
        let mut sent = 0;
        let mut answers = [0; 16 << 10];
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while sent < total {
            tokio::select! {
                _ = tick.tick() => {}
                read = stream.read(&mut answers) => {
                    if read? == 0 {
                        return Err("the publisher's connection was closed".into());
                    }
                    continue;
                }
            }
            let mut frames = Vec::new();
            while sent < total && begin + sent * 1_000_000 / self.rate <= self.now() {
                let due = begin + sent * 1_000_000 / self.rate;
                let text = format!(
                    r#"{{"type":"publish","topic":"{}","message":{{"payload":{{"due":{due},"x":"{padding}"}}}}}}"#,
                    self.topic
                );
                frames.extend(frame(text.as_bytes())?);
                sent += 1;
            }
            stream.write_all(&frames).await?;
            stream.flush().await?;
        }
        // Reads the last replies, because closing the connection could lose unpublished messages.
        let _ = tokio::time::timeout(REST, async {
            while stream.read(&mut answers).await.is_ok_and(|read| read > 0) {}
        })
        .await;
        Ok(sent)
    }
}

/// Encodes a masked text frame.
fn frame(text: &[u8]) -> Result<Vec<u8>, Failed> {
    let mut mask = [0; 4];
    rand::fill(&mut mask)?;
    let mut frame = vec![0x81, 0xfe];
    frame.extend(u16::try_from(text.len())?.to_be_bytes());
    if let Ok(short @ 0..126) = u8::try_from(text.len()) {
        frame = vec![0x81, 0x80 | short];
    }
    frame.extend(mask);
    frame.extend(
        text.iter()
            .zip(mask.iter().cycle())
            .map(|(byte, key)| byte ^ key),
    );
    Ok(frame)
}

async fn listen(mut stream: TlsStream<TcpStream>, load: Rc<Load>, seen: Rc<RefCell<Seen>>) {
    let mut bytes = vec![0; 2048];
    let (mut filled, mut position) = (0, 0);
    while let Ok(read @ 1..) = stream
        .read(bytes.get_mut(filled..).unwrap_or_default())
        .await
    {
        filled += read;
        let now = load.now();
        let mut rest = bytes.get(..filled).unwrap_or_default();
        let seen = &mut *seen.borrow_mut();
        while let Some((text, after)) = split(rest) {
            match due(text, &mut position) {
                // The histogram cannot record less than a microsecond, and has an upper bound.
                Some(due) => seen
                    .latency
                    .saturating_record(now.saturating_sub(due).max(1)),
                None => seen.other += 1,
            }
            rest = after;
        }
        let left = rest.len();
        bytes.copy_within(filled - left..filled, 0);
        filled = left;
        let full = filled == bytes.len() || read > bytes.len() / 2;
        if full && bytes.len() < 64 << 10 {
            bytes.resize(bytes.len() * 2, 0);
        }
    }
}

/// The first complete frame of a server, and the bytes behind it.
fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [_, 126, a, b, rest @ ..] => {
            rest.split_at_checked(usize::from(u16::from_be_bytes([*a, *b])))
        }
        [_, short @ ..126, rest @ ..] => rest.split_at_checked(usize::from(*short)),
        _ => None,
    }
}

/// When the message of an event was due. `position` is the position of that number in the previous
/// event.
fn due(text: &[u8], position: &mut usize) -> Option<u64> {
    const NAME: &[u8] = b"\"due\":";
    let mut digits = text
        .get(*position..)
        .and_then(|rest| rest.strip_prefix(NAME));
    if digits.is_none() {
        *position = text.windows(NAME.len()).position(|part| part == NAME)?;
        digits = text.get(*position + NAME.len()..);
    }
    let digits = digits?.iter().take_while(|digit| digit.is_ascii_digit());
    Some(digits.fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}
