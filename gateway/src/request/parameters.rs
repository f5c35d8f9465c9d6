//! Extracts parameters from the path and the query string.

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::problem::Problem;
use crate::request::message::decode;

/// The `{name}` of a topic in a path.
#[derive(Debug)]
pub(crate) struct TopicPath(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for TopicPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let name = Path::<String>::from_request_parts(parts, state).await;
        let Path(name) = name.map_err(|error| Problem::invalid(error.body_text()))?;
        Ok(Self(name))
    }
}

/// The longest name of a consumer group.
const GROUP_NAME_BYTES_MAX: usize = 128;

/// The `{name}` of a consumer group in a path. Groups are named by the rules of topics.
#[derive(Debug)]
pub(crate) struct GroupPath(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for GroupPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let TopicPath(name) = TopicPath::from_request_parts(parts, state).await?;
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        // A request would carry only the beginning of a longer name, which may name another group.
        if name.len() > GROUP_NAME_BYTES_MAX || !name.chars().all(allowed) {
            return Err(Problem::invalid(
                "the name of a consumer group has 1 to 128 of A-Z a-z 0-9 . _ -",
            ));
        }
        Ok(Self(name))
    }
}

/// The query string; `T` refuses unknown names.
#[derive(Debug)]
pub(crate) struct QueryParameters<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParameters<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let query = Query::<T>::from_request_parts(parts, state).await;
        let Query(parameters) = query.map_err(|error| Problem::invalid(error.body_text()))?;
        Ok(Self(parameters))
    }
}

/// The bytes of a parameter that is given as text in `name`, or in `name_base64`.
pub(crate) fn bytes_parameter(
    name: &str,
    text: Option<&str>,
    base64: Option<&str>,
) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (None, None) => Ok(None),
        (None, Some(encoded)) => decode(encoded).map(Some).map_err(Problem::invalid),
        // The parser of the query replaces other bytes than UTF-8, which gives another value.
        (Some(text), None) if !text.contains(char::REPLACEMENT_CHARACTER) => {
            Ok(Some(Bytes::copy_from_slice(text.as_bytes())))
        }
        _ => Err(Problem::invalid(format!(
            "give either `{name}` as UTF-8, or `{name}_base64`"
        ))),
    }
}
