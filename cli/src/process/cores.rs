//! How many cores a broker can use on this machine, and the threads that follow from that.

use std::num::NonZero;
use std::{env, thread};

use quorate_broker::Environment;

/// Replaces the number of cores. A local cluster gives each broker its share in this way, and tests
/// imitate a larger host.
pub(crate) const CORES_VARIABLE: &str = "QRT_CORES";
/// The allocator keeps freed memory for each thread, outside of the broker's account.
const MEMORY_PER_THREAD: u64 = 256 << 20;
/// With fewer cores, passing work between threads costs more than it gains.
const CORES_MIN: usize = 4;
/// With more threads, the one that runs sessions and Raft is the limit.
const THREADS_MAX: usize = 8;

/// The cores that this process may use, and for whose threads it has memory.
pub(crate) fn usable() -> usize {
    let given = env::var(CORES_VARIABLE).ok();
    let given = given.and_then(|text| text.parse().ok());
    let cores = given.unwrap_or_else(|| thread::available_parallelism().map_or(1, NonZero::get));
    within_memory(cores, Environment::machine().memory.get())
}

fn within_memory(cores: usize, memory_bytes: u64) -> usize {
    cores.min(usize::try_from(memory_bytes / MEMORY_PER_THREAD).unwrap_or(usize::MAX))
}

/// The default of `node.threads`.
pub(crate) fn default_threads(cores: usize) -> usize {
    if cores < CORES_MIN {
        1
    } else {
        cores.min(THREADS_MAX)
    }
}

/// The threads that run the gateway's tasks, for a value of `node.threads`.
pub(crate) fn gateway_threads(node_threads: usize) -> usize {
    (node_threads / 2).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_cores_from_four_to_eight() {
        let cores = [0, 1, 2, 3, 4, 8, 9, 16, 64];
        assert_eq!(cores.map(default_threads), [1, 1, 1, 1, 4, 8, 8, 8, 8]);
    }

    #[test]
    fn small_container_on_a_large_host_gets_fewer_threads() {
        for (mib, threads) in [(128, 1), (1023, 1), (1024, 4), (2047, 7), (2048, 8)] {
            assert_eq!(
                default_threads(within_memory(64, mib << 20)),
                threads,
                "{mib} MiB"
            );
        }
    }
}
