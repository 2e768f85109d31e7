//! The OpenAPI 3.1 document of the public functions. Pure.
//!
//! The schemas describe the strict style of `cleave_call::json` exactly: what they allow is accepted, and nothing else.
//! The exception is a number in place of a 64-bit string, which generated clients must not send.

use std::collections::{BTreeSet, HashMap};

use cleave_call::wit_interface::{Definition, Function, Kind, Member, Type};
use cleave_call::wit_type::WitType;
use cleave_grpc::Code;
use cleave_grpc::public::{PublicApi, PublicFunction};
use heck::{ToLowerCamelCase as _, ToUpperCamelCase as _};
use serde_json::{Map, Value, json};

use super::json::{PREFIX, path_of};
use crate::error::{PROBLEM_JSON, handler_error_status};

/// Base64 in both alphabets, without stray bits in its last character.
const BASE64: &str = "^([A-Za-z0-9+/_-]{4})*([A-Za-z0-9+/_-][AQgw]|[A-Za-z0-9+/_-]{2}[AEIMQUYcgkosw048])?=*$";

/// Returns the document. `outer_prefix` is that of a proxy in front of Cleave.
pub(super) fn document(api: &PublicApi, outer_prefix: &str) -> Value {
    let mut schemas = Schemas::default();
    schemas.named.insert("Problem".to_owned(), problem(None));
    let mut paths = Map::new();
    let mut tags = Vec::new();
    for interface in &api.interfaces {
        let tag = interface.wit.name.unversioned();
        tags.push(described(json!({ "name": tag }), interface.wit.docs.as_deref()));
        let oldest = api
            .interfaces
            .iter()
            .find(|other| other.wit.name.unversioned() == tag);
        let is_oldest = oldest.is_some_and(|oldest| oldest.wit.name == interface.wit.name);
        for function in &interface.functions {
            let mut declared = interface.wit.functions.iter();
            let declared = declared.find(|declared| *declared.name == *function.path.function);
            let path = path_of(api, function);
            let mut operation = schemas.operation(declared.expect("it was made from this WIT"), function);
            // Generators name their methods after it.
            // The configuration decides, so that no deployment gives an id to another function.
            let is_first = api
                .configured
                .first()
                .is_some_and(|first| first.covers(&interface.wit.name));
            let id = if is_first && is_oldest {
                function.path.function.to_string()
            } else if is_oldest {
                // As in its path, the oldest version needs no number.
                format!("{tag}/{}", function.path.function)
            } else {
                path.clone()
            };
            operation["operationId"] = id.to_lower_camel_case().into();
            operation["tags"] = json!([tag]);
            paths.insert(format!("{PREFIX}{path}"), json!({ "post": operation }));
        }
    }
    tags.dedup_by(|one, other| one["name"] == other["name"]);
    let versions = api
        .interfaces
        .iter()
        .filter_map(|interface| interface.wit.name.version());
    let versions = Vec::from_iter(versions.collect::<BTreeSet<_>>()).join(", ");
    let mut components = json!({ "schemas": schemas.named });
    if api.listed.iter().any(|one| one.guard.is_some()) {
        let description = "What the guard expects in the headers, usually a bearer token.";
        components["securitySchemes"] =
            json!({ "guard": { "type": "http", "scheme": "bearer", "description": description } });
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Public functions", "version": if versions.is_empty() { "none" } else { &versions } },
        "servers": [{ "url": if outer_prefix.is_empty() { "/" } else { outer_prefix } }],
        "tags": tags,
        "paths": paths,
        "components": components,
    })
}

#[derive(Default)]
struct Schemas {
    named: Map<String, Value>,
    /// Names of schemas, by the full name or the structure of their type.
    names: HashMap<String, String>,
}

