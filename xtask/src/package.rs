//! `cargo xtask package`: runs the script that builds a package.

use std::path::Path;

use crate::task;
use crate::task::{Result, Task};

/// The action is a script, and the arguments that come before the output directory.
pub(crate) const PACKAGES: &[Task<(&str, &str)>] = &[
    Task {
        name: "deb",
        about: "Debian packages of the broker and the C library",
        action: ("packaging/build-deb", ""),
    },
    Task {
        name: "image",
        about: "a container image, as an OCI archive; needs buildah",
        action: ("packaging/build-image", ""),
    },
    Task {
        name: "wheel",
        about: "the Python wheel",
        action: ("python/build.sh", "--out"),
    },
    Task {
        name: "pgo",
        about: "`quorate` with profile-guided optimisation; needs llvm-tools",
        action: ("packaging/build-pgo", ""),
    },
];

pub(crate) fn run(name: &str, directory: &Path) -> Result {
    for package in task::select(PACKAGES.iter(), &[name])? {
        let (script, arguments) = package.action;
        task::run(task::command(task::root().join(script), arguments).arg(directory))?;
    }
    Ok(())
}
