//! The cells of the table of narrow links that run in simulated time. Each has a host and a link of
//! its own, and all run at once.

use std::io::Write;
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use quorate_tests::links::{BROKERS, Cell, CellResult, QUEUE_TIME, create_topics, measure, report};
use tracing::Level;

use crate::batch::STACK_BYTES;
use crate::host::{Log, Slot};
use crate::link::Link;
use crate::spool_disk::SimulatedDirectory;
use crate::world::{World, world_directory};
use crate::{interpose, trace};

const SEED: u64 = 0;
/// The default. The small segments of other simulations would shorten the reads.
const SEGMENT_BYTES: u64 = 256 << 20;
/// In each direction, besides the time in the queue.
const DELAY: Duration = Duration::from_millis(10);
/// Longer than the setup, and than the time limit of any cell.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The log lines of all hosts.
static LINES: Mutex<String> = Mutex::new(String::new());

struct KeptLog;

impl Write for KeptLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.lock().push_str(&String::from_utf8_lossy(line));
        Log.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints the table; returns whether all cells have passed.
pub(crate) fn run(aloud: bool) -> bool {
    interpose::enable(SEED);
    let simulation = thread::Builder::new().stack_size(STACK_BYTES);
    simulation
        .spawn(move || simulate(aloud))
        .unwrap()
        .join()
        .is_ok()
}

fn simulate(aloud: bool) {
    tracing_subscriber::fmt()
        .with_writer(|| KeptLog)
        .with_ansi(false)
        .without_time()
        .with_max_level(if aloud { Level::DEBUG } else { Level::INFO })
        .init();
    trace::begin(None, aloud);
    let cells = Cell::simulated();
    let dir = world_directory();
    let clients = u8::try_from(cells.len() + 1).unwrap();
    let mut world = World::new(SEED, dir.path(), BROKERS, 0, 0, clients);
    for broker in &mut world.brokers {
        broker.set_segment_bytes(SEGMENT_BYTES);
    }
    prepare(&mut world, cells.clone());
    let running: Vec<_> = (1..)
        .zip(cells)
        .map(|(at, cell)| start(&mut world, at, cell))
        .collect();
    let mut results = Vec::new();
    for slot in running {
        let mut result = world.wait(WAIT_MAX, &slot).expect("a cell has panicked");
        result.check_joins(&LINES.lock());
        results.push(result);
    }
    report(&results);
}

/// Fills the topics from the first client's host, whose link has no limit.
fn prepare(world: &mut World, cells: Vec<Cell>) {
    let connecting = world.clients[0].start(&world.network);
    let created = world.clients[0].host.spawn(async move {
        create_topics(&connecting.connect().await, &cells).await;
    });
    world
        .wait(WAIT_MAX, &created)
        .expect("the topics were not filled");
}

fn start(world: &mut World, at: usize, cell: Cell) -> Slot<CellResult> {
    let brokers: Vec<_> = world.brokers.iter().map(|one| one.host.address).collect();
    let client = &mut world.clients[at];
    let link = Link::new(cell.rate.bytes_per_second.into(), QUEUE_TIME).with_delay(DELAY);
    world
        .network
        .limit_rate(client.host.address, &brokers, link);
    trace::log(&client.host.name, &cell.name);
    let connecting = client.start(&world.network);
    client.host.spawn(measure(
        cell,
        async move { connecting.attempt().await },
        |client, topic| {
            client
                .spool("spool", topic)
                .files(SimulatedDirectory::new())
        },
    ))
}
