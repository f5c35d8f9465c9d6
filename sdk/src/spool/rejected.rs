//! The file `rejected`: copies of the messages that the topic does not accept, each with the
//! reason.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_protocol::internal::shell_word;
use quorate_protocol::{ErrorCode, MessageId, RecordDraft};

use crate::error::{Error, Result};
use crate::spool::directory::Directory;
use crate::spool::frame::{
    FrameAddress, FrameBody, FrameBuilder, FrameNumbers, FrameScanner, StoredFrame,
};
use crate::spool::store::SpoolStore;

pub(super) const NAME: &str = "rejected";
/// Stands for the file in the checksums of its frames.
pub(super) const FILE: u64 = u64::MAX;
/// The last header of each copy.
const REASON_HEADER: &str = "quorate-rejected";

/// A message that a spool has accepted and its topic has not.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RejectedMessage {
    /// Its number in the spool.
    pub number: u64,
    /// Why the topic does not accept it.
    pub reason: String,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The message id.
    pub id: Option<MessageId>,
    /// The partition that it names.
    pub partition: Option<u32>,
    /// Its timestamp, in microseconds since the Unix epoch.
    pub timestamp_us: u64,
}

/// The copy of a message for the file.
#[derive(Debug)]
pub(super) struct RejectedCopy {
    number: u64,
    body: FrameBody,
}

/// Copies a message, with the reason in a last header.
pub(super) fn rejected_copy(
    number: u64,
    record: &RecordDraft<'_>,
    partition: Option<u32>,
    reason: &str,
) -> Result<Option<RejectedCopy>> {
    let headers = [record.headers, &[(REASON_HEADER, Some(reason.as_bytes()))]].concat();
    let mut copy = FrameBuilder::default();
    copy.push_record(
        &RecordDraft {
            headers: &headers,
            ..*record
        },
        partition,
        0,
    )?;
    Ok(copy
        .finish()
        .pop()
        .map(|body| RejectedCopy { number, body }))
}

fn file_len(directory: &Directory) -> Result<Option<u64>> {
    let len = directory.file_len(NAME);
    len.map_err(|error| directory.failed("list the directory", &error))
}

impl SpoolStore {
    /// Keeps the copies, and saves that their messages are not sent. Fails if the file is full.
    pub(super) fn reject(&mut self, copies: &[RejectedCopy], accepted_us: u64) -> Result<()> {
        // The reserve holds the copies from one file, so earlier files have to return their space
        // first.
        self.free_forwarded()?;
        let directory = &self.directory;
        let len = file_len(directory)?.unwrap_or(0);
        // The spool never deletes this file, so it needs a limit of its own.
        let limit = self.options.bytes_max / 8;
        let (mut bytes, mut kept) = (Vec::new(), Vec::new());
        for RejectedCopy { number, body } in copies {
            let position = len + bytes.len() as u64;
            if position >= limit {
                break;
            }
            let numbers = FrameNumbers {
                first: *number,
                flushed: 0,
                accepted_us,
            };
            body.encode(
                numbers,
                FrameAddress {
                    file: FILE,
                    position,
                },
                &mut bytes,
            );
            kept.push(*number);
        }
        if !kept.is_empty() {
            let written = self.reserve.spend(bytes.len(), || {
                let file = directory.files.open(NAME, true)?;
                if let Err(error) = file.write(&bytes, len) {
                    // A part of the copies would take up the disk and count towards the limit.
                    return file.truncate(len).and(Err(error));
                }
                file.sync()?;
                directory.files.sync_names()
            });
            written.map_err(|error| directory.failed("write the file rejected", &error))?;
            let path = directory.path.display();
            tracing::warn!(directory = %path, messages = kept.len(), "the topic does not accept messages of a spool; they are in its file `rejected`");
            self.ledger.send_modify(|ledger| {
                ledger.state.exceptions.rejected += kept.len() as u64;
                ledger.state.skip(&kept);
            });
            self.save_essentials()?;
        }
        if kept.len() == copies.len() {
            return Ok(());
        }
        let path = self.directory.path.display();
        let message = format!(
            "{path}: the topic does not accept the next message, and the file rejected is full"
        );
        Err(Error::new(ErrorCode::SPOOL_FULL, message).with_help(format!(
            "`quorate spool rejected {}` shows the messages and the reasons; then move or delete that file",
 shell_word(&path)
        )))
    }
}

/// The messages in the file. One that was copied again after a crash comes once.
pub(super) fn read_rejected(
    directory: Directory,
) -> Result<impl Iterator<Item = Result<RejectedMessage>> + use<>> {
    let len = file_len(&directory)?;
    let files = directory.files.clone();
    let failed = move |error| directory.failed("read the file rejected", &error);
    let start = FrameAddress {
        file: FILE,
        position: 0,
    };
    let open = |len| {
        files
            .open(NAME, false)
            .map(|file| FrameScanner::new(file, start, len))
    };
    let mut scanner = len.map(open).transpose().map_err(&failed)?;
    let mut seen = HashSet::new();
    Ok(std::iter::from_fn(move || {
        loop {
            match scanner.as_mut()?.next() {
                Ok(Some(frame)) if !seen.insert((frame.numbers.first, frame.batch.body_crc())) => {}
                Ok(frame) => return decode(&frame?).transpose(),
                Err(error) => {
                    scanner = None;
                    return Some(Err(failed(error)));
                }
            }
        }
    }))
}

fn decode(frame: &StoredFrame) -> Result<Option<RejectedMessage>> {
    let mut message = None;
    let owned = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    frame.for_each(|number, record| {
        message = record
            .headers
            .split_last()
            .map(|((_, reason), headers)| RejectedMessage {
                number,
                reason: String::from_utf8_lossy(reason.unwrap_or_default()).into_owned(),
                key: owned(record.key),
                value: owned(record.value),
                headers: headers
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), owned(*value)))
                    .collect(),
                id: record.id,
                partition: frame.partition,
                timestamp_us: record.timestamp_us,
            });
        Ok(())
    })?;
    Ok(message)
}