impl Schemas {
    fn operation(&mut self, declared: &Function, function: &PublicFunction) -> Value {
        let content = |media_type: &str, description: &str, schema: Value| json!({ "description": description, "content": { media_type: { "schema": schema } } });
        let (ok, err) = declared.outcomes();
        let mut responses = match ok {
            Some(ok) => {
                let schema = self.of(ok);
                // Schemathesis misreads `prefixItems` at the top of a response, unless it is behind both a name and `allOf`.
                let schema = if matches!(ok, Type::Tuple(_)) { json!({ "allOf": [schema] }) } else { schema };
                json!({ "200": content("application/json", "The result.", schema) })
            }
            None => json!({ "204": { "description": "The function has succeeded." } }),
        };
        let failed = "The request is invalid, or the call has failed.";
        responses["default"] = content(PROBLEM_JSON, failed, reference("Problem"));
        if function.ty.returns_result() {
            let schema = self.error_problem(err);
            let mut statuses = Vec::from_iter(
                function
                    .errors
                    .cases()
                    .map(|(_, code, is_declared)| handler_error_status(code, is_declared)),
            );
            statuses.extend(
                statuses
                    .is_empty()
                    .then(|| handler_error_status(Code::FailedPrecondition, false)),
            );
            for status in statuses {
                let returned = content(
                    PROBLEM_JSON,
                    "The function has returned an error.",
                    schema.clone(),
                );
                responses[status.as_str()] = returned;
            }
        }
        let mut operation = described(json!({ "responses": responses }), declared.docs.as_deref());
        let summary = declared.docs.as_deref().and_then(|docs| docs.lines().next());
        operation["summary"] = summary.unwrap_or(&declared.name).into();
        operation["security"] = json!([]);
        if let Ok(Some(gate)) = &function.gate {
            let header = |(name, is_required)| json!({ "name": name, "in": "header", "required": is_required, "schema": { "type": "string" } });
            operation["parameters"] = gate.headers().map(header).collect();
            if gate.guard.is_some() {
                operation["security"] = json!([{ "guard": [] }]);
                operation["responses"]["401"] =
                    content(PROBLEM_JSON, "The guard has refused.", reference("Problem"));
            }
        }
        if !declared.params.is_empty() {
            operation["requestBody"] = content(
                "application/json",
                "The parameters.",
                self.object(&declared.params),
            );
            operation["requestBody"]["required"] = true.into();
        }
        operation
    }

    /// Returns the problem document with the function's own error. A named error shares it between functions.
    fn error_problem(&mut self, error: Option<&Type>) -> Value {
        let schema = problem(Some(self.of_optional(error)));
        let Some(Type::Named(definition)) = error else {
            return schema;
        };
        self.define_for(definition, "-problem", |_| schema)
    }

    fn of(&mut self, ty: &Type) -> Value {
        match ty {
            Type::Simple(ty) => self.simple(ty),
            Type::List(element) if **element == Type::Simple(WitType::U8) => {
                json!({ "type": "string", "contentEncoding": "base64", "pattern": BASE64 })
            }
            Type::List(element) => json!({ "type": "array", "items": self.of(element) }),
            Type::Option(some) => {
                let value = self.of(some);
                let value = if matches!(**some, Type::Option(_)) { single("some", value) } else { value };
                json!({ "anyOf": [value, { "type": "null" }] })
            }
            Type::Tuple(types) => {
                let items: Vec<Value> = types.iter().map(|ty| self.of(ty)).collect();
                let count = items.len();
                let schema =
                    json!({ "type": "array", "minItems": count, "maxItems": count, "prefixItems": items });
                self.define(&schema.to_string(), "", "tuple", |_| schema)
            }
            Type::Result(ok, err) => {
                let cases = [("ok", ok), ("err", err)];
                json!({ "oneOf": cases.map(|(name, ty)| single(name, self.of_optional(ty.as_deref()))) })
            }
            Type::Named(definition) => self.define_for(definition, "", |all| {
                described(all.members(&definition.kind), definition.docs.as_deref())
            }),
        }
    }

    fn of_optional(&mut self, ty: Option<&Type>) -> Value {
        ty.map_or_else(|| json!({ "type": "null" }), |ty| self.of(ty))
    }

    fn define_for(
        &mut self,
        definition: &Definition,
        suffix: &str,
        create: impl FnOnce(&mut Self) -> Value,
    ) -> Value {
        let owner = &definition.owner;
        let name = format!("{}{suffix}", definition.name);
        self.define(
            &format!("{owner} {} {suffix}", definition.name),
            definition.package(),
            &name,
            create,
        )
    }

    /// Returns the reference to a named schema, and creates it on the first use of `key`. `scope` tells equal names
    /// apart.
    fn define(
        &mut self,
        key: &str,
        scope: &str,
        name: &str,
        create: impl FnOnce(&mut Self) -> Value,
    ) -> Value {
        if let Some(known) = self.names.get(key) {
            return reference(known);
        }
        let numbered = (2..).map(|number| format!("{scope}-{name}-{number}"));
        let mut candidates = [name.to_owned(), format!("{scope}-{name}")]
            .into_iter()
            .chain(numbered)
            .map(|name| name.to_upper_camel_case());
        let name = candidates
            .find(|name| !self.named.contains_key(name))
            .expect("there are more numbers than names");
        self.names.insert(key.to_owned(), name.clone());
        // Takes the name before the members take theirs.
        self.named.insert(name.clone(), Value::Null);
        self.named[&name] = create(self);
        reference(&name)
    }

