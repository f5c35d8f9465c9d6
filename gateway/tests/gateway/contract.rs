//! Checks every response of every test against the OpenAPI document.

use std::sync::OnceLock;

use serde_json::{Map, Value};

const DOCUMENT: &str = include_str!("../../openapi.json");

pub(crate) fn document() -> &'static Value {
    static PARSED: OnceLock<Value> = OnceLock::new();
    PARSED.get_or_init(|| serde_json::from_str(DOCUMENT).unwrap())
}

/// Every (method, path) in the document.
pub(crate) fn operations() -> Vec<(String, String)> {
    let paths = document()["paths"].as_object().unwrap();
    let of_path = |(path, methods): (&String, &Value)| {
        let methods = methods.as_object().unwrap().keys();
        let pairs = methods.map(|method| (method.clone(), path.clone()));
        pairs.collect::<Vec<_>>()
    };
    paths.iter().flat_map(of_path).collect()
}

/// Panics if a response does not match the document. Ignores paths that the document lacks.
pub(crate) fn check(method: &str, path: &str, status: u16, kind: &str, body: &[u8]) {
    let path = path.split('?').next().unwrap();
    let paths = document()["paths"].as_object().unwrap();
    let described = paths.iter().find(|(template, _)| fits(template, path));
    let method = method.to_lowercase();
    let Some(operation) = described.and_then(|(_, methods)| methods.get(&method)) else {
        return;
    };
    let responses = &operation["responses"];
    let response = responses
        .get(status.to_string())
        .or_else(|| responses.get("default"))
        .unwrap_or_else(|| panic!("{method} {path} answered {status}, which is not described"));
    if body.is_empty() && response.get("content").is_none() {
        return;
    }
    let kind = kind.split(';').next().unwrap();
    let content = response["content"].as_object().unwrap();
    let schema = content
        .get(kind)
        .unwrap_or_else(|| panic!("{method} {path} {status}: {kind} is not described"));
    if kind.ends_with("json") {
        let value = serde_json::from_slice(body).unwrap();
        if let Err(problem) = validate(&schema["schema"], &value) {
            panic!("{method} {path} {status}: {problem}\n{value:#}");
        }
    }
}

/// Panics if a value does not match a schema of the document.
#[track_caller]
pub(crate) fn is_a(name: &str, value: &Value) {
    let schema = document().pointer(&format!("/components/schemas/{name}"));
    if let Err(problem) = validate(schema.unwrap(), value) {
        panic!("this is no {name}: {problem}\n{value:#}");
    }
}

fn fits(template: &str, path: &str) -> bool {
    let (template, path) = (template.split('/'), path.split('/'));
    template.clone().count() == path.clone().count()
        && template
            .zip(path)
            .all(|(part, given)| part == given || part.starts_with('{'))
}

fn validate(schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(reference) = schema["$ref"].as_str() {
        let pointer = reference.trim_start_matches('#');
        return validate(document().pointer(pointer).unwrap(), value);
    }
    let any_of = schema["anyOf"].as_array();
    if let Some(choices) = schema["oneOf"].as_array().or(any_of) {
        let fitting = choices
            .iter()
            .filter(|choice| validate(choice, value).is_ok());
        let count = fitting.count();
        return match count {
            1 => Ok(()),
            _ => Err(format!("{value} fits {count} of the choices, not one")),
        };
    }
    if !has_type(&schema["type"], value) {
        return Err(format!("{value} is no {}", schema["type"]));
    }
    let fits = match schema["format"].as_str() {
        Some("int32") => value.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
        Some("int64") => value.is_i64(),
        _ => true,
    };
    if value.is_number() && !fits {
        return Err(format!("{value} is no {}", schema["format"]));
    }
    if let Some(words) = schema["enum"].as_array()
        && !words.contains(value)
    {
        return Err(format!("{value} is none of {words:?}"));
    }
    if let Some(items) = value.as_array() {
        return items
            .iter()
            .try_for_each(|item| validate(&schema["items"], item));
    }
    value
        .as_object()
        .map_or(Ok(()), |members| object(schema, members))
}

