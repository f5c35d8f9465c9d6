//! The parameters of a run, from environment variables.

use std::env;
use std::time::Duration;

/// A broker's fixed costs do not shrink with the fleet.
const MEMORY_MIB_MIN: u32 = 256;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// `COMPANY_PERCENT`: the share of the full size.
    pub(crate) percent: u32,
    /// `COMPANY_MEMORY_MIB`: the container of each broker.
    pub(crate) memory_bytes: u64,
    /// `COMPANY_DISK_MB`: what each disk writes in a second.
    pub(crate) disk_rate: u64,
}

impl Size {
    pub(crate) fn from_env(full_memory_mib: u32) -> Self {
        let percent = variable("COMPANY_PERCENT", 10);
        let memory_mib = (full_memory_mib * percent / 100).max(MEMORY_MIB_MIN);
        Self {
            percent,
            memory_bytes: u64::from(variable("COMPANY_MEMORY_MIB", memory_mib)) << 20,
            disk_rate: u64::from(variable("COMPANY_DISK_MB", 10)) * 1_000_000,
        }
    }

    /// This run's share of a number, rounded up.
    pub(crate) fn of(self, full: u32) -> u32 {
        (full * self.percent).div_ceil(100)
    }

    pub(crate) fn seconds(self, full: u32, least: u32) -> Duration {
        Duration::from_secs(self.of(full).max(least).into())
    }

    /// Ends a step that is stuck, so that the later ones still run. Longer than a delivery timeout.
    pub(crate) fn step_limit(self) -> Duration {
        self.seconds(240, 60)
    }

    /// `COMPANY_IMPORTERS`. Each buffers 32 MiB, and by default the disks write all these buffers
    /// in half a delivery timeout. So only the broker's queue can cause an unknown outcome.
    pub(crate) fn importers(self) -> u32 {
        variable("COMPANY_IMPORTERS", self.of(4).max(2))
    }
}

/// `COMPANY_PHASES`: some of these names, separated by commas.
pub(crate) fn selected_phases(all: &[&'static str]) -> Vec<&'static str> {
    let Ok(names) = env::var("COMPANY_PHASES") else {
        return all.to_vec();
    };
    let names: Vec<_> = names.split(',').collect();
    let known = names.iter().all(|name| all.contains(name));
    assert!(known, "COMPANY_PHASES takes only {all:?}");
    all.iter()
        .copied()
        .filter(|phase| names.contains(phase))
        .collect()
}

fn variable(name: &str, default: u32) -> u32 {
    let value = env::var(name).map_or(default, |text| text.parse().expect(name));
    assert!(value > 0, "{name} must be above 0");
    value
}