    fn members(&mut self, kind: &Kind) -> Value {
        let names = |members: &[Member<()>]| {
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let lines = members
                .iter()
                .filter_map(|one| Some(format!("- `{}`: {}", one.name, one.docs.as_ref()?)))
                .collect::<Vec<_>>()
                .join("\n");
            described(
                json!({ "type": "string", "enum": names }),
                Some(&*lines).filter(|lines| !lines.is_empty()),
            )
        };
        match kind {
            Kind::Record(fields) => self.object(fields),
            Kind::Enum(cases) => names(cases),
            Kind::Flags(flags) => json!({ "type": "array", "items": names(flags) }),
            Kind::Variant(cases) => {
                let cases = cases.iter().map(|Member { name, docs, ty }| match ty {
                    None => described(json!({ "type": "string", "enum": [name] }), docs.as_deref()),
                    Some(ty) => described(single(name, self.of(ty)), docs.as_deref()),
                });
                json!({ "oneOf": cases.collect::<Vec<_>>() })
            }
        }
    }

    fn object(&mut self, fields: &[Member<Type>]) -> Value {
        let required: Vec<&str> = fields
            .iter()
            .filter(|field| !matches!(field.ty, Type::Option(_)))
            .map(|field| field.name.as_str())
            .collect();
        let property = |field: &Member<Type>| {
            (
                field.name.clone(),
                described(self.of(&field.ty), field.docs.as_deref()),
            )
        };
        let properties: Map<String, Value> = fields.iter().map(property).collect();
        json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false })
    }

    fn simple(&mut self, ty: &WitType) -> Value {
        let integer = |min: i64, max: i64| {
            let format = if max > i32::MAX.into() { "int64" } else { "int32" };
            json!({ "type": "integer", "format": format, "minimum": min, "maximum": max })
        };
        let mut wide = |name: &str, pattern: String| {
            let description = "A 64-bit integer. It is a string, because many parsers would round a number.";
            let schema = json!({ "type": "string", "pattern": pattern, "description": description, "examples": ["12"] });
            self.named.insert(name.to_owned(), schema);
            reference(name)
        };
        match ty {
            WitType::Bool => json!({ "type": "boolean" }),
            WitType::U8 => integer(0, u8::MAX.into()),
            WitType::U16 => integer(0, u16::MAX.into()),
            WitType::U32 => integer(0, u32::MAX.into()),
            WitType::S8 => integer(i8::MIN.into(), i8::MAX.into()),
            WitType::S16 => integer(i16::MIN.into(), i16::MAX.into()),
            WitType::S32 => integer(i32::MIN.into(), i32::MAX.into()),
            WitType::U64 => wide("U64", format!("^(0|{})$", positive_up_to(u64::MAX))),
            WitType::S64 => wide(
                "S64",
                format!("^(0|-?({})|{})$", positive_up_to(i64::MAX as u64), i64::MIN),
            ),
            WitType::F32 | WitType::F64 => {
                let max = if *ty == WitType::F32 { f32::MAX.into() } else { f64::MAX };
                json!({ "anyOf": [{ "type": "number", "minimum": -max, "maximum": max }, { "type": "string", "enum": ["NaN", "Infinity", "-Infinity"] }] })
            }
            WitType::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
            _ => json!({ "type": "string" }),
        }
    }
}

/// Returns a regular expression for the numbers from 1 to `max`: the shorter ones, and those that first differ from it
/// by a smaller digit.
fn positive_up_to(max: u64) -> String {
    let digits = max.to_string();
    let smaller = digits.bytes().enumerate().filter_map(|(at, digit)| {
        let low = u8::from(at == 0);
        let high = (digit - b'0').checked_sub(1)?;
        (low <= high).then(|| {
            format!(
                "|{}[{low}-{high}][0-9]{{{}}}",
                &digits[..at],
                digits.len() - at - 1
            )
        })
    });
    format!(
        "[1-9][0-9]{{0,{}}}{}|{digits}",
        digits.len() - 2,
        smaller.collect::<String>()
    )
}

fn problem(error: Option<Value>) -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    let mut schema = json!({
        "type": "object",
        "description": "A problem document (RFC 9457).",
        "required": ["title", "status", "code", "detail"],
        "properties": {
            "title": text("Summary in a few words."),
            "status": { "type": "integer", "description": "The HTTP status." },
            "code": text("Stable code for programs. For the function's own error, the name of its case."),
            "detail": text("The reason."),
            "pointer": text("JSON pointer to the invalid part of the request."),
            "trace_id": text("Id of the trace of the request."),
        },
    });
    if let Some(error) = error {
        schema["properties"]["error"] = error;
    }
    schema
}

fn single(name: &str, schema: Value) -> Value {
    json!({ "type": "object", "properties": { name: schema }, "required": [name], "additionalProperties": false })
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Puts a comment in front of the description that a schema may have.
fn described(mut schema: Value, docs: Option<&str>) -> Value {
    if let Some(docs) = docs {
        let own = schema.get("description").and_then(Value::as_str);
        schema["description"] = own
            .map_or_else(|| docs.to_owned(), |own| format!("{docs}\n\n{own}"))
            .into();
    }
    schema
}