fn has_type(kind: &Value, value: &Value) -> bool {
    match kind {
        Value::Array(kinds) => kinds.iter().any(|kind| has_type(kind, value)),
        Value::String(kind) => match kind.as_str() {
            "string" => value.is_string(),
            "integer" => value.is_i64() || value.is_u64(),
            "number" => value.is_number(),
            "boolean" => value.is_boolean(),
            "array" => value.is_array(),
            "object" => value.is_object(),
            "null" => value.is_null(),
            other => panic!("the document uses the type {other}"),
        },
        _ => true,
    }
}

fn object(schema: &Value, members: &Map<String, Value>) -> Result<(), String> {
    for name in schema["required"].as_array().into_iter().flatten() {
        let name = name.as_str().unwrap();
        if !members.contains_key(name) {
            return Err(format!("`{name}` is missing"));
        }
    }
    for (name, value) in members {
        let described = match schema["properties"].get(name) {
            Some(property) => validate(property, value),
            None => match &schema["additionalProperties"] {
                // Only the fields of later versions may be missing from the document.
                Value::Null | Value::Bool(_) if schema.get("properties").is_some() => {
                    Err("it is not described".to_owned())
                }
                Value::Object(_) => validate(&schema["additionalProperties"], value),
                _ => Ok(()),
            },
        };
        described.map_err(|problem| format!("`{name}`: {problem}"))?;
    }
    Ok(())
}

/// Panics if an object in this part of the document, or in one that it refers to, is closed.
fn assert_open(part: &Value) {
    if let Some(reference) = part["$ref"].as_str() {
        assert_open(
            document()
                .pointer(reference.trim_start_matches('#'))
                .unwrap(),
        );
    }
    if part.get("properties").is_some() {
        assert_eq!(part.get("additionalProperties"), None, "{part}");
    }

    match part {
        Value::Array(items) => items.iter().for_each(assert_open),
        Value::Object(members) => members.values().for_each(assert_open),
        _ => {}
    }
}

#[quorate_tests::test]
fn responses_allow_the_fields_of_later_versions() {
    for (method, path) in operations() {
        assert_open(&document()["paths"][path][method]["responses"]);
    }
    assert_open(&document()["components"]["schemas"]["SocketMessage"]);
}

#[quorate_tests::test]
fn response_that_differs_from_schema_is_detected() {
    let check = |value: &str| {
        let schema = document()
            .pointer("/components/schemas/SimpleHealth")
            .unwrap();
        validate(schema, &serde_json::from_str(value).unwrap())
    };
    assert_eq!(
        check(r#"{"uptime_sec":1,"topics":2,"subscribers":3}"#),
        Ok(())
    );
    for wrong in [
        r#"{"uptime_sec":1,"topics":2}"#,
        r#"{"uptime_sec":"1","topics":2,"subscribers":3}"#,
        r#"{"uptime_sec":1,"topics":2,"subscribers":3,"more":4}"#,
        r#"{"uptime_sec":9223372036854775808,"topics":2,"subscribers":3}"#,
        "[]",
    ] {
        assert!(check(wrong).is_err(), "{wrong}");
    }
}

#[quorate_tests::test]
fn every_integer_has_a_width() {
    let mut open = vec![document()];
    while let Some(node) = open.pop() {
        let kinds = node["type"].as_array().into_iter().flatten();
        if kinds.chain([&node["type"]]).any(|kind| kind == "integer") {
            let format = node["format"].as_str();
            assert!(matches!(format, Some("int32" | "int64")), "{node}");
            // Generators drop the format of a choice of types.
            let kind = &node["type"];
            assert!(kind.is_string() || kind[1] == "null", "{node}");
        }
        open.extend(node.as_array().into_iter().flatten());
        open.extend(node.as_object().into_iter().flat_map(Map::values));
    }
}
