//! A JSON response whose type names its body, for the OpenAPI document.

use std::marker::PhantomData;

use axum::Json;
use axum::response::{IntoResponse, IntoResponseParts, Response};
use serde::Serialize;

/// A response with a `T` that is already serialized. Unlike with [`Json`], the `T` may borrow from
/// local variables: the type is contravariant, so a handler can return it with `'static`.
#[derive(Debug)]
pub(crate) struct JsonResponse<T>(Response, PhantomData<fn(T)>);

impl<T: Serialize> JsonResponse<T> {
    pub(crate) fn new(body: T) -> Self {
        Self::raw(Json(body))
    }

    /// Wraps any response, such as a 304 or an event stream.
    pub(crate) fn raw(response: impl IntoResponse) -> Self {
        Self(response.into_response(), PhantomData)
    }

    pub(crate) fn with_headers(self, headers: impl IntoResponseParts) -> Self {
        Self::raw((headers, self.0))
    }
}

impl<T> IntoResponse for JsonResponse<T> {
    fn into_response(self) -> Response {
        self.0
    }
}
