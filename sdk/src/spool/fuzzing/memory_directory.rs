//! The directory of a spool in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::spool::directory::{SpoolDirectory, SpoolFile};

#[derive(Debug, Default)]
pub(super) struct MemoryDirectory(Mutex<BTreeMap<String, MemoryFile>>);

#[derive(Debug, Clone, Default)]
pub(super) struct MemoryFile(pub(super) Arc<Mutex<Vec<u8>>>);

impl MemoryDirectory {
    /// The file with this name, which is created if it is missing.
    pub(super) fn file(&self, name: &str) -> MemoryFile {
        self.0.lock().entry(name.to_owned()).or_default().clone()
    }
}

impl SpoolDirectory for MemoryDirectory {
    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        Ok(Box::new(()))
    }

    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let files = self.0.lock();
        let listed = files
            .iter()
            .map(|(name, file)| (name.clone(), file.0.lock().len() as u64));
        Ok(listed.collect())
    }

    fn open(&self, name: &str, for_writing: bool) -> io::Result<Box<dyn SpoolFile>> {
        if !for_writing && !self.0.lock().contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Box::new(self.file(name)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let removed = self.0.lock().remove(name);
        removed
            .map(drop)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn sync_names(&self) -> io::Result<()> {
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}

fn index(position: u64) -> usize {
    usize::try_from(position).expect("a file in memory")
}

impl SpoolFile for MemoryFile {
    fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let content = self.0.lock();
        let mut rest = content.get(index(position)..).unwrap_or_default();
        io::Read::read(&mut rest, buffer)
    }

    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        let mut cursor = io::Cursor::new(&mut *content);
        cursor.set_position(position);
        io::Write::write_all(&mut cursor, bytes)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.lock().resize(index(len), 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
