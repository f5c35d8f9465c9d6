//! A file in an empty data directory that permits one start on it, for a service whose arguments are fixed. A disk that is
//! not mounted has no such file.

use std::fs;
use std::io;
use std::path::Path;

use quorate_broker::InitMode;

use crate::failure::Failure;

/// The names of the file, and the options that they stand for.
const MARKS: [(&str, InitMode); 2] = [
    ("rejoin", InitMode::Replace),
    ("first-start", InitMode::Init),
];

/// Permits a start in this mode. The directory must exist.
pub(crate) fn mark(data: &Path, mode: InitMode) -> Result<(), Failure> {
    for (name, _) in MARKS.iter().filter(|(_, marked)| *marked == mode) {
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

/// The mode that is permitted, if the broker has not been ready since.
pub(crate) fn marked(data: &Path) -> Option<InitMode> {
    let mark = MARKS.iter().find(|(name, _)| data.join(name).exists());
    mark.map(|(_, mode)| *mode)
}

/// Makes later starts refuse an empty data directory.
pub(crate) fn end(data: &Path) {
    for file in MARKS.map(|(name, _)| data.join(name)) {
        if file.exists()
            && let Err(error) = fs::remove_file(&file)
        {
            tracing::warn!(file = %file.display(), %error, "cannot remove the permission to start with an empty data directory");
        }
    }
}
