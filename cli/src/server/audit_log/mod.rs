//! Writes a broker's audit log on a dedicated thread, so that a full disk neither blocks nor stops
//! the broker.
//!
//! The file may be renamed, truncated or deleted at any time; the chain continues in a new one.

mod chain;
mod end_file;

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use quorate_broker::audit::{AuditEvent, AuditLog, CredentialOrigin};

use crate::server::audit_log::chain::{AuditEntry, ChainEnd};
pub(crate) use crate::server::audit_log::chain::{ChainCheck, line_number};
use crate::server::audit_log::end_file::EndFile;

/// The capacity of the event queue. Further events are dropped, and the log records their count.
const WAITING_MAX: usize = 10_000;
/// How much of an existing file is read to find its last line.
const LAST_LINE_BYTES_MAX: u64 = 64 << 10;
/// Only the owner writes; the group may read.
const MODE: u32 = 0o640;

/// A message to the writer thread.
enum WriterTask {
    Event(Box<AuditEntry>),
    /// Called when all earlier events are written.
    Flush(Box<dyn FnOnce() + Send>),
}

/// The audit log of this process.
#[derive(Debug)]
pub(crate) struct AuditFile {
    waiting: mpsc::SyncSender<WriterTask>,
    state: Arc<WriterState>,
}

#[derive(Debug, Default)]
struct WriterState {
    /// The last line could not be written.
    failed: AtomicBool,
    /// How many events were lost since the last line that was written.
    lost: AtomicU64,
}

impl AuditFile {
    /// Opens the file, or creates it. `broker` is the name in each line.
    pub(crate) fn open(path: &Path, broker: &str) -> io::Result<Arc<Self>> {
        let (writer, lost) = FileWriter::open(path, broker)?;
        let (waiting, messages) = mpsc::sync_channel(WAITING_MAX);
        let state = Arc::<WriterState>::default();
        state.lost.store(lost, Ordering::Relaxed);
        let shared = Arc::clone(&state);
        let thread = thread::Builder::new().name("audit".to_owned());
        drop(thread.spawn(move || write_all(messages, writer, &shared))?);
        Ok(Arc::new(Self { waiting, state }))
    }

    /// Checks that [`Self::open`] would succeed. Creates no file, because it would belong to the
    /// user who runs the check.
    pub(crate) fn check(path: &Path) -> io::Result<()> {
        Self::check_name(path)?;
        if path.try_exists()? {
            return read_tail(&mut open(path)?).map(drop);
        }
        Ok(rustix::fs::access(
            path.with_file_name("."),
            rustix::fs::Access::WRITE_OK,
        )?)
    }

    /// Refuses the names of a process's own streams, which are something else in each process.
    pub(crate) fn check_name(path: &Path) -> io::Result<()> {
        let streams = ["/dev/stdout", "/dev/stderr", "/dev/tty", "/dev/fd", "/proc"];
        if streams.iter().any(|stream| path.starts_with(stream)) {
            Err(not_a_file())
        } else {
            Ok(())
        }
    }

    /// Waits until all events are written, but not longer than `time_max`.
    pub(crate) fn finish(&self, time_max: Duration) {
        let (written, wait) = mpsc::sync_channel(1);
        self.flush_then(Box::new(move || {
            // Fails if the waiter has timed out.
            let _ = written.send(());
        }));
        // A full queue or a hanging disk must not keep the process from exiting.
        let _ = wait.recv_timeout(time_max);
    }

    fn enqueue(&self, event: AuditEvent, origin: Option<CredentialOrigin>) {
        let message = WriterTask::Event(Box::new(AuditEntry { event, origin }));
        if self.waiting.try_send(message).is_err() {
            self.state.lost.fetch_add(1, Ordering::Relaxed);
            self.state.failed.store(true, Ordering::Relaxed);
        }
    }
}

impl AuditLog for AuditFile {
    fn write(&self, event: AuditEvent) {
        self.enqueue(event, None);
    }

    fn write_with_origin(&self, event: AuditEvent, origin: &CredentialOrigin) {
        self.enqueue(event, Some(origin.clone()));
    }

    fn flush_then(&self, written: Box<dyn FnOnce() + Send>) {
        // A full queue drops the function, which ends the wait for it.
        drop(self.waiting.try_send(WriterTask::Flush(written)));
    }

    fn has_failed(&self) -> bool {
        self.state.failed.load(Ordering::Relaxed)
    }
}

