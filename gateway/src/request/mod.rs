//! Parses the parts of a request: path, query, headers and JSON body.

pub(crate) mod body;
pub(crate) mod headers;
pub(crate) mod ingest;
pub(crate) mod json;
pub(crate) mod message;
pub(crate) mod parameters;
pub(crate) mod read_range;
pub(crate) mod search_cursor;
pub(crate) mod search_filter;
pub(crate) mod settings;
pub(crate) mod settlement;
pub(crate) mod unread_body;
pub(crate) mod worker;
