//! The names and bytes of a simulated volume, each in two versions: as processes see them, and as
//! they would be after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use quorate_protocol::internal::SplitMix;

use super::pages::Pages;
use crate::file::DirEntry;
use crate::layout::in_memory;

/// After a crash, each block of this size of an unsynced write is either written or not.
const BLOCK: usize = 512;

/// What remains after a crash of changes that were not synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Crash {
    /// All of them: only the process crashed, not the machine.
    Process,
    /// None of them.
    Synced,
    /// Some blocks, and the first changes of each directory, chosen by a seed.
    Seeded(u64),
}

/// A change of a file that is not synced yet.
#[derive(Clone, Debug)]
pub(crate) enum FileChange {
    Write(u64, Pages),
    SetLen(u64),
}

/// The bytes of a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inode {
    pub(crate) data: Pages,
    durable: Pages,
    pending: Vec<FileChange>,
    /// Number of open handles.
    opened: usize,
}

impl Inode {
    pub(crate) fn read(&self, buffer: &mut [u8], position: u64) -> usize {
        let mut count = 0;
        for part in self.data.parts(in_memory(position), buffer.len()) {
            let free = buffer.split_at_mut(count).1;
            free.split_at_mut(part.len()).0.copy_from_slice(part);
            count += part.len();
        }
        count
    }

    /// Up to `len` of the bytes that the device has.
    pub(crate) fn read_durable(&self, position: u64, len: usize) -> Vec<u8> {
        self.durable.read(in_memory(position), len)
    }

    pub(crate) const fn is_flushed(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn growth(&self, position: u64, len: usize) -> usize {
        let end = usize::try_from(position)
            .unwrap_or(usize::MAX)
            .saturating_add(len);
        end.saturating_sub(self.data.len())
    }

    pub(crate) fn apply(&mut self, change: FileChange) {
        change.apply_to(&mut self.data);
        self.pending.push(change);
    }

    pub(crate) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply_to(&mut self.durable);
        }
    }

    /// Drops the cached bytes of a synced file, also those that a failed write-back left.
    pub(crate) fn evict(&mut self) {
        let len = self.data.len();
        self.data.clone_from(&self.durable);
        self.data.resize(len);
    }

    /// Drops unsynced changes, as a failed write-back does: the pages become clean, but their bytes
    /// never reach the device.
    pub(crate) fn lose_pending(&mut self) {
        self.pending.clear();
    }

    fn crash(&mut self, crash: Crash, draw: &mut CoinFlips) {
        let pending = std::mem::take(&mut self.pending);
        match crash {
            Crash::Process => {
                self.pending = pending;
                return;
            }
            Crash::Synced => {}
            Crash::Seeded(_) => {
                for change in pending {
                    change.survive_in(&mut self.durable, draw);
                }
            }
        }
        self.data.clone_from(&self.durable);
    }
}

impl FileChange {
    fn apply_to(&self, bytes: &mut Pages) {
        match self {
            Self::SetLen(len) => bytes.resize(in_memory(*len)),
            Self::Write(position, new) => {
                let mut at = in_memory(*position);
                bytes.resize(bytes.len().max(at + new.len()));
                for part in new.parts(0, new.len()) {
                    bytes.write(at, part);
                    at += part.len();
                }
            }
        }
    }

    /// Applies the part of the change that survives a crash: any subset of the blocks of a write,
    /// or all or nothing of a change of length. Independent coins would never leave a long run of
    /// blocks, so half of the writes keep all blocks up to one, and lose either that block or all
    /// from there on.
    fn survive_in(&self, bytes: &mut Pages, draw: &mut CoinFlips) {
        let Self::Write(position, new) = self else {
            if draw.coin() {
                self.apply_to(bytes);
            }
            return;
        };
        let mut at = *position;
        let new = new.read(0, new.len());
        let mut rest = new.as_slice();
        let first_lost = draw.coin().then(|| draw.below(new.len() / BLOCK + 2));
        let keeps_later = draw.coin();
        let mut block = 0;
        while !rest.is_empty() {
            let in_block = usize::try_from(at % BLOCK as u64).unwrap_or_default();
            let (part, later) = rest.split_at((BLOCK - in_block).min(rest.len()));
            let survives = match first_lost {
                Some(lost) => block < lost || (block > lost && keeps_later),
                None => draw.coin(),
            };
            if survives {
                bytes.write(in_memory(at), part);
            }
            block += 1;
            at = at.saturating_add(part.len() as u64);
            rest = later;
        }
    }
}

/// Pseudo-random coin flips from a seed.
#[derive(Debug)]
struct CoinFlips(SplitMix);

impl CoinFlips {
    fn below(&mut self, bound: usize) -> usize {
        in_memory(self.next() % bound as u64)
    }

    fn next(&mut self) -> u64 {
        self.0.draw()
    }

    fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

/// What a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum InodeRef {
    File(u64),
    Dir,
}

impl InodeRef {
    fn file(&self) -> Option<u64> {
        match self {
            Self::File(id) => Some(*id),
            Self::Dir => None,
        }
    }
}

