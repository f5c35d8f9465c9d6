//! How a broker starts if a file of its data directory is missing, empty, stale, or from another
//! broker: the table in `storage/FORMAT.md`, row by row.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_broker::InitMode;
use quorate_protocol::{Credit, Kind, SlowPolicy, Start, StreamType, SubscribeParams, TopicId};
use quorate_tests::InProcess;

use crate::client::Client;
use crate::world::{Site, runtime};

/// Records that fill three segments.
const FILLING: usize = 52;
const MORE: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartResult {
    /// All records are served.
    Served,
    /// The partition is closed; all other partitions are served.
    Closed,
    /// The broker refuses to start.
    Refused,
}

use StartResult::{Closed, Refused, Served};

impl StartResult {
    /// The result as the document writes it.
    const fn text(self) -> &'static str {
        match self {
            Self::Served => "nothing is lost",
            Self::Closed => "partition closed",
            Self::Refused => "no start",
        }
    }
}

/// One file, and the results if it is missing, empty, of an earlier start, or of another broker or
/// partition.
struct Row {
    name: &'static str,
    file: fn(&DataFiles) -> PathBuf,
    results: [StartResult; 4],
}

const CHANGES: [&str; 4] = ["missing", "empty", "old", "another's"];

const ROWS: [Row; 13] = [
    Row {
        name: "`storage.json`",
        file: |_| "storage.json".into(),
        results: [Refused, Refused, Served, Refused],
    },
    Row {
        name: "`founding`",
        file: |_| "founding".into(),
        // The file is written only once.
        results: [Refused, Refused, Served, Refused],
    },
    Row {
        name: "`peers.json`",
        file: |_| "peers.json".into(),
        results: [Served; 4],
    },
    Row {
        name: "`last_start.json`",
        file: |_| "last_start.json".into(),
        results: [Served; 4],
    },
    Row {
        name: "`level`",
        file: |_| "level".into(),
        results: [Served; 4],
    },
    Row {
        name: "`state/metadata`",
        file: |_| "state/metadata".into(),
        results: [Refused; 4],
    },
    Row {
        name: "`state/partitions`",
        file: |_| "state/partitions".into(),
        results: [Refused; 4],
    },
    Row {
        name: "`replica.json`",
        file: |dir| dir.log.join("replica.json"),
        results: [Closed, Closed, Served, Closed],
    },
    Row {
        name: "the newest segment",
        file: |dir| dir.nth(".seg", usize::MAX),
        results: [Closed; 4],
    },
    Row {
        name: "the oldest segment",
        file: |dir| dir.nth(".seg", 0),
        // The segment was already sealed.
        results: [Closed, Closed, Served, Closed],
    },
    Row {
        name: "an index",
        file: |dir| dir.nth(".idx", 0),
        results: [Served; 4],
    },
    Row {
        name: "the newest checkpoint",
        file: |dir| dir.nth(".ckpt", usize::MAX),
        results: [Served; 4],
    },
    Row {
        name: "the newest segment of the metadata",
        file: |dir| nth(&dir.root, &dir.metadata, ".seg", usize::MAX),
        results: [Refused; 4],
    },
];

/// The data directory of a drained broker.
struct DataFiles {
    root: PathBuf,
    /// The directory of the tested partition.
    log: PathBuf,
    /// The directory of the other partition.
    other: PathBuf,
    metadata: PathBuf,
}

impl DataFiles {
    fn new(root: PathBuf) -> Self {
        let groups = fs::read_dir(root.join("g")).unwrap();
        let mut groups: Vec<_> = groups
            .map(|entry| Path::new("g").join(entry.unwrap().file_name()))
            .collect();
        groups.sort();
        let [metadata, log, other] = groups.try_into().expect("three groups");
        Self {
            root,
            log,
            other,
            metadata,
        }
    }

    fn nth(&self, ending: &str, at: usize) -> PathBuf {
        nth(&self.root, &self.log, ending, at)
    }
}

