//! Finds out what the directory of a spool holds. Changes nothing, so it also works beside the
//! process that has the spool open.

use std::io;

use quorate_protocol::ErrorCode;

use crate::error::{Error, Result};
use crate::spool::directory::Directory;
use crate::spool::frame::{FrameAddress, FrameScanner, NUMBER_LIMIT};
use crate::spool::state::{SpoolState, StateError};

/// The state is written to both, one after the other. The first that is whole counts.
pub(super) const STATE_FILES: [&str; 2] = ["state", "state.copy"];
/// The state of the largest topic, with all messages in flight skipped, is smaller.
const STATE_BYTES_MAX: u64 = 4 << 20;

/// A file with messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageFile {
    /// The number of its first message.
    pub(super) first: u64,
    pub(super) len: u64,
}

impl MessageFile {
    pub(super) fn name(self) -> String {
        // 20 digits hold every `u64`, so the names sort like the numbers.
        format!("{:020}.spool", self.first)
    }

    fn parse(name: &str, len: u64) -> Option<Self> {
        let first = name.strip_suffix(".spool")?.parse().ok()?;
        Some(Self { first, len }).filter(|file| file.name() == name && first < NUMBER_LIMIT)
    }

    /// Reads its frames from a position on. `None` if the file is missing.
    pub(super) fn scan(
        self,
        directory: &Directory,
        position: u64,
    ) -> io::Result<Option<FrameScanner>> {
        let file = self.first;
        match directory.files.open(&self.name(), false) {
            Ok(opened) => Ok(Some(FrameScanner::new(
                opened,
                FrameAddress { file, position },
                self.len,
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The state in a directory.
#[derive(Debug)]
pub(super) struct FoundState {
    pub(super) state: SpoolState,
    /// The index of its file in [`STATE_FILES`].
    pub(super) file: usize,
}

/// The front of a file, up to the end of a frame.
#[derive(Debug, Clone, Copy)]
struct WholePart {
    len: u64,
    /// The number of the message that follows.
    end: u64,
}

/// What a directory holds.
#[derive(Debug)]
pub(super) struct SpoolContents {
    pub(super) state: Option<FoundState>,
    /// Oldest first. The length of the newest is without its torn end.
    pub(super) files: Vec<MessageFile>,
    /// The number of the next message.
    pub(super) end: u64,
    /// Bytes at the end of the newest file that belong to no message.
    pub(super) torn: u64,
}

impl SpoolContents {
    pub(super) fn read(directory: &Directory) -> Result<Self> {
        let list = || {
            directory
                .files
                .list()
                .map_err(|error| directory.failed("list the directory", &error))
        };
        let state = read_state(directory, &list()?)?;
        // Listed again, so that no file is missing that the state counts on.
        let listed = list()?.into_iter();
        let mut files: Vec<_> = listed
            .filter_map(|(name, len)| MessageFile::parse(&name, len))
            .collect();
        files.sort_unstable();
        let known = state
            .as_ref()
            .map_or(0, |found| found.state.flushed.max(found.state.from));
        let (mut end, mut torn) = (known, 0);
        if let Some(newest) = files.last_mut() {
            let whole = whole_part(directory, *newest, known).map_err(|error| {
                directory.failed(format_args!("read {}", newest.name()), &error)
            })?;
            end = end.max(whole.end);
            torn = newest.len - whole.len;
            newest.len = whole.len;
        }
        Ok(Self {
            state,
            files,
            end,
            torn,
        })
    }
}

fn read_state(directory: &Directory, listed: &[(String, u64)]) -> Result<Option<FoundState>> {
    let mut foreign = None;
    for (index, name) in STATE_FILES.into_iter().enumerate() {
        let Some((_, len)) = listed.iter().find(|(found, _)| found == name) else {
            continue;
        };
        let mut bytes = vec![0; usize::try_from(STATE_BYTES_MAX.min(*len)).unwrap_or(0)];
        let read = directory
            .files
            .open(name, false)
            .and_then(|file| file.read(&mut bytes, 0));
        bytes
            .truncate(read.map_err(|error| directory.failed(format_args!("read {name}"), &error))?);
        match SpoolState::decode(&bytes) {
            Ok(state) => return Ok(Some(FoundState { state, file: index })),
            Err(StateError::Damaged) => {}
            Err(StateError::Foreign) => foreign = Some(name),
            Err(StateError::Version(version)) => {
                let message = format!(
                    "the spool has format version {version}, and this program reads version 1"
                );
                return Err(Error::new(ErrorCode::SPOOL_FILES, message)
                    .at(directory.path.display())
                    .with_help("open it with the version of Quorate that wrote it"));
            }
        }
    }
    let has_messages = listed
        .iter()
        .any(|(name, len)| MessageFile::parse(name, *len).is_some());
    let Some(name) = foreign.filter(|_| !has_messages) else {
        return Ok(None);
    };
    let message = format!(
        "the directory is not a spool, and has a file `{name}` that a spool would overwrite"
    );
    Err(Error::new(ErrorCode::SPOOL_FILES, message)
        .at(directory.path.display())
        .with_help("give the spool a directory of its own"))
}

/// The newest file without its torn end. Missing messages are damage if they are known to have been
/// flushed. Otherwise a power cut has torn a write, and everything after them is cut off.
fn whole_part(directory: &Directory, file: MessageFile, mut flushed: u64) -> io::Result<WholePart> {
    let mut whole = WholePart {
        len: 0,
        end: file.first,
    };
    let Some(mut scanner) = file.scan(directory, 0)? else {
        return Ok(whole);
    };
    // For each gap: what is whole before it, and the number after it.
    let mut gaps = Vec::new();
    while let Some(frame) = scanner.next()? {
        if frame.numbers.first != whole.end {
            gaps.push((whole, frame.numbers.first));
        }
        flushed = flushed.max(frame.numbers.flushed);
        whole = WholePart {
            len: scanner.at.position,
            end: frame.end(),
        };
    }
    let torn = gaps.into_iter().find(|(_, after)| *after > flushed);
    let mut whole = torn.map_or(whole, |(before, _)| before);
    // A flushed message may have been sent, so its number is not used again even if its bytes are
    // lost.
    whole.end = whole.end.max(flushed);
    Ok(whole)
}