/// A change of names in one directory that is not synced yet.
#[derive(Clone, Debug)]
struct NameChange {
    dir: PathBuf,
    set: Vec<(PathBuf, Option<InodeRef>)>,
}

/// All names and files of a volume.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    inodes: BTreeMap<u64, Inode>,
    next_id: u64,
    names: BTreeMap<PathBuf, InodeRef>,
    durable: BTreeMap<PathBuf, InodeRef>,
    pending: Vec<NameChange>,
}

impl Disk {
    pub(crate) fn inode(&self, path: &Path) -> Option<&Inode> {
        match self.names.get(&plain(path)) {
            Some(InodeRef::File(id)) => self.inodes.get(id),
            _ => None,
        }
    }

    pub(crate) fn by_id(&mut self, id: u64) -> Option<&mut Inode> {
        self.inodes.get_mut(&id)
    }

    /// Opens a file; [`Disk::close`] ends the handle.
    pub(crate) fn open(&mut self, path: &Path) -> io::Result<u64> {
        let id = self.id(path)?;
        let inode = self.inodes.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        inode.opened += 1;
        Ok(id)
    }

    pub(crate) fn close(&mut self, id: u64) {
        if let Some(inode) = self.inodes.get_mut(&id) {
            inode.opened = inode.opened.saturating_sub(1);
            if !self.names.values().any(|node| node.file() == Some(id)) {
                self.drop_unreachable();
            }
        }
    }

    fn id(&self, path: &Path) -> io::Result<u64> {
        match self.names.get(&plain(path)) {
            Some(InodeRef::File(id)) => Ok(*id),
            Some(InodeRef::Dir) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        let path = plain(path);
        path.as_os_str().is_empty() || self.names.contains_key(&path)
    }

    pub(crate) fn create(&mut self, path: &Path) -> io::Result<()> {
        let path = self.vacant(path)?;
        self.next_id += 1;
        self.inodes.insert(self.next_id, Inode::default());
        self.change(vec![(path, Some(InodeRef::File(self.next_id)))]);
        Ok(())
    }

    pub(crate) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        let path = self.vacant(path)?;
        self.change(vec![(path, Some(InodeRef::Dir))]);
        Ok(())
    }