/// Writes events as they come, until the process ends.
fn write_all(messages: mpsc::Receiver<WriterTask>, mut writer: FileWriter, state: &WriterState) {
    for message in messages {
        match message {
            WriterTask::Event(event) => {
                let lost = state.lost.swap(0, Ordering::Relaxed);
                let written = writer.write(&event, lost);
                let failed = written.is_err();
                if let Err(error) = written {
                    state.lost.fetch_add(lost + 1, Ordering::Relaxed);
                    if !state.failed.load(Ordering::Relaxed) {
                        let path = writer.path.display();
                        tracing::error!(%path, %error, "cannot write the audit log; its lines are lost");
                    }
                }
                state.failed.store(failed, Ordering::Relaxed);
            }
            WriterTask::Flush(written) => written(),
        }
    }
}

/// The open file, and the end of its chain.
#[derive(Debug)]
struct FileWriter {
    path: PathBuf,
    broker: String,
    file: File,
    end: ChainEnd,
    end_file: EndFile,
    /// The last line was written only in part.
    cut: bool,
}

impl FileWriter {
    /// Also returns how many written lines are missing from the end of the file, as after a power
    /// failure.
    fn open(path: &Path, broker: &str) -> io::Result<(Self, u64)> {
        let mut file = open(path)?;
        let tail = read_tail(&mut file)?;
        let mut end_file = EndFile::beside(path);
        let (end, lost) = match (last_whole_line(&tail), end_file.load()) {
            (Some(end), noted) => {
                let lost = noted.map_or(0, |noted| noted.number.saturating_sub(end.number));
                (end, lost)
            }
            (None, Some(noted)) => (noted, 0),
            (None, None) => (end_of_rotated(path).unwrap_or_default(), 0),
        };
        if lost == 0 {
            end_file.save(&end);
        }
        let writer = Self {
            path: path.to_owned(),
            broker: broker.to_owned(),
            file,
            end,
            end_file,
            cut: tail.last().is_some_and(|last| *last != b'\n'),
        };
        Ok((writer, lost))
    }

    fn write(&mut self, event: &AuditEntry, lost: u64) -> io::Result<()> {
        if self.was_renamed() {
            self.file = open(&self.path)?;
            self.cut = false;
        }
        let (line, end) = self.end.next(&self.broker, event, lost);
        let text = if self.cut {
            format!("\n{line}\n")
        } else {
            format!("{line}\n")
        };
        let written = self.file.write_all(text.as_bytes());
        self.cut = written.is_err();
        // A line that lacks only its line break is part of the chain.
        if self.cut && !read_tail(&mut self.file).is_ok_and(|tail| tail.ends_with(line.as_bytes()))
        {
            return written;
        }
        self.end_file.save(&end);
        self.end = end;
        Ok(())
    }

    fn was_renamed(&self) -> bool {
        let identity =
            |data: io::Result<std::fs::Metadata>| data.map(|data| (data.dev(), data.ino())).ok();
        identity(std::fs::metadata(&self.path)) != identity(self.file.metadata())
    }
}

fn not_a_file() -> io::Error {
    let message = "it is a stream, and the broker reads the end of the log to continue its hash chain; name a regular file";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn open(path: &Path) -> io::Result<File> {
    AuditFile::check_name(path)?;
    if path
        .metadata()
        .is_ok_and(|found| found.file_type().is_fifo())
    {
        return Err(not_a_file());
    }
    let mut options = OpenOptions::new();
    options
        .read(true)
        .append(true)
        .create(true)
        .mode(MODE)
        .open(path)
}

fn read_tail(file: &mut File) -> io::Result<Vec<u8>> {
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LAST_LINE_BYTES_MAX)))?;
    let mut tail = Vec::new();
    file.take(LAST_LINE_BYTES_MAX).read_to_end(&mut tail)?;
    Ok(tail)
}

fn last_whole_line(tail: &[u8]) -> Option<ChainEnd> {
    tail.rsplit(|byte| *byte == b'\n').find_map(ChainEnd::after)
}

