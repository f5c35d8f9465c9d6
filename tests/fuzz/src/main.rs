//! All decoding targets in one binary; the environment variable `TARGET` selects one.
//!
//! Any input must give a value or an error, without panic, overflow or large allocation. A decoded
//! value must be equal after encoding and decoding it again.

#![no_main]

mod batches;
mod changes;
mod checksums;
mod journal;
mod log;
mod messages;
mod peers;
mod state;
mod tunnel;

use std::alloc::System;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

struct FuzzTarget {
    name: &'static str,
    run: fn(&[u8]),
    /// Bytes that it may allocate in total, even if they are freed: per byte of the input, and in
    /// addition.
    heap: (usize, usize),
}

static TARGETS: &[FuzzTarget] = &[
    FuzzTarget {
        name: "messages",
        run: messages::run,
        heap: (40, 256 << 10),
    },
    FuzzTarget {
        name: "batches",
        run: batches::run,
        heap: (40, 256 << 10),
    },
    FuzzTarget {
        name: "peers",
        run: peers::run,
        heap: (40, 256 << 10),
    },
    FuzzTarget {
        name: "log",
        run: log::run,
        heap: (0, 32 << 20),
    },
    FuzzTarget {
        name: "journal",
        run: journal::run,
        heap: (0, 64 << 20),
    },
    FuzzTarget {
        name: "state",
        run: state::run,
        heap: (64, 4 << 20),
    },
    FuzzTarget {
        name: "tunnel",
        run: tunnel::run,
        heap: (16, 256 << 10),
    },
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "websocket",
        run: quorate_gateway::fuzz_websocket,
        heap: (512, 256 << 10),
    },
    // The position in partition 16,384 takes 128 KiB.
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "http",
        run: quorate_gateway::fuzz_http,
        heap: (4096, 4 << 20),
    },
    // Each gzip member, of at least 20 bytes, gets a new decoder.
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "ingest",
        run: quorate_gateway::fuzz_ingest,
        heap: (8192, 16 << 20),
    },
    // The name of a nested claim repeats those of all claims around it.
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "tokens",
        run: quorate_gateway::fuzz_tokens,
        heap: (8192, 256 << 10),
    },
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "cookies",
        run: quorate_gateway::fuzz_cookies,
        heap: (512, 64 << 10),
    },
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "spool",
        run: quorate::fuzz_spool,
        heap: (1024, 4 << 20),
    },
    // LZ4 expands a byte to at most 255.
    #[cfg(fuzzing)]
    FuzzTarget {
        name: "backup",
        run: |input| _ = quorate_copy::fuzz_backup(input),
        heap: (4096, 4 << 20),
    },
];

static TARGET: LazyLock<&FuzzTarget> = LazyLock::new(|| {
    let name = std::env::var("TARGET").expect("TARGET names the target");
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| panic!("unknown target {name}"))
});

fuzz_target!(|input: &[u8]| {
    let target = *TARGET;
    let region = Region::new(HEAP);
    (target.run)(input);
    let used = region.change().bytes_allocated;
    let (each, all) = target.heap;
    let allowed = input.len() * each + all;
    assert!(
        used <= allowed,
        "{used} bytes allocated for {} of input",
        input.len()
    );
});
