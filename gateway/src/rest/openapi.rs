//! Serves the OpenAPI description of every path.

use axum::http::header;
use axum::response::{IntoResponse, Response};

use crate::routes::{Guard, Routes};

const DOCUMENT: &str = include_str!("../../openapi.json");

pub(super) fn routes() -> Routes {
    Routes::default().get("/openapi.json", Guard::Authenticated, document)
}

/// Returns this document.
///
/// * status 200: The description of every path.
/// * content `application/json`: An OpenAPI 3.1 document.
async fn document() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT).into_response()
}
