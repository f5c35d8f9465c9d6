//! A simulated machine with an address and at most one process, which has its own runtime.

use std::cell::{Cell, RefCell};
use std::io;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::disk::{Power, Supply};
use crate::network::Network;
use crate::{clock, coverage, trace, turn};

/// Longer than any simulation.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

thread_local! {
    /// The name of the host that is running.
    static CURRENT: RefCell<String> = RefCell::default();
}

/// A machine.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    network: Arc<Network>,
    process: Option<Process>,
    /// The process is paused until this time.
    paused_until: Option<Duration>,
    /// The process must run although none of its timers is due.
    woken: Cell<bool>,
}

struct Process {
    runtime: Runtime,
    power: Arc<Power>,
    /// The time of its next timer.
    next_timer: Option<Duration>,
}

/// Receives the result of a task on a host.
pub(crate) type Slot<T> = Arc<Mutex<Option<T>>>;

impl Host {
    pub(crate) fn new(name: &str, number: u8, network: &Arc<Network>) -> Self {
        Self {
            name: name.to_owned(),
            address: Ipv4Addr::new(10, 0, 0, number).into(),
            network: Arc::clone(network),
            process: None,
            paused_until: None,
            woken: Cell::new(true),
        }
    }

    /// Whether a process runs here.
    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Starts a process without tasks.
    pub(crate) fn start(&mut self) -> Arc<Power> {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let runtime = runtime.unwrap();
        let power = Arc::new(Power::default());
        // A runtime without timers would wait forever.
        drop(runtime.spawn(async { tokio::time::sleep(FOREVER).await }));
        self.process = Some(Process {
            runtime,
            power: Arc::clone(&power),
            next_timer: None,
        });
        power
    }

    /// Lets the process run at the next step although none of its timers is due.
    pub(crate) fn wake(&self) {
        self.woken.set(true);
    }

    /// Runs a task in the process; the slot receives its result.
    pub(crate) fn spawn<T, F>(&self, work: F) -> Slot<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let slot = Slot::default();
        let answer = Arc::clone(&slot);
        self.wake();
        let process = self.process.as_ref().expect("a process runs here");
        drop(process.runtime.spawn(async move {
            let done = work.await;
            *answer.lock() = Some(done);
        }));
        slot
    }

    /// Ends the process as `kill -9` does: its destructors have no effect on disk and network.
    pub(crate) fn kill(&mut self) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.network.close(self.address);
        process.power.switch_off();
        CURRENT.set(format!("({})", self.name));
        drop(process);
        self.paused_until = None;
    }

    /// Pauses the process, as `SIGSTOP` does.
    pub(crate) fn pause(&mut self, time: Duration) {
        if self.is_up() && !self.is_paused() {
            self.paused_until = Some(clock::now() + time);
        }
    }

    /// Like [`Self::pause`], but also lengthens a pause that would end earlier.
    pub(crate) fn pause_at_least(&mut self, time: Duration) {
        if self.is_up() {
            self.paused_until = self.paused_until.max(Some(clock::now() + time));
        }
    }

    /// Resumes the process, as `SIGCONT` does.
    pub(crate) fn resume(&mut self) {
        if self.is_paused() {
            self.paused_until = Some(clock::now());
            self.wake();
        }
    }

    /// Runs the process until it waits, if it has anything to do. Returns whether its power has
    /// failed meanwhile.
    pub(crate) fn step(&mut self) -> bool {
        let Some(process) = &mut self.process else {
            return false;
        };
        if self.paused_until.is_some_and(|until| clock::now() < until) {
            return false;
        }
        self.paused_until = None;
        let rests = process.next_timer.is_some_and(|until| clock::now() < until);
        if !self.woken.take() && rests {
            return false;
        }
        CURRENT.with_borrow_mut(|current| current.clone_from(&self.name));
        process.next_timer = turn::run(&process.runtime);
        process.power.supply() == Supply::Failed
    }

    /// The time when the process must run next, unless it receives something before.
    pub(crate) fn next_run(&self) -> Option<Duration> {
        let process = self.process.as_ref()?;
        self.paused_until.or(process.next_timer)
    }
}

/// Writes the log lines of the running host into the trace.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        coverage::count(&text);
        CURRENT.with_borrow(|host| trace::log(host, text.trim_end()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
