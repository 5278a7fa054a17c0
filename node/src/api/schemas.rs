//! Generates the JSON Schemas of the API's parameters and responses.

use schemars::{
    JsonSchema, Schema, SchemaGenerator,
    generate::{Contract, SchemaSettings},
};
use serde_json::{Map, Value};

/// Generates JSON schemas. Requests and responses use separate generators, because a field can be required in one and
/// optional in the other.
pub(super) struct Schemas {
    request: SchemaGenerator,
    response: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Schemas {
        let generator = |contract| {
            let mut settings = SchemaSettings::draft2020_12();
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
            settings.contract = contract;
            settings.into_generator()
        };
        Schemas { request: generator(Contract::Deserialize), response: generator(Contract::Serialize) }
    }

    pub(super) fn request<T: JsonSchema>(&mut self) -> Schema {
        T::json_schema(&mut self.request)
    }

    pub(super) fn response<T: JsonSchema>(&mut self) -> Schema {
        self.response.subschema_for::<T>()
    }

    /// The definitions that the generated schemas refer to.
    pub(super) fn into_definitions(mut self) -> Map<String, Value> {
        let mut definitions = self.request.take_definitions(true);
        definitions.append(&mut self.response.take_definitions(true));
        definitions
    }
}
