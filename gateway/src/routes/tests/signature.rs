//! Derives the query parameters, request body and response body of an operation from the types of
//! its handler's arguments and result.

use std::any::type_name;

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{JsonBody, RawBody};
use crate::request::parameters::{GroupPath, QueryParameters, TopicPath};
use crate::request::worker::CallerAddress;
use crate::response::json_response::JsonResponse;
use crate::routes::tests::query;
use crate::routes::tests::schemas::Schemas;

/// What the compiler knows about a handler.
#[derive(Debug)]
pub(crate) struct Signature {
    /// The path of the function, such as `quorate_gateway::rest::topics::list`.
    pub(super) function: &'static str,
    pub(super) describe: fn(&mut HandlerTypes, &mut Schemas),
}

/// The parts of an operation that the types of its handler determine.
#[derive(Default)]
pub(crate) struct HandlerTypes {
    pub(super) query: Vec<Value>,
    pub(super) request: Option<Value>,
    pub(super) takes_any_body: bool,
    pub(super) response: Option<Value>,
    pub(super) is_fallible: bool,
}

/// A handler whose arguments and result can be described. `T` is that of axum's `Handler`.
pub(crate) trait Documented<T> {
    fn signature() -> Signature;
}

macro_rules! documented {
    ($($argument:ident)*) => {
        impl<F, R, M, $($argument: Describe),*> Documented<(M, $($argument,)*)> for F
        where
            F: FnOnce($($argument),*) -> R,
            R: Future<Output: Describe>,
        {
            fn signature() -> Signature {
                Signature {
                    function: type_name::<F>(),
                    describe: |types, schemas| {
                        $($argument::describe(types, schemas);)*
                        <R::Output as Describe>::describe(types, schemas);
                    },
                }
            }
        }
    };
}

documented!();
documented!(A);
documented!(A B);
documented!(A B C);
documented!(A B C D);
documented!(A B C D E);
documented!(A B C D E G);

/// An argument or the result of a handler.
pub(crate) trait Describe {
    fn describe(_: &mut HandlerTypes, _: &mut Schemas) {}
}

// The path of the route names its parameters, and the doc comment names headers.
impl Describe for State<App> {}
impl Describe for Caller {}
impl Describe for CallerAddress {}
impl Describe for HeaderMap {}
impl Describe for Request {}
impl Describe for Response {}
impl Describe for TopicPath {}
impl Describe for GroupPath {}
impl<T> Describe for Result<Path<T>, PathRejection> {}

impl<T: JsonSchema + DeserializeOwned> Describe for QueryParameters<T> {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        types.query = query::parameters::<T>(schemas);
    }
}

impl<T: JsonSchema> Describe for JsonBody<T> {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        types.request = Some(schemas.request::<T>());
    }
}

impl Describe for RawBody {
    fn describe(types: &mut HandlerTypes, _: &mut Schemas) {
        types.takes_any_body = true;
    }
}

impl<T: JsonSchema> Describe for Json<T> {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        types.response = Some(schemas.response::<T>());
    }
}

impl<T: JsonSchema> Describe for JsonResponse<T> {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        Json::<T>::describe(types, schemas);
    }
}

impl<T: Describe> Describe for (StatusCode, T) {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        T::describe(types, schemas);
    }
}

impl<T: Describe> Describe for Result<T, Problem> {
    fn describe(types: &mut HandlerTypes, schemas: &mut Schemas) {
        types.is_fallible = true;
        T::describe(types, schemas);
    }
}
