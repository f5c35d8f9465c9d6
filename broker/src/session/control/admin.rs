//! ADMIN streams: one request and its reply.

use std::sync::Arc;

use quorate_protocol::{Credit, Message, Offset, Request, StreamAccept};

use crate::session::connection::Session;
use crate::session::requests;
use crate::session::stream::{Stream, StreamError};

/// Serves one ADMIN stream.
pub(crate) async fn serve(session: &Arc<Session>, stream: &mut Stream) -> Result<(), StreamError> {
    let accept = StreamAccept {
        start: Offset::ZERO,
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        credit: Credit::new(0),
    };
    stream.send(&accept).await?;
    let Some(frame) = stream.receiver.next().await? else {
        return stream.finish().await;
    };
    let request = Request::decode_frame(&frame.header, &frame.body)?;
    let reply = session.counted_reply(|| requests::answer(session, &request));
    stream.sender.send(reply.await).await?;
    stream.finish().await
}
