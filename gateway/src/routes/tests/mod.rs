//! Generates `openapi.json` from the route table, the signatures of the handlers, their types and
//! their doc comments, and checks that the committed file is fresh.

mod doc_comment;
mod openapi;
mod operation_ids;
pub(super) mod query;
pub(super) mod schemas;
mod settings;
mod websocket;
