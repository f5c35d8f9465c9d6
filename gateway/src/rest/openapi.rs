//! Serves the OpenAPI description of every path.

use axum::http::header;
use axum::response::IntoResponse;

use crate::routes::Guard;
use crate::routes::Routes;

const DOCUMENT: &str = include_str!("../../openapi.json");

pub(super) fn routes() -> Routes {
    Routes::default().get("/openapi.json", Guard::Authenticated, document)
}

async fn document() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT)
}
