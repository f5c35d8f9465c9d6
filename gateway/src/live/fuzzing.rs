//! The fuzz target `websocket`, and the headers of live streams for the target `http`.

use axum::http::HeaderMap;

use crate::live::close_reason::CloseReason;
use crate::live::frame::{self, Opcode};
use crate::live::message_assembler::{ClientMessage, MessageAssembler};
use crate::live::{event_stream, request, upgrade};
use crate::problem::Problem;
use crate::request::read_range::ReadRange;

/// Small, so that inputs can exceed it.
const MESSAGE_BYTES_MAX: usize = 4096;
/// A frame header with a 64-bit length and a mask.
const HEADER_BYTES_MAX: usize = 14;

/// Reads the input as the frames of a client, and as the text of one message.
///
/// # Panics
/// The input has found a bug.
pub fn websocket(input: &[u8]) {
    let (messages, end) = assemble(input, usize::MAX);
    let read_bytes = 1 + input.len() % 23;
    assert_eq!(assemble(input, read_bytes), (messages.clone(), end));
    for message in messages {
        match message {
            ClientMessage::Text(text) => drop(request::parse(&text)),
            ClientMessage::Ping(payload) => assert!(payload.len() <= frame::CONTROL_BYTES_MAX),
            ClientMessage::Binary | ClientMessage::Pong | ClientMessage::Close => {}
        }
    }
    let Ok(text) = str::from_utf8(input) else {
        return;
    };
    drop(request::parse(text));
    let expected = if text.len() <= MESSAGE_BYTES_MAX {
        (vec![ClientMessage::Text(text.to_owned())], None)
    } else {
        (Vec::new(), Some(CloseReason::too_large(MESSAGE_BYTES_MAX)))
    };
    assert_eq!(assemble(&masked_frame(text), usize::MAX), expected);
}

/// The messages in reads of this size, and why the connection is closed after them.
fn assemble(bytes: &[u8], read_bytes: usize) -> (Vec<ClientMessage>, Option<CloseReason>) {
    let mut assembler = MessageAssembler::new(MESSAGE_BYTES_MAX);
    let mut messages = Vec::new();
    for read in bytes.chunks(read_bytes) {
        assembler.push(read);
        loop {
            match assembler.next() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(reason) => return (messages, Some(reason)),
            }
        }
        assert!(assembler.held() <= MESSAGE_BYTES_MAX + HEADER_BYTES_MAX);
    }
    (messages, None)
}

fn masked_frame(text: &str) -> Vec<u8> {
    const MASK: [u8; 4] = [1, 2, 4, 8];
    let mut bytes = Vec::new();
    frame::begin(&mut bytes, Opcode::Text, text.len());
    if let [_, length, ..] = bytes.as_mut_slice() {
        *length |= 0x80;
    }
    bytes.extend(MASK);
    let masked = text.bytes().zip(MASK.iter().cycle());
    bytes.extend(masked.map(|(byte, key)| byte ^ key));
    bytes
}

/// Why a request cannot open a WebSocket, and why it cannot open an event stream.
pub(crate) fn refusals(headers: &HeaderMap, range: ReadRange) -> [Option<Problem>; 2] {
    [
        upgrade::accept(headers).err(),
        event_stream::follow_start(headers, range).err(),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_corpus_of_websocket_passes() {
        quorate_tests::replay_corpus("websocket", super::websocket);
    }
}