/// The end of the chain in the most recently rotated file. Version 0.2 wrote no [`EndFile`].
fn end_of_rotated(path: &Path) -> Option<ChainEnd> {
    let mut rotated = path.as_os_str().to_owned();
    rotated.push(".1");
    match File::open(&rotated).and_then(|mut file| read_tail(&mut file)) {
        Ok(tail) => last_whole_line(&tail),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            let path = rotated.display();
            tracing::warn!(%path, %error, "cannot read the rotated audit log; a new chain begins");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_protocol::ErrorCode;

    use super::*;

    fn event(on: &str) -> AuditEvent {
        AuditEvent {
            time_us: 1_700_000_000_000_000,
            principal: "admin/alice".to_owned(),
            from: None,
            via: "quorate".to_owned(),
            action: "topic.delete".to_owned(),
            on: on.to_owned(),
            detail: String::new(),
            code: ErrorCode::OK,
            reason: String::new(),
            session: String::new(),
            suppressed: 0,
        }
    }

    fn check(paths: &[&Path]) -> Result<u64, String> {
        let mut check = ChainCheck::default();
        for path in paths {
            check.begin_file();
            for line in fs::read(path).unwrap().split(|byte| *byte == b'\n') {
                check.add(line).map_err(|error| error.to_string())?;
            }
        }
        Ok(check.lines)
    }

    #[test]
    fn chain_continues_after_a_restart_and_in_a_new_file() {
        let directory = tempfile::tempdir().unwrap();
        let (path, old) = (
            directory.path().join("audit.log"),
            directory.path().join("audit.log.1"),
        );
        let write = |topics: &[&str]| {
            let log = AuditFile::open(&path, "broker-1").unwrap();
            for topic in topics {
                log.write(event(topic));
            }
            log.finish(Duration::from_secs(10));
            assert!(!log.has_failed());
            log
        };
        drop(write(&["a", "b"]));
        let log = write(&["c"]);
        fs::rename(&path, &old).unwrap();
        log.write(event("d"));
        log.finish(Duration::from_secs(10));
        assert_eq!(check(&[&old, &path]), Ok(4));
        let text = fs::read_to_string(&old).unwrap();
        fs::write(&old, text.replace("\"b\"", "\"x\"")).unwrap();
        let error = check(&[&old, &path]).unwrap_err();
        assert!(error.contains("line 2 was changed"), "{error}");
        fs::write(&old, text.lines().take(2).collect::<Vec<_>>().join("\n")).unwrap();
        assert!(
            check(&[&old, &path])
                .unwrap_err()
                .contains("1 line is missing before line 1")
        );
    }

    #[test]
    fn lost_lines_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log/audit.log");
        fs::create_dir(path.parent().unwrap()).unwrap();
        let log = AuditFile::open(&path, "broker-1").unwrap();
        let moved = directory.path().join("moved");
        fs::rename(path.parent().unwrap(), &moved).unwrap();
        log.write(event("a"));
        log.finish(Duration::from_secs(10));
        assert!(log.has_failed());
        fs::rename(&moved, path.parent().unwrap()).unwrap();
        log.write(event("b"));
        log.finish(Duration::from_secs(10));
        assert!(!log.has_failed());
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("\"lost\":1"), "{text}");
    }

    /// One run of a broker.
    fn run(path: &Path, topics: &[&str]) {
        let log = AuditFile::open(path, "broker-1").unwrap();
        for topic in topics {
            log.write(event(topic));
        }
        log.finish(Duration::from_secs(10));
        assert!(!log.has_failed());
    }

    #[test]
    fn chain_continues_after_a_rotation_and_a_restart() {
        type Rotation = fn(&Path);
        let rotations: [Rotation; 3] = [
            |path| fs::remove_file(path).unwrap(),
            |path| fs::write(path, "").unwrap(),
            // As version 0.2 and logrotate leave the directory.
            |path| {
                fs::remove_file(path.with_file_name(".audit.log.end")).unwrap();
                fs::rename(path, path.with_file_name("audit.log.1")).unwrap();
            },
        ];
        for rotate in rotations {
            let directory = tempfile::tempdir().unwrap();
            let [path, copy] = ["audit.log", "copy"].map(|name| directory.path().join(name));
            run(&path, &["a", "b"]);
            fs::copy(&path, &copy).unwrap();
            rotate(&path);
            run(&path, &[]);
            run(&path, &["c"]);
            assert_eq!(check(&[&copy, &path]), Ok(3));
        }
    }

    #[test]
    fn chain_continues_behind_a_line_that_is_cut_anywhere() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        run(&path, &["a"]);
        let first = fs::read(&path).unwrap().len();
        run(&path, &["bü"]);
        let whole = fs::read(&path).unwrap();
        let end_file = directory.path().join(".audit.log.end");
        let end = fs::read(&end_file).unwrap();
        for (length, zeros) in (first..whole.len() - 1).zip([0, 9].into_iter().cycle()) {
            fs::write(&path, [&whole[..length], &vec![0; zeros]].concat()).unwrap();
            fs::write(&end_file, &end).unwrap();
            run(&path, &["c"]);
            assert_eq!(check(&[&path]), Ok(2), "cut at {length}");
            let text = fs::read(&path).unwrap();
            assert!(String::from_utf8_lossy(&text).contains("\"lost\":1"));
        }
    }

    #[test]
    fn line_that_was_cut_later_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        run(&path, &["a", "b", "c"]);
        let text = fs::read_to_string(&path).unwrap();
        let second = text.lines().nth(1).unwrap();
        fs::write(&path, text.replace(second, &second[..40])).unwrap();
        assert_eq!(
            check(&[&path]).unwrap_err(),
            "1 line is missing before line 3"
        );
        fs::write(&path, text.replace(second, "hello")).unwrap();
        assert_eq!(
            check(&[&path]).unwrap_err(),
            "line 2 is not an audit log line"
        );
    }
}
