//! Adapts the schemas of `schemars` to the OpenAPI document. An integration test checks them against responses of a node.

use schemars::generate::{Contract, SchemaSettings};
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas, Transform as _};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use crate::api::deployment::WasmForm;
use crate::api::endpoint::{EventStream, Html, JsonLines, Markdown, Wasm};
use crate::api::{
    event_log, faults, heatmap, load_tests, logs, placement, policies, queues, rows, search, traces,
};
use crate::{log_record, span};

/// The body of a request or a response.
pub(in crate::api) enum Content {
    None,
    Wasm,
    WasmForm,
    Html,
    Markdown,
    Json(Value),
    Events(Value),
    JsonLines(Value),
}

/// A type of a body in the table of endpoints.
pub(in crate::api) trait Body {
    fn content(generator: &mut SchemaGenerator) -> Content;
}

impl<T: JsonSchema> Body for T {
    fn content(generator: &mut SchemaGenerator) -> Content {
        if T::schema_id() == <()>::schema_id() {
            Content::None
        } else {
            Content::Json(schema::<T>(generator))
        }
    }
}

impl Body for Wasm {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Wasm
    }
}

impl Body for WasmForm {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::WasmForm
    }
}

impl Body for Html {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Html
    }
}

impl Body for Markdown {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Markdown
    }
}

impl<T: JsonSchema> Body for EventStream<T> {
    fn content(generator: &mut SchemaGenerator) -> Content {
        Content::Events(schema::<T>(generator))
    }
}

impl<T: JsonSchema> Body for JsonLines<T> {
    fn content(generator: &mut SchemaGenerator) -> Content {
        Content::JsonLines(schema::<T>(generator))
    }
}

/// Creates a generator. Its contract decides which fields are required: those that the server needs, or always sends.
pub(super) fn generator(contract: Contract) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    settings.contract = contract;
    settings.into_generator()
}

pub(super) fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    adapt(generator.subschema_for::<T>())
}

/// Returns the named schemas. A type of both directions gets the less strict schema of the requests.
pub(super) fn components(mut of_requests: SchemaGenerator, mut of_responses: SchemaGenerator) -> Value {
    let mut all = of_responses.take_definitions(false);
    all.extend(of_requests.take_definitions(false));
    let adapted = |(name, schema)| (name, adapt(Schema::try_from(schema).unwrap()));
    Value::Object(all.into_iter().map(adapted).collect())
}

/// Returns the parameters for the fields of a struct, or of a tuple of structs.
pub(super) fn query_parameters<T: JsonSchema>(generator: &mut SchemaGenerator) -> Vec<Value> {
    let whole = adapt(T::json_schema(generator));
    let structs = whole["prefixItems"]
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![whole]);

    let mut parameters = Vec::new();
    for fields in &structs {
        let required = fields["required"].as_array().map_or(&[][..], Vec::as_slice);
        for (name, schema) in fields["properties"].as_object().into_iter().flatten() {
            let mut parameter =
                json!({ "name": name, "in": "query", "required": required.contains(&json!(name)) });
            let mut schema = schema.as_object().unwrap().clone();
            if let Some(description) = schema.remove("description") {
                parameter["description"] = description;
            }
            parameter["schema"] = without_null(schema.into());
            parameters.push(parameter);
        }
    }
    parameters
}

/// A query cannot have a null. It leaves the parameter out.
fn without_null(mut schema: Value) -> Value {
    if let Some(types) = schema["type"].as_array() {
        schema["type"] = types[0].clone();
    }
    if schema.get("default") == Some(&Value::Null) {
        schema.as_object_mut().unwrap().remove("default");
    }
    schema["anyOf"].get(0).cloned().unwrap_or(schema)
}

fn adapt(mut schema: Schema) -> Value {
    let mut objects = ReplaceBoolSchemas::default();
    objects.skip_additional_properties = true;
    objects.transform(&mut schema);
    RecursiveTransform(adapt_one).transform(&mut schema);
    schema.into()
}

fn adapt_one(schema: &mut Schema) {
    // OpenAPI has no unsigned formats, and generated clients take 32 bits for an unknown one.
    let format = schema.remove("format");
    if let Some("uint" | "uint64" | "int64") = format.as_ref().and_then(Value::as_str) {
        schema.insert("format".to_owned(), "int64".into());
    }

    let Some(text) = schema
        .get("description")
        .and_then(Value::as_str)
        .map(without_links)
    else {
        return;
    };
    schema.insert("description".to_owned(), text.into());
}

/// Replaces the links of a doc comment. One to a constant becomes its value.
fn without_links(text: &str) -> String {
    let mut parts = text.split("[`");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (target, rest) = part.split_once("`]").unwrap();
        let is_constant = !target.contains(char::is_lowercase);
        plain += &if is_constant { constant(target) } else { format!("`{target}`") };
        let path = rest.strip_prefix('(').and_then(|rest| rest.split_once(')'));
        plain += path.map_or(rest, |(_, behind)| behind);
    }
    plain
}

fn constant(name: &str) -> String {
    macro_rules! one_of {
        ($($module:ident::$constant:ident),*) => {
            match name {
                $(stringify!($constant) => $module::$constant.to_string(),)*
                _ => panic!("a description links to `{name}`; add it to this list"),
            }
        };
    }
    one_of!(
        event_log::ENTRIES_MAX,
        faults::CPU_MS_MAX,
        faults::DELAY_MS_MAX,
        faults::EXPIRES_IN_MS_MAX,
        heatmap::HEATMAP_COLUMNS_MAX,
        heatmap::HEATMAP_ROWS_MAX,
        load_tests::DURATION_MAX_S,
        load_tests::RATE_MAX,
        load_tests::SECONDS_MAX,
        log_record::REQUEST_NAME_BYTES_MAX,
        logs::LINES_MAX,
        placement::REPLICAS_MAX,
        policies::RETRIES_DEFAULT,
        queues::SEND_MAX,
        rows::COLUMNS_MAX,
        rows::ROWS_MAX,
        rows::TOGGLED_MAX,
        search::TRACES_MAX,
        span::LOGS_MAX,
        span::LOG_BYTES_MAX,
        traces::SPANS_MAX
    )
}

/// Adds the other names of the modes, because `schemars` leaves out the aliases of serde.
pub(in crate::api) fn add_mode_aliases(schema: &mut Schema) {
    let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).unwrap();
    for (alias, name) in [("monolith", "together"), ("split", "apart")] {
        let description = format!("Only in requests: the same as `{name}`.");
        variants.push(json!({ "type": "string", "const": alias, "description": description }));
    }
}
