//! Generates `docs/reference/openapi.json` and `api.md` from the table of endpoints, and compares them with the files.
//!
//! `CLEAVE_UPDATE_DOCS=1` writes the files instead.

mod schemas;

use std::fmt::Write as _;
use std::path::Path;

use schemars::generate::Contract;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::endpoint::{Endpoint, Route};
use super::endpoints::{self, rows};
use super::{problem, queues};
pub(super) use schemas::add_mode_aliases;
use schemas::{Body, Content, schema};

const PREFIX: &str = "/api/v1";

/// A row of the table.
pub(super) struct Row {
    route: Route,
    resource: &'static str,
    name: &'static str,
    summary: &'static str,
    /// Empty for the usual one.
    status: &'static str,
    query: fn(&mut SchemaGenerator) -> Vec<Value>,
    body: fn(&mut SchemaGenerator) -> Content,
    response: fn(&mut SchemaGenerator) -> Content,
}

impl Row {
    pub(super) fn new<Q: JsonSchema, B: Body, R: Body, const MISSING: usize>(
        endpoint: &Endpoint<Q, B, R, MISSING>,
        resource: &'static str,
        name: &'static str,
        summary: &'static str,
        status: &'static str,
    ) -> Self {
        Self {
            route: endpoint.route,
            resource,
            name,
            summary: summary.trim(),
            status,
            query: schemas::query_parameters::<Q>,
            body: B::content,
            response: R::content,
        }
    }

    fn role(&self) -> String {
        format!("{:?}", self.route.role).to_lowercase()
    }

    /// Returns true if the body can also be a list, which gets a list as its response.
    fn accepts_list(&self) -> bool {
        [endpoints::SEND_MESSAGE.route, endpoints::PUBLISH_MESSAGE.route].contains(&self.route)
    }

    fn parameters(&self, generator: &mut SchemaGenerator) -> Vec<Value> {
        let segments: Vec<&str> = self.route.path.split('/').collect();
        let in_path = segments.windows(2).filter_map(|pair| {
            let name = pair[1].strip_prefix('{')?.strip_suffix('}')?;
            let is_number = ["load-runs", "messages", "consumers"].contains(&pair[0]);
            let kind = if is_number { "integer" } else { "string" };
            Some(json!({ "name": name, "in": "path", "required": true, "schema": { "type": kind } }))
        });
        let mut parameters: Vec<Value> = in_path.collect();
        parameters.extend((self.query)(generator));
        if endpoints::conditional_routes().contains(&self.route) {
            parameters.push(json!({
                "name": "If-Match",
                "in": "header",
                "description": "The `etag` of the subject. If that has another one, the status is 412 and nothing changes.",
                "schema": { "type": "string" },
            }));
        }
        // These take the filters of the list of traces, but have no pages.
        if matches!(self.name, "HEATMAP" | "FACETS") {
            parameters.retain(|parameter| parameter["name"] != "limit" && parameter["name"] != "before");
        }
        parameters
    }

    fn request_body(&self, generator: &mut SchemaGenerator) -> Option<Value> {
        let content = match (self.body)(generator) {
            Content::None if self.route.method != "POST" => return None,
            // The server requires the media type, which clients send only with a body.
            Content::None => {
                json!({ "application/json": { "schema": { "type": "object", "maxProperties": 0 } } })
            }
            Content::Wasm => json!({ "application/wasm": {} }),
            Content::WasmForm => {
                let component = json!({ "type": "string", "contentMediaType": "application/wasm" });
                let form = json!({ "type": "object", "additionalProperties": component });
                json!({ "multipart/form-data": { "schema": form } })
            }
            Content::Json(one) if self.accepts_list() => {
                let list = json!({ "type": "array", "items": one, "maxItems": queues::SEND_MAX });
                json!({ "application/json": { "schema": { "anyOf": [one, list] } } })
            }
            Content::Json(body) => json!({ "application/json": { "schema": body } }),
            _ => panic!("`{}` has the body of a response", self.name),
        };
        Some(json!({ "required": true, "content": content }))
    }