/// The file of a log with this ending and number; the oldest is number 0.
fn nth(root: &Path, log: &Path, ending: &str, at: usize) -> PathBuf {
    let files = fs::read_dir(root.join(log)).unwrap();
    let names = files.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(ending)).collect();
    names.sort();
    log.join(&names[at.min(names.len() - 1)])
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Starts a broker, publishes `count` records to `orders` and drains the broker.
fn live(site: &Site, mode: InitMode, count: usize) {
    runtime().block_on(async {
        let broker = site.try_start(mode).await.unwrap();
        let mut client = site.client(broker.client_address()).await;
        let orders = match mode {
            InitMode::Init => {
                let orders = client.create_topic("orders").await;
                let healthy = client.create_topic("healthy").await;
                client.producer(healthy).await.publish(&["fine"]).await;
                orders
            }
            _ => client.topic_id("orders").await,
        };
        let mut producer = client.producer(orders).await;
        let value = "x".repeat(60_000);
        for _ in 0..count {
            producer.publish(&[&value]).await;
        }
        broker.drain(Duration::from_secs(5)).await;
    });
}

/// The number of records that a topic delivers from its beginning; `None` if the partition is
/// closed.
async fn delivered(client: &Client, topic: TopicId, count: usize) -> Option<usize> {
    let params = SubscribeParams {
        start: Start::Earliest.into(),
        slow: SlowPolicy::PAUSE,
        credit: Credit::new(64 << 20),
    };
    let mut pipe = client.open(StreamType::SUBSCRIBE, topic, &params).await;
    let mut offsets = 0;
    while offsets < count {
        let frame = pipe.next().await;
        match frame.kind() {
            Kind::RECORDS => {
                for batch in frame.batches() {
                    assert_eq!(
                        batch.base_offset().get(),
                        offsets as u64,
                        "records are missing"
                    );
                    offsets += batch.record_count() as usize;
                }
            }
            Kind::STREAM_REJECT | Kind::END => return None,
            _ => {}
        }
    }
    Some(offsets)
}

fn start_result(site: &Site) -> StartResult {
    runtime().block_on(async {
        let broker = match site.try_start(InitMode::Open).await {
            Ok(broker) => broker,
            Err(error) => {
                let text = error.to_string();
                let dir = site.data_dir();
                assert!(
                    text.contains(dir.to_str().unwrap()),
                    "no file is named: {text}"
                );
                return Refused;
            }
        };
        let mut client = site.client(broker.client_address()).await;
        let healthy = client.topic_id("healthy").await;
        assert_eq!(delivered(&client, healthy, 1).await, Some(1));
        let orders = client.topic_id("orders").await;
        match delivered(&client, orders, FILLING + MORE).await {
            Some(_) => Served,
            None => Closed,
        }
    })
}

/// The new content of the file; `None` removes it.
fn replacement(
    fate: usize,
    file: &Path,
    dir: &DataFiles,
    [older, other]: [&Path; 2],
) -> Option<Vec<u8>> {
    // The only broker of a cluster has no `peers.json`.
    let read = |path: PathBuf| Some(fs::read(path).unwrap_or_default());
    match fate {
        0 => None,
        1 => Some(Vec::new()),
        2 if older.join(file).exists() => read(older.join(file)),
        // The file did not exist at the earlier start, so there is no older version.
        2 => read(dir.root.join(file)),
        _ => match file.strip_prefix(&dir.log) {
            Ok(name) if name.ends_with("replica.json") => {
                read(dir.root.join(&dir.other).join(name))
            }
            Ok(name) if name.extension().unwrap() == "ckpt" => {
                read(dir.root.join(nth(&dir.root, &dir.other, ".ckpt", 0)))
            }
            // The other partition has no index, so a segment is used instead.
            Ok(_) => read(dir.root.join(nth(&dir.root, &dir.other, ".seg", 0))),
            Err(_) if file.starts_with(&dir.metadata) => {
                read(dir.root.join(nth(&dir.root, &dir.other, ".seg", 0)))
            }
            Err(_) => read(other.join(file)),
        },
    }
}

