//! Decodes the bodies of requests.

use quorate_protocol::Body;
use quorate_protocol::Request;

use crate::session::stream::Refusal;

pub(super) fn parse<B: Body>(request: &Request) -> Result<B, Refusal> {
    B::from_bytes(request.body.as_bytes())
        .map_err(|error| Refusal::new(error.code(), error.to_string()))
}