    /// Returns the status of a success, and its description.
    fn success(&self, generator: &mut SchemaGenerator) -> (&'static str, Value) {
        let status = |usual| if self.status.is_empty() { usual } else { self.status };
        let (description, media_type, schema) = match (self.response)(generator) {
            Content::None => {
                return (
                    status("204"),
                    json!({ "description": "Success, without a body." }),
                );
            }
            Content::Html => ("The page.", "text/html", json!({ "type": "string" })),
            Content::Markdown => ("The text.", "text/markdown", json!({ "type": "string" })),
            Content::Events(event) => (
                "The schema describes one event, with its `data` parsed as JSON.",
                "text/event-stream",
                event,
            ),
            Content::JsonLines(line) => ("The schema describes one line.", "application/x-ndjson", line),
            Content::Json(one) if self.accepts_list() => (
                "One result, or a list with a result for each message.",
                "application/json",
                json!({ "anyOf": [one, schema::<Vec<queues::SendResult>>(generator)] }),
            ),
            Content::Json(body) => ("Success.", "application/json", body),
            Content::Wasm | Content::WasmForm => panic!("`{}` has the response of a request", self.name),
        };
        let response = json!({ "description": description, "content": { media_type: { "schema": schema } } });
        (status("200"), response)
    }
}

fn openapi() -> String {
    let mut of_requests = schemas::generator(Contract::Deserialize);
    let mut of_responses = schemas::generator(Contract::Serialize);
    let mut paths = json!({});
    for row in rows() {
        let parameters = row.parameters(&mut of_requests);
        let body = row.request_body(&mut of_requests);
        let (status, success) = row.success(&mut of_responses);

        let method = row.route.method.to_lowercase();
        let mut operation = json!({
            "operationId": row.name.to_lowercase(),
            "summary": row.summary,
            "tags": [row.resource],
            "x-role": row.role(),
            "responses": {
                status: success,
                "default": { "$ref": "#/components/responses/Problem" },
            },
        });
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        if let Some(body) = body {
            operation["requestBody"] = body;
        }
        paths[row.route.path][&method] = operation;
    }
    let problem = schema::<problem::Problem>(&mut of_responses);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Cleave",
            "version": "1",
            "description": "The node's own user and root need no token on its machine. Others need one with the role in `x-role`.",
        },
        "servers": [{ "url": "/" }],
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "responses": { "Problem": {
                "description": "A failure, as in RFC 9457.",
                "content": { "application/problem+json": { "schema": problem } },
            } },
            "schemas": schemas::components(of_requests, of_responses),
        },
    });
    // The order must not depend on the features of `serde_json`.
    document.sort_all_objects();
    format!("{document:#}\n")
}

fn reference_page() -> String {
    let mut page = include_str!("openapi_tests/introduction.md").to_owned();
    for rows in rows().chunk_by(|a, b| a.resource == b.resource) {
        let head = "| Method | Path | Role | Summary |\n|---|---|---|---|";
        writeln!(page, "\n## {}\n\n{head}", rows[0].resource).unwrap();
        for row in rows {
            let method = row.route.method;
            let path = &row.route.path[PREFIX.len()..];
            let role = row.role();
            let summary = row.summary;
            writeln!(page, "| {method} | `{path}` | {role} | {summary} |").unwrap();
        }
    }
    page
}

fn assert_current(name: &str, generated: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let is_current = || std::fs::read_to_string(folder.join(name)).is_ok_and(|text| text == generated);
    // An unchanged file keeps its time, because the server includes it and would be compiled again.
    if std::env::var_os("CLEAVE_UPDATE_DOCS").is_some() && !is_current() {
        std::fs::write(folder.join(name), generated).unwrap();
    }
    assert!(
        is_current(),
        "docs/reference/{name} is outdated: run this test with CLEAVE_UPDATE_DOCS=1"
    );
}

#[test]
fn openapi_document_is_current() {
    assert_current("openapi.json", &openapi());
}

#[test]
fn reference_page_is_current() {
    assert_current("api.md", &reference_page());
}
