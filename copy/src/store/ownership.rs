//! Gives new files the owner and the mode of the backup, so that a command that runs as root does
//! not lock out the writer.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

const GROUP_READS: u32 = 0o040;
const OTHERS_READ: u32 = 0o004;

/// Makes a new file like `model`.
pub(super) fn adopt_file(file: &File, model: &Metadata) -> io::Result<()> {
    adopt(file, &file.metadata()?, model, model.mode() & 0o777)
}

/// Opens a new directory to those who may use both the backup's `root` and the file `model`. Its
/// parent says nothing, because another write may have just created that.
pub(super) fn adopt_directory(path: &Path, root: &Path, model: &Metadata) -> io::Result<()> {
    let directory = File::open(path)?;
    let (own, named) = (directory.metadata()?, fs::symlink_metadata(path)?);
    // Root must not give away what a link of the backup's owner points to.
    if (own.dev(), own.ino()) != (named.dev(), named.ino()) {
        return Err(io::Error::other("a new directory was replaced"));
    }
    let searchable = (model.mode() & 0o777) | ((model.mode() & 0o444) >> 2);
    let mode = (own.mode() & 0o7777) | (searchable & fs::metadata(root)?.mode());
    adopt(&directory, &own, model, mode)
}

fn adopt(file: &File, own: &Metadata, model: &Metadata, mode: u32) -> io::Result<()> {
    let (user, group) = (model.uid(), model.gid());
    // Only root can give a file away. Other users share a backup through its mode.
    if (own.uid(), own.gid()) != (user, group)
        && let Err(error) = fchown(file, Some(user), Some(group))
        && mode & OTHERS_READ == 0
    {
        if mode & GROUP_READS != 0 {
            fchown(file, None, Some(group))?;
        } else if own.uid() != user {
            let cause = format!(
                "the backup belongs to the user {user}; run the command as that user or as root: {error}"
            );
            return Err(io::Error::new(error.kind(), cause));
        }
    }
    if own.mode() & 0o7777 != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}
