//! Makes flushes fail or wait on demand, with a library that is compiled and preloaded into the
//! broker.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::plan::ClusterPlan;

/// Fails every flush with EIO while the file named in `QRT_SYNC_FAILS` exists, or waits if it is
/// not empty. While the file in `QRT_SYNC_TIME` exists, a flush only sleeps, for as many
/// milliseconds as that file has bytes.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static int fails(void) {
    const char *trigger = getenv("QRT_SYNC_FAILS");
    struct stat found;
    while (trigger && stat(trigger, &found) == 0) {
        if (found.st_size == 0) {
            return 1;
        }
        usleep(1000);
    }
    return 0;
}

static int is_simulated(void) {
    const char *time = getenv("QRT_SYNC_TIME");
    struct stat found;
    if (!time || stat(time, &found) != 0) {
        return 0;
    }
    usleep(found.st_size * 1000);
    return 1;
}

#define SYNC(name)                                            \
    int name(int file) {                                      \
        int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, #name); \
        if (fails()) {                                        \
            errno = EIO;                                      \
            return -1;                                        \
        }                                                     \
        return is_simulated() ? 0 : next(file);               \
    }

SYNC(fsync)
SYNC(fdatasync)
"#;

/// The library, and the file that activates the fault.
#[derive(Debug)]
pub struct SyncFault {
    library: PathBuf,
    trigger: PathBuf,
}

impl SyncFault {
    /// Compiles the library.
    ///
    /// # Errors
    /// This machine cannot compile or preload it; the text says why.
    pub fn prepare(dir: &Path) -> Result<Self, String> {
        if !cfg!(target_os = "linux") {
            return Err("only Linux preloads the library".to_owned());
        }

        let source = dir.join("sync_fault.c");
        let library = dir.join("sync_fault.so");
        fs::write(&source, SOURCE).unwrap();
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .args([&library, &source])
            .arg("-ldl")
            .output();
        match compiled {
            Ok(output) if output.status.success() => Ok(Self {
                library,
                trigger: dir.join("sync_fails"),
            }),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
            Err(error) => Err(format!("cc: {error}")),
        }
    }

    /// Preloads the library into one broker.
    #[must_use]
    pub fn install_on(&self, plan: ClusterPlan, id: u16) -> ClusterPlan {
        plan.with_variable(id, "LD_PRELOAD", &self.library)
            .with_variable(id, "QRT_SYNC_FAILS", &self.trigger)
    }

    /// Preloads the library into a command, for [`set_flush_ms`](Self::set_flush_ms).
    pub fn preload(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library);
        command.env("QRT_SYNC_TIME", self.trigger.with_extension("time"));
    }

    /// Makes every flush take this time from now on, whatever the speed of the real disk.
    pub fn set_flush_ms(&self, milliseconds: usize) {
        fs::write(self.trigger.with_extension("time"), vec![0; milliseconds]).unwrap();
    }

    /// Makes every flush fail from now on.
    pub fn activate(&self) {
        fs::write(&self.trigger, "").unwrap();
    }

    /// Makes every flush wait from now on.
    pub fn hold(&self) {
        let written = self.trigger.with_extension("new");
        fs::write(&written, "wait").unwrap();
        fs::rename(written, &self.trigger).unwrap();
    }

    /// Lets flushes succeed again.
    pub fn deactivate(&self) {
        fs::remove_file(&self.trigger).unwrap();
    }
}
