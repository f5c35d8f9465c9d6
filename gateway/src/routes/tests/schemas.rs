//! Turns the schemas that `schemars` derives into the plain form that client generators accept.
//!
//! Two keywords of `schemars(extend(..))` are instructions, and do not reach the document:
//! `nullable` keeps `null` as a value of an optional field, or of all fields of a struct, and
//! `without` lists fields of a shared type that do not occur in this place.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::routes::tests::doc_comment::unwrapped;

/// The name that generators have given this type when it was inlined.
const HEADER_VALUE: &str = "KeyValue_headers_value";

/// The types that are components, with their names in the document. Generated clients have these
/// names, so they never change. All other types are inlined.
const COMPONENTS: &[(&str, &str)] = &[
    ("AlteredView", "AlteredTopic"),
    ("ParkedView", "AsideRecords"),
    ("ClientListView", "ClientList"),
    ("ClusterSummary", "SimpleHealth"),
    ("ClusterView", "Cluster"),
    ("ConfiguredGroupView", "ConfiguredGroup"),
    ("CreatedView", "CreatedTopic"),
    ("Deleted", "DeletedTopic"),
    ("RecordDeletionView", "DeletedRecords"),
    ("TopicDetailsView", "TopicDescription"),
    ("DropView", "Dropped"),
    ("GroupDeletion", "DeletedGroup"),
    ("GroupDetailsView", "GroupDescription"),
    ("GroupListView", "Groups"),
    ("GroupSettingsBody", "GroupSettings"),
    ("ListedGroupView", "Group"),
    ("HeaderView", HEADER_VALUE),
    ("HealthStatus", "Verdict"),
    ("JobChangeView", "ChangedJob"),
    ("JobView", "Job"),
    ("JobsView", "Jobs"),
    ("KeyPartitionView", "KeyPartition"),
    ("KeyValue", "KeyValue"),
    ("NewPosition", "GroupStart"),
    ("NewTopic", "SimpleNewTopic"),
    ("PageView", "Page"),
    ("PauseChangeView", "ChangedPause"),
    ("PauseRequest", "PauseRequest"),
    ("ProblemDetails", "Problem"),
    ("PublishRequest", "Publication"),
    ("PublishResponse", "Results"),
    ("ReceiptView", "Receipt"),
    ("RecordToChange", "JobRequest"),
    ("RecordView", "Record"),
    ("RecordsToDrop", "DropRequest"),
    ("RecordsToRedrive", "RedriveRequest"),
    ("RedriveView", "Redrive"),
    ("ReplayRequest", "ReplayRequest"),
    ("GroupMoveView", "GroupPositions"),
    ("Settle", "SettleRequest"),
    ("SettledView", "SettledRecords"),
    ("Stats", "SimpleStats"),
    ("Take", "TakeRequest"),
    ("TakenRecords", "TakenRecords"),
    ("TakenView", "TakenRecord"),
    ("TopicChange", "SimpleChange"),
    ("TopicList", "SimpleTopics"),
    ("TopicSettingsBody", "TopicSettings"),
    ("TopicView", "Topic"),
    ("TopicsView", "Topics"),
    ("UnversionedError", "Error"),
];

/// Derives schemas, and collects the components that they refer to.
pub(crate) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
    components: Map<String, Value>,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12();
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
            components: Map::new(),
        }
    }

    /// The schema of what `T` parses.
    pub(crate) fn request<T: JsonSchema>(&mut self) -> Value {
        derive::<T>(&mut self.requests, &mut self.components)
    }

    /// The schema of what `T` serializes to.
    pub(crate) fn response<T: JsonSchema>(&mut self) -> Value {
        derive::<T>(&mut self.responses, &mut self.components)
    }

    pub(super) fn into_components(self) -> Map<String, Value> {
        for (name, component) in COMPONENTS {
            assert!(
                self.components.contains_key(*component),
                "no handler uses the type {name}"
            );
        }
        let mut components = self.components;
        // A generated Java client finds that any object fits each of several choices.
        let mut result = components["Receipt"].clone();
        result.as_object_mut().unwrap().remove("required");
        result["description"] = "Has either `error`, or all fields of a receipt.".into();
        result["properties"]["error"] = json!({"$ref": "#/components/schemas/Problem"});
        components["Results"]["properties"]["results"]["items"] = result;
        // For `oneOf`, a generated Go client calls a validator that may refuse all but objects.
        let header = components[HEADER_VALUE].as_object_mut().unwrap();
        let choices = header.remove("oneOf").unwrap();
        header.insert("anyOf".to_owned(), choices);
        components
    }
}

fn derive<T: JsonSchema>(
    generator: &mut SchemaGenerator,
    components: &mut Map<String, Value>,
) -> Value {
    let schema = generator.subschema_for::<T>().to_value();
    Simplifier {
        generator,
        components,
    }
    .simplify(schema)
}

struct Simplifier<'a> {
    generator: &'a SchemaGenerator,
    components: &'a mut Map<String, Value>,
}