    fn vacant(&self, path: &Path) -> io::Result<PathBuf> {
        if self.exists(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let parent = parent(path);
        let parent_is_dir =
            parent.as_os_str().is_empty() || self.names.get(&parent) == Some(&InodeRef::Dir);
        if parent_is_dir {
            Ok(plain(path))
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// Renaming a directory moves everything in it, atomically.
    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let from = plain(from);
        let to = plain(to);
        let below = self.names.range(from.clone()..);
        let moved: Vec<_> = below
            .take_while(|(name, _)| name.starts_with(&from))
            .map(|(name, node)| (name.clone(), *node))
            .collect();
        let named = moved.first().filter(|(name, _)| *name == from);
        let (_, node) = *named.ok_or(io::ErrorKind::NotFound)?;
        let inside = moved.iter().filter_map(|(name, node)| {
            let rest = name.strip_prefix(&from).ok()?;
            (name != &from).then(|| (to.join(rest), Some(*node)))
        });
        let mut changes: Vec<_> = moved.iter().map(|(name, _)| (name.clone(), None)).collect();
        changes.extend(inside);
        changes.push((to, Some(node)));
        self.change(changes);
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.id(path)?;
        self.change(vec![(plain(path), None)]);
        Ok(())
    }

    pub(crate) fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        if !self.list(path)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.change(vec![(plain(path), None)]);
        Ok(())
    }

    pub(crate) fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        if !self.exists(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let dir = plain(path);
        // Paths are ordered by their components, so all that is below a directory follows it.
        let inside = self
            .names
            .range(dir.clone()..)
            .take_while(|(name, _)| name.starts_with(&dir))
            .filter(|(name, _)| name.parent() == Some(&dir));
        Ok(inside
            .map(|(name, node)| DirEntry {
                name: name
                    .file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
                is_dir: *node == InodeRef::Dir,
                len: self.inode(name).map_or(0, |inode| inode.data.len() as u64),
            })
            .collect())
    }

    pub(crate) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        if !self.exists(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let dir = plain(path);
        // The removal of a directory is never durable before that of its files, which would
        // otherwise be kept for ever.
        let own = self.pending.iter().filter(|change| change.dir == dir);
        let removed: BTreeSet<_> = own
            .filter_map(|change| match change.set.as_slice() {
                [(path, None)] if !self.names.contains_key(path) => Some(path.clone()),
                _ => None,
            })
            .collect();
        let (now, later) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition::<Vec<_>, _>(|change| change.dir == dir || removed.contains(&change.dir));
        self.pending = later;
        // The search takes long on a disk with many files, and most changes only add or move one.
        let mut has_unlinked = false;
        for change in now {
            let before = change
                .set
                .iter()
                .filter_map(|(path, _)| self.durable.get(path)?.file());
            let after = change
                .set
                .iter()
                .filter_map(|(_, node)| node.as_ref()?.file());
            has_unlinked |= !before.collect::<BTreeSet<_>>().is_subset(&after.collect());
            set(&mut self.durable, change.set);
        }
        if has_unlinked {
            self.drop_unreachable();
        }
        Ok(())
    }

    pub(crate) fn plant(&mut self, path: &Path, bytes: &[u8]) {
        let id = match self.id(path) {
            Ok(id) => id,
            Err(_) => self.next_id + 1,
        };
        self.next_id = self.next_id.max(id);
        let inode = self.inodes.entry(id).or_default();
        inode.data = Pages::default();
        inode.data.write(0, bytes);
        inode.durable.clone_from(&inode.data);
        inode.pending.clear();
        self.names.insert(plain(path), InodeRef::File(id));
        self.durable.insert(plain(path), InodeRef::File(id));
    }

    fn change(&mut self, changes: Vec<(PathBuf, Option<InodeRef>)>) {
        let dir = changes
            .last()
            .map(|(path, _)| parent(path))
            .unwrap_or_default();
        set(&mut self.names, changes.clone());
        self.pending.push(NameChange { dir, set: changes });
    }

    pub(crate) fn crash(&mut self, crash: Crash) {
        let seed = if let Crash::Seeded(seed) = crash {
            seed
        } else {
            0
        };
        let mut draw = CoinFlips(SplitMix::new(seed));
        for inode in self.inodes.values_mut() {
            inode.crash(crash, &mut draw);
            inode.opened = 0;
        }
        if crash != Crash::Process {
            let pending = std::mem::take(&mut self.pending);
            if crash != Crash::Synced {
                self.keep_prefixes(pending, &mut draw);
            }
            self.drop_orphans();
        }
        self.drop_unreachable();
    }

    /// Of the ordered changes of each directory, a prefix becomes durable and the rest is lost.
    fn keep_prefixes(&mut self, pending: Vec<NameChange>, draw: &mut CoinFlips) {
        let mut ended: Vec<PathBuf> = Vec::new();
        for change in pending {
            if ended.contains(&change.dir) {
                continue;
            }
            if draw.coin() {
                set(&mut self.durable, change.set);
            } else {
                ended.push(change.dir);
            }
        }
    }

    /// Drops durable names whose directory is not durable.
    fn drop_orphans(&mut self) {
        let durable = std::mem::take(&mut self.durable);
        for (path, node) in durable {
            let parent = parent(&path);
            if parent.as_os_str().is_empty() || self.durable.contains_key(&parent) {
                self.durable.insert(path, node);
            }
        }
        self.names.clone_from(&self.durable);
    }

    /// Frees files that have no open handle and no name, neither now nor after a crash.
    fn drop_unreachable(&mut self) {
        let changed = self
            .pending
            .iter()
            .flat_map(|change| &change.set)
            .filter_map(|(_, node)| node.as_ref());
        let nodes = self.names.values().chain(self.durable.values());
        let named: BTreeSet<_> = nodes.chain(changed).filter_map(InodeRef::file).collect();
        self.inodes
            .retain(|id, inode| inode.opened > 0 || named.contains(id));
    }
}

fn set(names: &mut BTreeMap<PathBuf, InodeRef>, changes: Vec<(PathBuf, Option<InodeRef>)>) {
    for (path, node) in changes {
        match node {
            Some(node) => names.insert(path, node),
            None => names.remove(&path),
        };
    }
}

/// The path without `.` and without the leading slash.
fn plain(path: &Path) -> PathBuf {
    path.components()
        .filter(|part| matches!(part, Component::Normal(_)))
        .collect()
}

fn parent(path: &Path) -> PathBuf {
    let mut path = plain(path);
    path.pop();
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk with a durable file that was removed but is still open.
    fn opened_and_removed() -> (Disk, u64) {
        let path = Path::new("a");
        let mut disk = Disk::default();
        disk.create(path).unwrap();
        disk.sync_dir(Path::new(".")).unwrap();
        let id = disk.open(path).unwrap();
        disk.remove(path).unwrap();
        (disk, id)
    }

    #[test]
    fn removed_file_is_freed_after_close_once_its_removal_is_synced() {
        let (mut disk, id) = opened_and_removed();
        disk.sync_dir(Path::new(".")).unwrap();
        assert!(disk.by_id(id).is_some());
        disk.close(id);
        assert!(disk.by_id(id).is_none());
    }

    #[test]
    fn files_of_a_removed_directory_are_freed() {
        let (mut disk, dir, file) = (Disk::default(), Path::new("d"), Path::new("d/f"));
        disk.create_dir(dir).unwrap();
        disk.create(file).unwrap();
        disk.sync_dir(dir).unwrap();
        disk.remove(file).unwrap();
        disk.remove_dir(dir).unwrap();
        disk.inodes.values_mut().for_each(|inode| inode.opened = 0);
        disk.sync_dir(Path::new(".")).unwrap();
        assert!(disk.inodes.is_empty() && disk.pending.is_empty());
    }

    #[test]
    fn removed_file_is_kept_until_its_removal_is_synced() {
        let (mut disk, id) = opened_and_removed();
        disk.close(id);
        assert!(disk.by_id(id).is_some());
        disk.sync_dir(Path::new(".")).unwrap();
        assert!(disk.by_id(id).is_none());
    }
}
