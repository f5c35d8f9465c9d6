//! Assembles the document, one operation for each route.

use std::fs;

use serde_json::{Value, json};

use crate::problem::{ProblemDetails, UnversionedError};
use crate::router;
use crate::routes::Guard;
use crate::routes::signature::{HandlerTypes, Signature};
use crate::routes::tests::doc_comment::DocComment;
use crate::routes::tests::schemas::Schemas;
use crate::routes::tests::{operation_ids, websocket};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
const JSON: &str = "application/json";

const DESCRIPTION: &str = "Publish and read records and inspect a Quorate cluster over HTTPS. Any \
    broker serves any partition. While the quota of a caller is used up, requests that publish or \
    return records get 429 with `Retry-After`, or 503 from `ingest`; event streams and \
    WebSockets wait, and count as connections.";

#[test]
fn openapi_is_fresh() {
    let generated = format!("{:#}\n", document());
    if std::env::var_os("QUORATE_GENERATE").is_some() {
        fs::write(FILE, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(FILE).unwrap() == generated,
        "gateway/openapi.json is out of date: run `cargo xtask generate`"
    );
}

fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for route in router::routes().0 {
        if let Some((method, signature)) = route.documented {
            paths[route.path][method] =
                operation(route.path, route.guard, &signature, &mut schemas);
            paths[route.path][method]["operationId"] = operation_ids::of(method, route.path).into();
            if route.is_for_webhooks {
                paths[route.path][method]["security"] =
                    json!([{"certificate": []}, {"token": []}, {"password": []}]);
            }
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate HTTP gateway",
            "version": "1",
            "description": DESCRIPTION,
            "license": {"name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE")},
        },
        "security": [{"certificate": []}, {"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "certificate": {"type": "mutualTLS"},
                "token": {"type": "http", "scheme": "bearer"},
                "password": {"type": "http", "scheme": "basic", "description": "The password is a token."},
            },
            "schemas": websocket::components(schemas),
        },
    })
}

fn operation(path: &str, guard: Guard, signature: &Signature, schemas: &mut Schemas) -> Value {
    let comment = DocComment::of(signature.function);
    let mut types = HandlerTypes::default();
    (signature.describe)(&mut types, schemas);

    let mut operation = json!({"summary": comment.summary});
    if !comment.description.is_empty() {
        operation["description"] = json!(comment.description);
    }
    let parameters = parameters(path, types.query, &comment);
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(schema) = types.request {
        operation["requestBody"] = json!({"required": true, "content": {JSON: {"schema": schema}}});
    }
    if types.takes_any_body {
        let bytes = json!({"schema": {"type": "string", "format": "binary"}});
        operation["requestBody"]["content"] =
            json!({"application/octet-stream": bytes, "*/*": bytes});
    }
    for (status, description) in comment.items("status") {
        let response = &mut operation["responses"][status];
        if !["101", "304"].contains(&status) {
            *response = body_and_headers(types.response.as_ref(), &comment);
        }
        response["description"] = description.into();
    }
    let is_public = matches!(guard, Guard::Public);
    if is_public {
        operation["security"] = json!([]);
    }
    if types.is_fallible || !is_public {
        let content = if path.starts_with("/v1/") {
            json!({"application/problem+json": {"schema": schemas.response::<ProblemDetails<'_>>()}})
        } else {
            json!({JSON: {"schema": schemas.response::<UnversionedError<'_>>()}})
        };
        operation["responses"]["default"] =
            json!({"description": "The error.", "content": content});
    }
    operation
}

fn parameters(path: &str, query: Vec<Value>, comment: &DocComment) -> Vec<Value> {
    let in_path = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<_> = in_path.map(path_parameter).chain(query).collect();
    for (name, description) in comment.items("request header") {
        // A header precedes the query parameter that can replace it.
        let alias = name.replace('-', "");
        let is_alias = |other: &Value| other["name"].as_str().unwrap().eq_ignore_ascii_case(&alias);
        let at = parameters
            .iter()
            .position(is_alias)
            .unwrap_or(parameters.len());
        let header = json!({
            "name": name,
            "in": "header",
            "description": description,
            "schema": {"type": "string"},
        });
        parameters.insert(at, header);
    }
    parameters
}

fn path_parameter(name: &str) -> Value {
    let mut parameter = json!({"name": name, "in": "path", "required": true});
    parameter["schema"]["type"] = "string".into();
    match name {
        "name" => parameter["schema"]["pattern"] = "^[A-Za-z0-9._-]{1,128}$".into(),
        _ => parameter["description"] = format!("The {name}, percent-encoded.").into(),
    }
    parameter
}

fn body_and_headers(schema: Option<&Value>, comment: &DocComment) -> Value {
    let mut response = json!({});
    if let Some(schema) = schema {
        response["content"][JSON]["schema"] = schema.clone();
    }
    for (media_type, description) in comment.items("content") {
        let kind = if media_type == JSON {
            "object"
        } else {
            "string"
        };
        response["content"][media_type]["schema"] =
            json!({"type": kind, "description": description});
    }
    for (name, description) in comment.items("response header") {
        response["headers"][name] =
            json!({"description": description, "schema": {"type": "string"}});
    }
    response
}
