//! A marker file that allows one start on an empty data directory, for a service whose arguments
//! are fixed. An unmounted disk has no marker, so the broker refuses to start on it.

use std::path::Path;
use std::{fs, io};

use quorate_broker::InitMode;
use quorate_broker::config::Config;

use crate::failure::Failure;

/// The names of the marker file, and the start modes that they allow.
const MARKERS: [(&str, InitMode); 2] = [
    ("rejoin", InitMode::Replace),
    ("first-start", InitMode::Init),
];

/// Allows one start in this mode. The directory must exist.
pub(crate) fn mark(data: &Path, mode: InitMode) -> Result<(), Failure> {
    for (name, _) in MARKERS.iter().filter(|(_, marked)| *marked == mode) {
        let file = data.join(name);
        // The directory belongs to the service, so root must not follow a link there.
        if let Err(error) = fs::File::create_new(&file)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(Failure::file("write", &file, &error));
        }
    }
    Ok(())
}

/// The mode of a start for which the command line asks for `asked`.
pub(super) fn mode(config: &Config, asked: InitMode) -> InitMode {
    match (asked, marked(&config.node.data_dir)) {
        (InitMode::Open | InitMode::Init, Some(marked)) => marked,
        (InitMode::Init, None) if !config.node.bootstrap => InitMode::Replace,
        (mode, _) => mode,
    }
}

/// The start mode that a marker allows. The marker is removed once the broker is ready.
pub(crate) fn marked(data: &Path) -> Option<InitMode> {
    let mark = MARKERS.iter().find(|(name, _)| data.join(name).exists());
    mark.map(|(_, mode)| *mode)
}

/// Removes the marker, so that later starts refuse an empty data directory.
pub(crate) fn clear(data: &Path) {
    for file in MARKERS.map(|(name, _)| data.join(name)) {
        if file.exists()
            && let Err(error) = fs::remove_file(&file)
        {
            tracing::warn!(file = %file.display(), %error, "cannot remove the marker file that allows an empty data directory");
        }
    }
}
