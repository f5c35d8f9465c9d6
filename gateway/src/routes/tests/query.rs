//! Describes query parameters.

use schemars::JsonSchema;
use serde::Deserializer;
use serde::de::{DeserializeOwned, Error, Visitor, value};
use serde_json::{Value, json};

use crate::routes::tests::schemas::Schemas;

/// One parameter for each field of `T`.
pub(crate) fn parameters<T: JsonSchema + DeserializeOwned>(schemas: &mut Schemas) -> Vec<Value> {
    let mut object = schemas.request::<T>();
    let mut names = FieldNames(&[]);
    assert!(T::deserialize(&mut names).is_err());
    let mut parameters = Vec::new();
    for name in names.0 {
        let mut schema = object["properties"][name].take();
        let description = schema.as_object_mut().unwrap().remove("description");
        let required = object["required"].as_array();
        parameters.push(json!({
            "name": name,
            "in": "query",
            "required": required.is_some_and(|required| required.contains(&json!(name))),
            "description": description.unwrap_or_else(|| panic!("`{name}` has no doc comment")),
            "schema": schema,
        }));
    }
    parameters
}

/// Records the fields of a struct in the order of their declaration. A schema sorts them, but
/// generated clients take parameters in the order of the document.
struct FieldNames(&'static [&'static str]);

impl<'de> Deserializer<'de> for &mut FieldNames {
    type Error = value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(Error::custom("there is no data"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
