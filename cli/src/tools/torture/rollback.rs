//! Deletes acknowledged data on purpose: replaces the data of all brokers with an older copy.
//!
//! The copies omit the file by which a broker detects a copied directory, and no guarantee covers
//! them. The checker must find the loss.

use std::fs;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::local::BrokerProcess;
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::InjectedFault;

/// Copies of the brokers' data.
#[derive(Debug)]
pub(super) struct DataCopies {
    /// Pairs of data directory and copy.
    directories: Vec<[PathBuf; 2]>,
}

impl DataCopies {
    /// Stops all brokers, copies their data and restarts them.
    pub(super) async fn take(injector: &mut FaultInjector) -> Result<Self, Failure> {
        let all = kill_all(injector);
        injector.inject(&all).await?;
        let mut directories = Vec::new();
        for data in injector.brokers.iter().map(BrokerProcess::data_dir) {
            let copy = data.with_extension("older");
            copy_dir(data, &copy)?;
            directories.push([data.clone(), copy]);
        }
        injector.undo(&all).await?;
        Ok(Self { directories })
    }

    /// Replaces the data of all brokers with the copies.
    pub(super) async fn restore(self, injector: &mut FaultInjector) -> Result<(), Failure> {
        let all = kill_all(injector);
        injector.inject(&all).await?;
        for [data, copy] in &self.directories {
            fs::remove_dir_all(data).map_err(|error| Failure::file("remove", data, &error))?;
            fs::rename(copy, data).map_err(|error| Failure::file("rename", copy, &error))?;
        }
        injector.undo(&all).await
    }
}

/// A broker uses this file to detect and reject a copied data directory.
const LAST_START: &str = "last_start.json";

fn kill_all(injector: &FaultInjector) -> InjectedFault {
    InjectedFault::Kill(injector.brokers.iter().map(BrokerProcess::id).collect())
}

fn copy_dir(from: &Path, to: &Path) -> Result<(), Failure> {
    fs::create_dir(to).map_err(|error| Failure::file("create", to, &error))?;
    let failed = |error| Failure::file("read", from, &error);
    for entry in fs::read_dir(from).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name() == LAST_START {
            continue;
        }
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().map_err(failed)?.is_dir() {
            copy_dir(&path, &copy)?;
        } else {
            fs::copy(&path, &copy).map_err(|error| Failure::file("copy", &path, &error))?;
        }
    }
    Ok(())
}
