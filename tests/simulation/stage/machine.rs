//! A machine for applications: its wall clock, its spools, and the process that runs on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, ClientBuilder};
use quorate_storage::Crash;
use tokio::sync::mpsc;

use crate::certificates::Identity;
use crate::clock;
use crate::host::Slot;
use crate::spool_disk::SimulatedDirectory;
use crate::stage::application::{Application, Ending, Failure};
use crate::stage::reply::Refusal;
use crate::world::World;

pub(super) const MACHINES_MAX: usize = 12;
/// The connect and request timeouts of all clients but the bystander.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// Commands that an application has not read yet.
const COMMANDS_MAX: usize = 1_024;
/// As a shell reports `kill -9`.
const KILLED: u8 = 137;

static AHEAD_SECONDS: [AtomicI64; MACHINES_MAX] = [const { AtomicI64::new(0) }; MACHINES_MAX];
/// A client takes its wall clock as a function without arguments, so each machine has its own.
const WALLS: [fn() -> u64; MACHINES_MAX] = [
    wall::<0>, wall::<1>, wall::<2>, wall::<3>, wall::<4>, wall::<5>, wall::<6>, wall::<7>,
    wall::<8>, wall::<9>, wall::<10>, wall::<11>,
];

fn wall<const MACHINE: usize>() -> u64 {
    let ahead = AHEAD_SECONDS[MACHINE].load(Ordering::Relaxed);
    clock::wall_micros().saturating_add_signed(ahead.saturating_mul(1_000_000))
}

/// The directories of spools, by their paths.
type Spools = Arc<Mutex<BTreeMap<String, Arc<SimulatedDirectory>>>>;
type Lines = Arc<Mutex<VecDeque<String>>>;

/// The number of a machine is also its index among the world's clients.
pub(super) struct Machine {
    number: usize,
    spools: Spools,
    /// What the last process has printed, and the stage has not read.
    lines: Lines,
    process: Process,
}

enum Process {
    Running {
        commands: mpsc::Sender<String>,
        status: Slot<u8>,
    },
    Ended(u8),
}

pub(super) enum Output {
    Line(String),
    Ended(u8),
}

impl Machine {
    pub(super) fn new(number: usize) -> Self {
        Self {
            number,
            spools: Spools::default(),
            lines: Lines::default(),
            process: Process::Ended(0),
        }
    }

    pub(super) fn start(
        &mut self,
        world: &mut World,
        identity: Identity,
        ahead_seconds: i64,
    ) -> Result<(), Refusal> {
        if matches!(self.process, Process::Running { .. }) {
            return Err(Refusal::new("a process runs on this machine already"));
        }
        AHEAD_SECONDS[self.number].store(ahead_seconds, Ordering::Relaxed);
        self.lines = Lines::default();

        let client = &mut world.clients[self.number];
        let connecting = client.start(&world.network).with_identity(identity);
        let builder = connecting.with_wall(WALLS[self.number]).builder();
        let (commands, input) = mpsc::channel(COMMANDS_MAX);
        let playing = play(builder, self.spools.clone(), input, self.lines.clone());
        let status = client.host.spawn(playing);
        self.process = Process::Running { commands, status };
        Ok(())
    }

    pub(super) fn write(&self, world: &World, fields: &[&str]) -> Result<(), Refusal> {
        let Process::Running { commands, .. } = &self.process else {
            return Err(Refusal::new("the process has ended"));
        };
        if matches!(fields, ["end", "return" | "exit"]) {
            return Err(Refusal::new("a simulated process ends only with `close`"));
        }

        world.clients[self.number].host.wake();
        let sent = commands.try_send(fields.join("\t"));
        sent.map_err(|error| Refusal::new(format!("the process reads no command: {error}")))
    }

    pub(super) fn has_output(&self) -> bool {
        matches!(self.process, Process::Ended(_)) || !self.lines.lock().is_empty()
    }

    pub(super) fn read(&self) -> Option<Output> {
        match (self.lines.lock().pop_front(), &self.process) {
            (Some(line), _) => Some(Output::Line(line)),
            (None, Process::Ended(status)) => Some(Output::Ended(*status)),
            (None, Process::Running { .. }) => None,
        }
    }

    pub(super) fn jump(&self, seconds: i64) {
        AHEAD_SECONDS[self.number].fetch_add(seconds, Ordering::Relaxed);
    }

    pub(super) fn kill(&mut self, world: &mut World) {
        if matches!(self.process, Process::Running { .. }) {
            self.end(world, KILLED);
        }
    }

    /// Ends the process if its application has returned.
    pub(super) fn reap(&mut self, world: &mut World) {
        let Process::Running { status, .. } = &self.process else {
            return;
        };
        let status = status.lock().take();
        if let Some(status) = status {
            self.end(world, status);
        }
    }

    fn end(&mut self, world: &mut World, status: u8) {
        // In the other order, the destructors of the process could write to its spools.
        for directory in self.spools.lock().values_mut() {
            *directory = directory.crash(Crash::Process);
        }
        world.clients[self.number].host.kill();
        self.process = Process::Ended(status);
    }
}

/// Returns the status of the process.
async fn play(
    builder: ClientBuilder,
    spools: Spools,
    commands: mpsc::Receiver<String>,
    lines: Lines,
) -> u8 {
    let print = move |line| lines.lock().push_back(line);
    let client = match with_timeouts(builder).await {
        Ok(client) => client,
        Err(error) => {
            print(Failure::from(error).to_string());
            return 1;
        }
    };

    let open_spool = move |client: &Client, path: &str, topic: &str| {
        let mut spools = spools.lock();
        let directory = spools.entry(path.to_owned());
        let directory = directory.or_insert_with(SimulatedDirectory::new).clone();
        client.spool(path, topic).files(directory)
    };
    let mut application = Application::new(client, Box::new(open_spool));
    let ending = application.obey(commands, print).await;
    assert_eq!(ending, Ending::Close, "`write` refuses the other endings");
    u8::from(!application.close().await)
}

pub(super) fn with_timeouts(builder: ClientBuilder) -> ClientBuilder {
    builder.connect_timeout(TIMEOUT).request_timeout(TIMEOUT)
}
