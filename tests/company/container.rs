//! Gives brokers a memory limit and a slow disk from outside, so that any release can be tested.
//!
//! Nothing enforces the limit, which would need root. The test compares it with the peak instead.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::ClusterPlan;

use crate::size::Size;

pub(crate) const BROKERS: u16 = 3;

/// Preloads `container.c` into all brokers. The error says what this machine lacks.
pub(crate) fn install(mut plan: ClusterPlan, size: Size) -> Result<ClusterPlan, String> {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        return Err("it needs Linux with glibc".to_owned());
    }
    for needed in ["/proc/thread-self/io", "/proc/self/cgroup"] {
        fs::read(needed).map_err(|error| format!("{needed}: {error}"))?;
    }
    let [source, library, limit] =
        ["container.c", "container.so", "memory-limit"].map(|name| plan.dir().join(name));
    fs::write(&source, include_str!("container.c")).unwrap();
    fs::write(&limit, size.memory_bytes.to_string()).unwrap();
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-pthread", "-O1", "-o"])
        .args([&library, &source])
        .output()
        .map_err(|error| format!("cc: {error}"))?;
    assert!(compiled.status.success(), "{compiled:?}");
    for id in 1..=BROKERS {
        let flushed = flushed_file(plan.dir(), id);
        fs::write(&flushed, [0; 8]).unwrap();
        plan = plan
            .with_variable(id, "LD_PRELOAD", &library)
            .with_variable(id, "QRT_LIMIT_FILE", &limit)
            .with_variable(id, "QRT_DISK_RATE", size.disk_rate.to_string())
            .with_variable(id, "QRT_FLUSHED_FILE", flushed);
    }
    Ok(plan)
}

/// The bytes that a disk has flushed so far, as the mean of all brokers.
pub(crate) fn flushed_bytes(dir: &Path) -> u64 {
    let files = (1..=BROKERS).map(|id| fs::read(flushed_file(dir, id)).unwrap());
    let counts = files.map(|bytes| u64::from_ne_bytes(bytes.try_into().unwrap()));
    counts.sum::<u64>() / u64::from(BROKERS)
}

fn flushed_file(dir: &Path, id: u16) -> PathBuf {
    dir.join(format!("flushed-{id}"))
}
