//! Corrects the checksums of changed files, so that the changes reach the code after the checks.
//!
//! Each format is described at the top of its source file in `storage/src`.

use quorate_protocol::crc32c;

const PAGE: usize = 4096;
const FRAME: usize = 24;
const FOOTER: usize = 72;

fn read(bytes: &[u8], at: usize) -> Option<u32> {
    let field = bytes.get(at..at.checked_add(4)?)?;
    field.try_into().ok().map(u32::from_le_bytes)
}

fn write(bytes: &mut [u8], at: usize, value: u32) {
    if let Some(field) = bytes.get_mut(at..at + 4) {
        field.copy_from_slice(&value.to_le_bytes());
    }
}

/// Writes the checksum of a range directly after it.
fn close(bytes: &mut [u8], from: usize, to: usize) {
    if let Some(checksum) = bytes.get(from..to).map(crc32c) {
        write(bytes, to, checksum);
    }
}

/// Corrects any file in the directory of a log.
pub(crate) fn log_file(name: &str, bytes: &mut [u8]) {
    if name.ends_with(".seg") {
        segment(bytes);
    } else if !name.ends_with("replica.json") && !name.ends_with("unflushed") {
        whole_file(bytes);
    }
}

/// Corrects a file that ends with a checksum of all bytes before it: a checkpoint, an index, a swap
/// record.
fn whole_file(bytes: &mut [u8]) {
    if let Some(end) = bytes.len().checked_sub(4) {
        close(bytes, 0, end);
    }
}

fn segment(bytes: &mut [u8]) {
    close(bytes, 0, 52);
    if let Some(sector) = bytes.get(..512).map(crc32c) {
        for mark in [512, 1024] {
            write(bytes, mark + 4, sector);
            close(bytes, mark, mark + 24);
        }
    }
    let mut chain = read(bytes, 48).unwrap_or(0);
    let mut at = PAGE;
    while let Some(next) = frame(bytes, at, &mut chain) {
        at = next;
    }
    footer(bytes, at, chain);
}

/// Corrects a batch, which must have a whole header. Returns the checksums of its header and body.
pub(crate) fn record_batch(batch: &mut [u8]) -> (u32, u32) {
    let body = crc32c(&batch[44..]);
    write(batch, 40, body);
    let header = crc32c(&[&batch[..24], &batch[28..40]].concat());
    write(batch, 24, header);
    (header, body)
}

/// Corrects one frame and returns the position of the next.
fn frame(bytes: &mut [u8], at: usize, chain: &mut u32) -> Option<usize> {
    let len = read(bytes, at + 8)? as usize;
    let batch = at + FRAME;
    let end = batch.checked_add(len).filter(|end| *end <= bytes.len())?;
    if len < 96 {
        return None;
    }
    let (header, body) = record_batch(&mut bytes[batch..end]);
    let links = [
        &chain.to_le_bytes()[..],
        &bytes[at..at + 16],
        &header.to_le_bytes(),
        &body.to_le_bytes(),
    ];
    *chain = crc32c(&links.concat());
    write(bytes, at + 16, *chain);
    close(bytes, at, at + 20);
    Some(batch + len.next_multiple_of(8))
}

fn footer(bytes: &mut [u8], frames_end: usize, chain: u32) {
    let Some(fixed) = bytes.len().checked_sub(FOOTER) else {
        return;
    };
    if bytes.get(fixed..fixed + 7) != Some(b"QRTFOOT") || fixed < frames_end {
        return;
    }
    write(bytes, fixed + 60, chain);
    let frames = crc32c(&bytes[PAGE..frames_end]);
    write(bytes, fixed + 64, frames);
    close(bytes, frames_end, fixed + 68);
}

/// Corrects the blocks of a state log.
pub(crate) fn state_log(bytes: &mut [u8]) {
    let mut at = 8;
    while let Some(count) = read(bytes, at + 4) {
        let end = (count as usize).saturating_mul(32).saturating_add(at + 16);
        if end > bytes.len() {
            return;
        }
        close(bytes, at, end);
        at = end + 8;
    }
}
