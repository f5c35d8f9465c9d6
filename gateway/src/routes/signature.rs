//! Replaces `tests/signature.rs` outside of tests, so that a plain build compiles no schemas.

#[derive(Debug)]
pub(crate) struct Signature;

/// A handler of a route that is in the OpenAPI document.
pub(crate) trait Documented<T> {
    fn signature() -> Signature {
        Signature
    }
}

impl<H, T> Documented<T> for H {}
