//! Caches a cluster's id and broker addresses for later commands and programs, so that they do not
//! depend on a single seed broker and reject another cluster of the same name.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate::KnownCluster;
use quorate::admin::Cluster;
use toml::{Table, Value};

/// The file in a directory that `quorate join` wrote.
const FILE_IN_DIRECTORY: &str = "cluster.toml";
const HEADER: &str = "# Written by the quorate command, which learns it again if it is deleted.\n";

/// A cache file and its content.
#[derive(Clone, Debug)]
pub(crate) struct ClusterCache {
    pub(crate) path: PathBuf,
    pub(crate) content: KnownCluster,
}

impl ClusterCache {
    /// The cache file of a context.
    pub(crate) fn of_context(contexts: &quorate::Contexts, name: &str) -> Self {
        Self {
            path: contexts.known_file(name),
            content: contexts.known(name),
        }
    }

    /// The cache file in an application's certificate directory.
    pub(crate) fn in_directory(directory: &Path) -> Self {
        let path = directory.join(FILE_IN_DIRECTORY);
        let content = KnownCluster::read(&path, "");
        Self { path, content }
    }

    /// Stores the cluster's id and brokers if they have changed.
    pub(crate) fn update(&self, cluster: &Cluster) -> io::Result<()> {
        let addresses = cluster
            .brokers
            .iter()
            .map(|broker| broker.client_address.clone());
        let learnt = KnownCluster {
            learnt_with: self.content.learnt_with.clone(),
            id: cluster.id,
            brokers: addresses.filter(|address| !address.is_empty()).collect(),
        };
        // A different cluster is reached only with an explicit client.cluster_id, and is not
        // cached.
        let is_other = self.content.id.is_some_and(|id| learnt.id != Some(id));
        if learnt == self.content || is_other {
            return Ok(());
        }
        let entries = learnt
            .entries()
            .map(|(key, value)| (key.to_owned(), Value::String(value)));
        write(
            &self.path,
            &format!("{HEADER}{}", Table::from_iter(entries)),
        )
    }
}

/// Removes a cache file. Returns whether it existed.
pub(crate) fn forget(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().unwrap_or_else(|| Path::new("."));
    // With `sudo -E`, root would leave files in a user's directory that the user cannot replace.
    let owner = directory
        .ancestors()
        .find_map(|above| fs::metadata(above).ok());
    if owner.is_some_and(|owner| owner.uid() != rustix::process::geteuid().as_raw()) {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, path))
}
