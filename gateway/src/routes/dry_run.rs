//! Refuses a request that asks for a dry run where its route would not notice that, and would make
//! the change.
//!
//! Other unknown parameters are ignored, because existing clients may send them.

use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;

use crate::memory::CallerMemory;
use crate::problem::Problem;
use crate::request::body::read_unexpected;

/// `in_query`: the route takes `dry_run` in its query string.
pub(super) async fn refuse_unnoticed(
    State(in_query): State<bool>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    let (mut parts, mut body) = request.into_parts();
    let query = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
    let mut unnoticed = query.is_ok_and(|Query(query)| {
        query.iter().any(|(name, value)| {
            mentions_dry_run(name.as_bytes())
                && value != "false"
                && !(in_query && name == "dry_run")
        })
    });
    // No DELETE has a body. The other routes refuse the fields that they do not know.
    if parts.method == Method::DELETE {
        let memory = CallerMemory::of_request(&mut parts.extensions)?;
        unnoticed |= mentions_dry_run(&read_unexpected(body, &memory).await?);
        body = Body::empty();
    }
    match (unnoticed, in_query) {
        (false, _) => Ok(next.run(Request::from_parts(parts, body)).await),
        (true, true) => Err(Problem::invalid(
            "nothing was changed: for a dry run, write `dry_run=true` in the query string",
        )),
        (true, false) => Err(Problem::invalid(
            "nothing was changed: this route takes no `dry_run` there; /openapi.json shows the routes that have a dry run",
        )),
    }
}

/// Also in the spellings `dry-run` and `dryRun`.
fn mentions_dry_run(text: &[u8]) -> bool {
    let letters = text.iter().filter(|byte| !matches!(byte, b'_' | b'-'));
    let letters: Vec<_> = letters.map(u8::to_ascii_lowercase).collect();
    letters.windows(6).any(|word| word == b"dryrun")
}
