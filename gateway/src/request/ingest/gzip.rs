//! Decodes a gzipped body, with limits on size and memory.

use std::io::{self, Write};

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use quorate_net::memory::MemoryPermit;

use crate::memory::CallerMemory;
use crate::memory::arrival::body_cost;
use crate::problem::Problem;
use crate::request::headers::encodings;

/// The input that is decoded before other requests get a turn. Input can take time without giving
/// any output. The decoder itself ends a step when its buffer of 32 KiB is full.
const STEP_BYTES: usize = 8 << 10;
/// The decoder's window, tables and buffer.
const DECODER_BYTES: u64 = 96 << 10;

/// Whether the body is gzipped. Other encodings are refused.
pub(crate) fn is_used(headers: &HeaderMap) -> Result<bool, Problem> {
    match encodings(headers, header::CONTENT_ENCODING).as_str() {
        "" => Ok(false),
        "gzip" | "x-gzip" => Ok(true),
        other => Err(Problem::media_type(format!(
            "the body has the Content-Encoding `{other}`: send it with gzip, or without compression"
        ))),
    }
}

/// Stops as soon as the result exceeds `bytes_max`. Afterwards the permit counts the result.
pub(crate) async fn decode(
    encoded: Bytes,
    bytes_max: usize,
    memory: &CallerMemory,
    permit: &mut MemoryPermit,
) -> Result<Bytes, Problem> {
    let mut admit = |length: usize| {
        if length > bytes_max {
            return Err(Problem::too_large(format!(
                "the decoded body is larger than {bytes_max} bytes: send less, or set gateway.body_bytes_max"
            )));
        }
        let needed = encoded.len() as u64 + DECODER_BYTES + body_cost(length);
        let more = needed.saturating_sub(permit.bytes());
        memory.grow_body(permit, more)
    };
    admit(0)?;
    let mut decoder = MultiGzDecoder::new(Vec::new());
    let mut rest = &*encoded;
    while let Some(step) = rest.chunks(STEP_BYTES).next() {
        let used = decoder.write(step).map_err(malformed)?;
        if used == 0 {
            return Err(malformed(io::ErrorKind::InvalidData.into()));
        }
        (_, rest) = rest.split_at(used);
        admit(decoder.get_ref().len())?;
        tokio::task::yield_now().await;
    }
    let decoded = decoder.finish().map_err(malformed)?;
    admit(decoded.len())?;
    permit.resize(body_cost(decoded.len()));
    Ok(decoded.into_boxed_slice().into())
}

fn malformed(error: io::Error) -> Problem {
    Problem::invalid(format!(
        "the body is incomplete or is not gzip, despite its Content-Encoding: {error}"
    ))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use quorate_net::memory::{MemoryAccount, Purpose};

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    /// The result or its status, and the size of the permit, beside another request.
    async fn decoded(encoded: &[u8], bytes_max: usize) -> (Result<Bytes, u16>, u64) {
        let memory = CallerMemory::new(&MemoryAccount::new(8 << 20), "a");
        let _other = memory.take(Purpose::HttpBodies, 1).await.unwrap();
        let mut permit = memory.take(Purpose::HttpBodies, 1).await.unwrap();
        let result = decode(encoded.to_vec().into(), bytes_max, &memory, &mut permit).await;
        let result = result.map_err(|problem| problem.status().as_u16());
        (result, permit.bytes())
    }

    #[tokio::test]
    async fn limits_count_decoded_bytes_of_all_members() {
        let encoded = [gzip(b"ab"), gzip(b""), gzip(b"c")].concat();
        assert_eq!(decoded(&encoded, 3).await, (Ok("abc".into()), body_cost(3)));
        assert_eq!(decoded(&encoded, 2).await.0, Err(413));
    }

    #[tokio::test]
    async fn decoding_stops_at_the_limit_or_without_memory() {
        // The damaged end would give 400.
        let encoded = [gzip(&vec![0; 1 << 20]).repeat(4), vec![0; 20]].concat();
        assert_eq!(decoded(&encoded, 1000).await.0, Err(413));
        assert_eq!(decoded(&encoded, usize::MAX).await.0, Err(503));
    }

    #[tokio::test]
    async fn cut_or_extended_gzip_is_refused() {
        let whole = gzip(b"one\ntwo\n");
        let twice = whole.repeat(2);
        for length in (0..twice.len()).filter(|length| *length != whole.len()) {
            assert_eq!(decoded(&twice[..length], 100).await.0, Err(400), "{length}");
        }
    }
}
