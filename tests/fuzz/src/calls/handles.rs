//! All handles and strings that calls have returned, including those that were closed or freed.
//!
//! Invariant: between two inputs exactly one client, one producer and one consumer are open.

use std::ptr::{null, null_mut, without_provenance_mut};

use library::abi::{QUORATE_OK, quorate_client_t};
use library::batch::quorate_batch_free;
use library::client::{quorate_close, quorate_connect};
use library::consumer::{quorate_consumer_close, quorate_subscribe};
use library::producer::{quorate_producer_close, quorate_producer_open};
use library::settings::quorate_config_free;
use library::status::QUORATE_E_CLOSED;
use library::strings::quorate_string_free;
use parking_lot::{Mutex, MutexGuard};

use crate::TOPIC;
use crate::given::{CallPace, Given};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HandleKind {
    Config,
    Client,
    Producer,
    Consumer,
    Batch,
    Text,
}

pub struct Handles {
    /// By kind, from the oldest to the newest.
    given: [Vec<usize>; 6],
    /// Closed clients, producers and consumers.
    closed: Vec<usize>,
}

static HANDLES: Mutex<Handles> = Mutex::new(Handles {
    given: [const { Vec::new() }; 6],
    closed: Vec::new(),
});

pub fn handles() -> MutexGuard<'static, Handles> {
    HANDLES.lock()
}

/// A handle for a call, mostly one that is open and of the right kind.
pub fn choose<T>(given: &mut Given<'_>, kind: HandleKind) -> *mut T {
    let which = given.byte();
    let address = match which {
        0xFF => 0,
        0xFE => given.number() as usize,
        0xFD => (&raw const HANDLES).expose_provenance(),
        // A valid handle with one flipped bit.
        0xFC => handles().pick(kind, 0) ^ 1 << (given.byte() % 64),
        0xF0..0xFC => handles().pick_any(which),
        _ => handles().pick(kind, which),
    };
    without_provenance_mut(address)
}

/// A client for a call that always waits for the broker; NULL if this input may not wait.
pub fn choose_answering(given: &mut Given<'_>) -> *mut quorate_client_t {
    let client = choose(given, HandleKind::Client);
    match given.pace {
        CallPace::Quick => null_mut(),
        _ => client,
    }
}

/// A timeout for closing a handle. It is invalid for a shared handle if this input may not spend
/// the time to open it again.
pub fn limit<T>(given: &mut Given<'_>, kind: HandleKind, handle: *mut T) -> i32 {
    let needed = match kind {
        HandleKind::Client => CallPace::Slowest,
        _ => CallPace::Slow,
    };
    if given.pace < needed && handles().is_shared(kind, handle) {
        i32::MIN
    } else {
        given.limit()
    }
}

impl Handles {
    fn pick(&self, kind: HandleKind, which: u8) -> usize {
        let given = &self.given[kind as usize];
        let at = usize::from(which).checked_rem(given.len());
        at.map_or(0, |at| given[at])
    }

    fn pick_any(&self, which: u8) -> usize {
        let given = &self.given[usize::from(which) % self.given.len()];
        given.last().copied().unwrap_or(0)
    }

    pub fn add<T>(&mut self, kind: HandleKind, handle: *mut T) {
        if !handle.is_null() {
            self.given[kind as usize].push(handle.addr());
        }
    }

    pub fn note_closed<T>(&mut self, handle: *mut T) {
        self.closed.push(handle.addr());
    }

    /// Whether all inputs share this handle.
    pub fn is_shared<T>(&self, kind: HandleKind, handle: *mut T) -> bool {
        self.given[kind as usize].first() == Some(&handle.addr())
    }

    /// Whether the shared client is open, without which the other shared handles are useless.
    fn shared_client_is_open(&self) -> bool {
        let client = self.given[HandleKind::Client as usize].first();
        client.is_some_and(|client| !self.closed.contains(client))
    }

    /// The open handles of a kind, except the first `kept`.
    fn open(&self, kind: HandleKind, kept: usize) -> Vec<usize> {
        let given = self.given[kind as usize].iter().skip(kept);
        let open = given.filter(|handle| !self.closed.contains(handle));
        open.copied().collect()
    }

    fn take(&mut self, kind: HandleKind) -> Vec<usize> {
        std::mem::take(&mut self.given[kind as usize])
    }
}

/// Opens the shared handles that an earlier input has closed.
pub fn prepare() {
    let topic = TOPIC.as_ptr();
    let mut handles = handles();
    if handles.given[HandleKind::Client as usize].is_empty() {
        let mut client = null_mut();
        // SAFETY: `client` is writable.
        let connected = unsafe { quorate_connect(null(), -1, &raw mut client) };
        assert_eq!(connected, QUORATE_OK, "the broker is running");
        handles.add(HandleKind::Client, client);
    }
    let client = without_provenance_mut(handles.pick(HandleKind::Client, 0));
    if handles.given[HandleKind::Producer as usize].is_empty() {
        let mut producer = null_mut();
        // SAFETY: the topic is NUL-terminated, `producer` is writable.
        let opened = unsafe { quorate_producer_open(client, topic, null(), &raw mut producer) };
        assert_eq!(opened, QUORATE_OK, "the topic exists");
        handles.add(HandleKind::Producer, producer);
    }
    if handles.given[HandleKind::Consumer as usize].is_empty() {
        let mut consumer = null_mut();
        // SAFETY: the topic is NUL-terminated, `consumer` is writable.
        let opened = unsafe { quorate_subscribe(client, topic, null(), &raw mut consumer) };
        assert_eq!(opened, QUORATE_OK, "the topic exists");
        handles.add(HandleKind::Consumer, consumer);
    }
}

/// Closes the open handles of a kind, except the first `kept`.
pub fn close(kind: HandleKind, kept: usize) {
    let open = handles().open(kind, kept);
    for address in open {
        let status = match kind {
            HandleKind::Client => {
                // SAFETY: the report is NULL.
                unsafe { quorate_close(without_provenance_mut(address), 0, null_mut()) }
            }
            HandleKind::Producer => {
                // SAFETY: the report is NULL.
                unsafe { quorate_producer_close(without_provenance_mut(address), 0, null_mut()) }
            }
            _ => quorate_consumer_close(without_provenance_mut(address), 0),
        };
        assert!(matches!(status, QUORATE_OK | QUORATE_E_CLOSED));
        handles().closed.push(address);
    }
}

/// Closes and frees everything except the shared handles.
pub fn tidy() {
    let kept = usize::from(handles().shared_client_is_open());
    for kind in [
        HandleKind::Producer,
        HandleKind::Consumer,
        HandleKind::Client,
    ] {
        close(kind, kept);
    }
    let mut handles = handles();
    for config in handles.take(HandleKind::Config) {
        quorate_config_free(without_provenance_mut(config));
    }
    for batch in handles.take(HandleKind::Batch) {
        quorate_batch_free(without_provenance_mut(batch));
    }
    for text in handles.take(HandleKind::Text) {
        quorate_string_free(without_provenance_mut(text));
    }
    let Handles { given, closed } = &mut *handles;
    for handles in given {
        handles.retain(|handle| !closed.contains(handle));
    }
    closed.clear();
}