impl Simplifier<'_> {
    fn simplify(&mut self, schema: Value) -> Value {
        let Value::Object(mut schema) = schema else {
            return json!({});
        };
        if let Some(reference) = schema.remove("$ref") {
            return self.resolve(reference.as_str().unwrap(), schema);
        }
        if let Some(choices) = schema.remove("anyOf").or_else(|| schema.remove("oneOf")) {
            return self.simplify_choices(schema, choices.as_array().unwrap());
        }
        if schema.contains_key("properties") {
            self.simplify_object(&mut schema);
        }
        for key in ["items", "additionalProperties"] {
            if let Some(inner) = schema.get_mut(key).filter(|inner| inner.is_object()) {
                *inner = self.simplify(inner.take());
            }
        }
        // OpenAPI has no unsigned formats, and generators make 32 bits of an integer without one.
        let format = schema.get("format").and_then(Value::as_str);
        if let Some(format) = format.filter(|format| format.contains("int")) {
            let is_narrow = ["uint8", "uint16", "int8", "int16", "int32"].contains(&format);
            if format == "uint16" {
                schema.remove("maximum");
            }
            schema["format"] = if is_narrow { "int32" } else { "int64" }.into();
            if self.generator.contract().is_serialize() && schema.get("minimum") == Some(&json!(0))
            {
                schema.remove("minimum");
            }
        }
        if let Some(Value::String(text)) = schema.get_mut("description") {
            *text = unwrapped(text);
        }
        let empty = [json!(null), json!(false), json!([])];
        schema
            .retain(|key, value| key != "nullable" && !(key == "default" && empty.contains(value)));
        schema.into()
    }

    /// A reference to a component, or else the definition with the keywords beside the reference.
    fn resolve(&mut self, reference: &str, beside: Map<String, Value>) -> Value {
        let (_, name) = reference.rsplit_once('/').unwrap();
        let mut definition = self.generator.definitions()[name].clone();
        let Some((_, component)) = COMPONENTS.iter().find(|(known, _)| *known == name) else {
            definition.as_object_mut().unwrap().extend(beside);
            return self.simplify(definition);
        };
        let definition = self.simplify(definition);
        // A component that requests use too must allow what responses may have.
        if self.generator.contract().is_serialize() || !self.components.contains_key(*component) {
            self.components.insert((*component).to_owned(), definition);
        }
        json!({"$ref": format!("#/components/schemas/{component}")})
    }

    fn simplify_choices(&mut self, mut schema: Map<String, Value>, choices: &[Value]) -> Value {
        if choices.iter().all(|choice| choice.get("const").is_some()) {
            let mut text = schema["description"].as_str().unwrap().to_owned();
            for choice in choices {
                text += &format!(
                    " {}: {}",
                    choice["const"],
                    choice["description"].as_str().unwrap()
                );
            }
            let words: Vec<_> = choices.iter().map(|choice| &choice["const"]).collect();
            return json!({"type": "string", "enum": words, "description": unwrapped(&text)});
        }
        // The fields beside a flattened enum belong to each of its variants.
        let shared = schema.remove("properties");
        let required = schema.remove("required");
        let mut choices = choices.to_vec();
        if let (Some(Value::Object(shared)), Some(Value::Array(required))) = (shared, required) {
            schema.remove("type");
            for choice in &mut choices {
                choice["properties"]
                    .as_object_mut()
                    .unwrap()
                    .extend(shared.clone());
                choice["required"]
                    .as_array_mut()
                    .unwrap()
                    .extend(required.clone());
            }
        }
        let mut schema = self.simplify(schema.into());
        schema["oneOf"] = choices
            .into_iter()
            .map(|choice| self.simplify(choice))
            .collect();
        schema
    }

    fn simplify_object(&mut self, schema: &mut Map<String, Value>) {
        let list =
            |list: Option<&Value>| list.and_then(Value::as_array).cloned().unwrap_or_default();
        let required = list(schema.get("required"));
        let without = list(schema.remove("without").as_ref());
        let is_nullable = schema.contains_key("nullable");
        let properties = schema["properties"].as_object_mut().unwrap();
        properties.retain(|name, _| !without.contains(&json!(name)));
        for (name, property) in properties {
            if !is_nullable
                && property.get("nullable").is_none()
                && !required.contains(&json!(name))
            {
                remove_null(property);
            }
            *property = self.simplify(property.take());
            describe_default(property);
        }

        // A later version may add fields to a response. An explicit `true` would make
        // openapi-typescript accept any name of a field, and lose the types of narrowed ones.
        if self.generator.contract().is_serialize() {
            schema.remove("additionalProperties");
        } else {
            schema.insert("additionalProperties".to_owned(), false.into());
        }
    }
}

/// Moves the default of a field into its description. openapi-typescript makes a field with a
/// default required.
fn describe_default(property: &mut Value) {
    if let Some(default) = property.as_object_mut().unwrap().remove("default") {
        let text = property["description"].as_str().unwrap_or_default();
        property["description"] = format!("{text} Default: {default}.").trim_start().into();
    }
}

/// Turns the schema of an `Option<T>` into that of `T`.
fn remove_null(schema: &mut Value) {
    let Value::Object(schema) = schema else {
        return;
    };
    if let Some(Value::Array(types)) = schema.get("type")
        && let [only, null] = types.as_slice()
        && null == "null"
    {
        schema.insert("type".to_owned(), only.clone());
    }
    if let Some(Value::Array(choices)) = schema.get("anyOf").cloned()
        && let [Value::Object(only), null] = choices.as_slice()
        && null["type"] == "null"
    {
        schema.remove("anyOf");
        schema.extend(only.clone());
    }
}