#[quorate_tests::test]
fn each_missing_or_old_file_has_its_documented_effect() {
    let site = Site::with(&[("storage.segment_bytes", "1MiB")]);
    live(&site, InitMode::Init, FILLING);
    let kept = tempfile::TempDir::new().unwrap();
    let [older, newest, other] = ["older", "newest", "other"].map(|name| kept.path().join(name));
    copy(&site.data_dir(), &older);
    live(&site, InitMode::Open, MORE);
    copy(&site.data_dir(), &newest);
    // The directory of another broker, with the same files.
    let stranger = Site::with(&[("node.id", "2")]);
    live(&stranger, InitMode::Init, 1);
    live(&stranger, InitMode::Open, 1);
    copy(&stranger.data_dir(), &other);

    let dir = DataFiles::new(newest.clone());
    let mut wrong = Vec::new();
    for row in &ROWS {
        let file = (row.file)(&dir);
        for (fate, expected) in row.results.iter().enumerate() {
            site.wait_for_files();
            fs::remove_dir_all(site.data_dir()).unwrap();
            copy(&newest, &site.data_dir());
            let path = site.data_dir().join(&file);
            match replacement(fate, &file, &dir, [&older, &other]) {
                Some(bytes) => fs::write(&path, bytes).unwrap(),
                None if !path.exists() => {}
                None => fs::remove_file(&path).unwrap(),
            }
            let verdict = start_result(&site);
            if verdict != *expected {
                wrong.push(format!(
                    "{} {}: {verdict:?}, not {expected:?}",
                    row.name, CHANGES[fate]
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[quorate_tests::test]
fn storage_document_has_the_effect_of_each_file() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/FORMAT.md");
    let document = fs::read_to_string(path).unwrap();
    let heading = format!("| file | {} |", CHANGES.join(" | "));
    let rows = ROWS.iter().map(|row| {
        let results = row.results.map(StartResult::text);
        format!("| {} | {} |", row.name, results.join(" | "))
    });
    for line in [heading].into_iter().chain(rows) {
        assert!(document.contains(&line), "storage/FORMAT.md lacks:\n{line}");
    }
}

/// The permissions of a file, with the bits for a shared directory and an inherited group.
fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn open_to_others(path: &Path) -> Vec<PathBuf> {
    let mut open = Vec::from_iter((mode(path) & 0o007 != 0).then(|| path.to_owned()));
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            open.extend(open_to_others(&entry.unwrap().path()));
        }
    }
    open
}

/// Starts and stops the broker, and returns its data directory.
fn run_once(broker: &InProcess) -> PathBuf {
    runtime().block_on(async {
        let running = broker.start().await;
        running.shut_down(Duration::from_secs(10)).await.unwrap();
    });
    broker.wait_for_files();
    broker.config().node.data_dir
}

#[test]
fn new_data_directory_is_closed_to_other_users() {
    let broker = InProcess::single("test");

    let root = run_once(&broker);

    assert_eq!(open_to_others(&root), [] as [PathBuf; 0]);
}

#[test]
fn start_closes_an_existing_directory_and_keeps_its_group() {
    let broker = InProcess::single("test");
    let root = run_once(&broker);
    set_mode(&root, 0o2775);

    run_once(&broker);

    assert_eq!(mode(&root), 0o2770);
}

#[test]
fn start_closes_only_its_own_entries_of_a_shared_directory() {
    let broker = InProcess::single("test");
    let root = run_once(&broker);
    let own = ["g", "state"].map(|name| root.join(name));
    set_mode(&root, 0o1777);
    own.iter().for_each(|entry| set_mode(entry, 0o775));

    run_once(&broker);

    assert_eq!(mode(&root), 0o1777);
    assert_eq!(own.map(|entry| mode(&entry)), [0o770; 2]);
}
