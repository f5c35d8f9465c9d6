//! The limit of open files of this process.

use quorate_net::platform::raise_open_files;
use rustix::process::{Resource, Rlimit};

/// Raises the soft limit to the hard limit, and logs both. Each partition has at least one open
/// file, and the default soft limit of services and shells, often 1,024, exists for programs that
/// use `select`.
pub(crate) fn raise_limit() {
    let Rlimit { current, maximum } = rustix::process::getrlimit(Resource::Nofile);
    let shown = |limit: Option<u64>| {
        limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string())
    };
    let soft = shown(current);
    let hard = shown(maximum);
    match raise_open_files() {
        Ok(None) => {}
        Ok(files) if files == maximum => {
            tracing::info!(soft, hard, "limit of open files raised from soft to hard");
        }
        Ok(Some(files)) => tracing::info!(soft, hard, files, "limit of open files raised"),
        Err(error) => {
            tracing::warn!(soft, hard, %error, "could not raise the limit of open files");
        }
    }
}
