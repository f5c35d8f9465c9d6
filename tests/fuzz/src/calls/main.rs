//! Fuzzes the C library: any sequence of calls must return statuses that the header defines.
//!
//! The input is a program of calls. Pointers to memory are valid for the length that C must
//! guarantee; all other arguments may be wrong. A second thread may use the same handles. A broker
//! runs in a separate process.

#![no_main]
#![expect(unsafe_code, reason = "the calls are those of a C program")]

mod admin;
mod answers;
mod deferred;
mod given;
mod groups;
mod handles;
mod messages;
mod producers;
mod readers;
mod second;
mod sessions;
mod spools;

use std::ffi::CStr;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use libfuzzer_sys::{Corpus, fuzz_target};

use crate::given::{CallPace, Given};

/// The topic that exists.
const TOPIC: &CStr = c"orders";

type Call = fn(&mut Given<'_>);

const CALLS: [&[Call]; 5] = [
    &answers::CALLS,
    &sessions::CALLS,
    &producers::CALLS,
    &readers::CALLS,
    &admin::CALLS,
];
const CALLS_MAX: usize = 64;
/// Threads of this process while one client is open.
static THREADS: OnceLock<usize> = OnceLock::new();

fuzz_target!(init: start(), |input: &[u8]| -> Corpus { run(input) });

/// Starts the broker, and sets the environment variables with which the library finds it. The
/// broker exits with this process.
fn start() {
    // This program lies in target/fuzz/TRIPLE/release.
    let program = std::env::current_exe().expect("this program has a path");
    let target = program.ancestors().nth(4).expect("it has four parents");
    let mut broker = Command::new(target.join("debug/examples/fuzz-broker"));
    broker
        .arg(TOPIC.to_str().expect("it is UTF-8"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut broker = broker.spawn().expect("the broker was built");
    let output = BufReader::new(broker.stdout.take().expect("it is piped"));
    for line in output.lines() {
        let line = line.expect("its output is text");
        let Some((name, value)) = line.split_once('=') else {
            // The broker runs as long as its standard input is open.
            return std::mem::forget(broker);
        };
        set_variable(name, value);
    }
    panic!("the broker did not start");
}

#[expect(clippy::disallowed_methods, reason = "no other thread was started yet")]
fn set_variable(name: &str, value: &str) {
    // SAFETY: no other thread was started that could read the environment.
    unsafe { std::env::set_var(name, value) }
}

/// The first byte selects the threads: one, two, or two of which the second may block until a
/// handle is closed. The slowest inputs are not kept in the corpus, because every run starts with
/// all of it.
fn run(input: &[u8]) -> Corpus {
    let Some((threads_used, program)) = input.split_first() else {
        return Corpus::Reject;
    };
    handles::prepare();
    second::start();
    let threads = *THREADS.get_or_init(count_threads);
    let pace = CallPace::of(input);
    let (first, second) = program.split_at(program.len() / 2);
    match threads_used % 4 {
        0 | 1 => play(Given::new(program, pace)),
        2 => second::play_both(first, second, pace, false),
        _ => second::play_both(first, second, pace, pace > CallPace::Quick),
    }
    handles::tidy();
    // Each closed client must end its thread; otherwise this loop does not end, and the input times
    // out.
    while pace == CallPace::Slowest && count_threads() > threads {
        std::thread::yield_now();
    }
    match pace {
        CallPace::Slowest => Corpus::Reject,
        _ => Corpus::Keep,
    }
}

fn count_threads() -> usize {
    let threads = std::fs::read_dir("/proc/self/task");
    threads.expect("this is Linux").count()
}

fn play(mut given: Given<'_>) {
    for _ in 0..CALLS_MAX {
        if given.is_empty() {
            return;
        }
        let which = usize::from(given.byte());
        let calls = CALLS[which % CALLS.len()];
        calls[which / CALLS.len() % calls.len()](&mut given);
    }
}
