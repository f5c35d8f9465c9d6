//! The machines and systems that packages are built for.

use std::fmt;

use crate::task;
use crate::task::Result;

/// Packages for glibc run from version 2.28 on: RHEL 8, Debian 10 and Ubuntu 20.04.
pub(super) const GLIBC_MINOR: u32 = 28;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum System {
    Glibc,
    Musl,
    MacOs,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Target {
    pub(super) machine: &'static str,
    pub(super) system: System,
}

impl Target {
    fn all() -> impl Iterator<Item = Self> {
        [System::Glibc, System::Musl, System::MacOs]
            .into_iter()
            .flat_map(|system| ["x86_64", "aarch64"].map(|machine| Self { machine, system }))
    }

    pub(super) fn parse(triple: &str) -> Result<Self> {
        let found = Self::all().find(|target| target.to_string() == triple);
        found.ok_or_else(|| {
            let known: Vec<_> = Self::all().map(|target| target.to_string()).collect();
            format!("no package for {triple}; expected {}", known.join(", ")).into()
        })
    }

    pub(super) fn host() -> Result<Self> {
        Self::parse(task::output(&mut task::command("rustc", "--print host-tuple"))?.trim())
    }

    /// The target of a profile-guided build on `host`, which must run the instrumented command.
    pub(super) fn for_training(wanted: Option<Self>, host: Self) -> Result<Self> {
        let target = wanted.unwrap_or(host);
        if target != host || host.system != System::Glibc {
            return Err(format!(
                "--profile pgo builds only for this machine, on Linux with glibc; \
                 use --profile dist for {target}"
            )
            .into());
        }
        Ok(target)
    }

    /// The name of the shared library.
    pub(super) fn library(self) -> &'static str {
        match self.system {
            System::Glibc | System::Musl => "libquorate.so",
            System::MacOs => "libquorate.dylib",
        }
    }

    /// Whether a wheel with this platform tag runs on every Linux that the target promises.
    pub(super) fn fits(self, tag: &str) -> bool {
        let Some(system) = tag.strip_suffix(&format!("_{}", self.machine)) else {
            return false;
        };
        match self.system {
            System::Glibc => system
                .strip_prefix("manylinux_2_")
                .is_some_and(|minor| minor.parse().is_ok_and(|minor: u32| minor <= GLIBC_MINOR)),
            System::Musl => system == "musllinux_1_2",
            System::MacOs => false,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let system = match self.system {
            System::Glibc => "unknown-linux-gnu",
            System::Musl => "unknown-linux-musl",
            System::MacOs => "apple-darwin",
        };
        write!(formatter, "{}-{system}", self.machine)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn training_needs_the_target_to_be_the_glibc_host() {
        let glibc = Target::parse("x86_64-unknown-linux-gnu").unwrap();
        assert_eq!(Target::for_training(None, glibc).unwrap(), glibc);
        assert_eq!(Target::for_training(Some(glibc), glibc).unwrap(), glibc);

        for other in Target::all().filter(|target| *target != glibc) {
            assert!(Target::for_training(Some(other), glibc).is_err(), "{other}");
        }
        for host in Target::all().filter(|target| target.system != System::Glibc) {
            assert!(Target::for_training(None, host).is_err(), "{host}");
        }
    }

    #[test]
    fn tag_beyond_the_promised_system_does_not_fit() {
        let glibc = Target::parse("aarch64-unknown-linux-gnu").unwrap();
        assert!(glibc.fits("manylinux_2_17_aarch64") && glibc.fits("manylinux_2_28_aarch64"));
        for tag in [
            "manylinux_2_29_aarch64",
            "manylinux_2_28_x86_64",
            "linux_aarch64",
        ] {
            assert!(!glibc.fits(tag), "{tag}");
        }
        let musl = Target::parse("x86_64-unknown-linux-musl").unwrap();
        assert!(musl.fits("musllinux_1_2_x86_64") && !musl.fits("manylinux_2_17_x86_64"));
    }
}
