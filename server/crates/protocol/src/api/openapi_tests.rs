//! Generates `docs/reference/openapi.json` and `api.md` from the table of endpoints, and compares them with the files.
//!
//! `CLEAVE_UPDATE_DOCS=1` writes the files instead.

mod schemas;

use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Value, json};

use super::endpoint::Route;
use super::endpoints::{ROUTES, TEXTS};
use schemas::{Direction, Schemas};

const PREFIX: &str = "/api/v1";

/// A row of the table. Types are source text, and empty if there is none.
struct Row {
    route: Route,
    resource: &'static str,
    name: &'static str,
    summary: &'static str,
    query: &'static str,
    body: &'static str,
    response: &'static str,
    status: &'static str,
}

fn rows() -> Vec<Row> {
    let row = |(route, texts): (&Route, &[&'static str; 7])| {
        let [resource, name, summary, query, body, response, status] = *texts;
        let status = match (status, response) {
            ("", "()") => "204",
            ("", _) => "200",
            _ => status,
        };
        Row {
            route: *route,
            resource,
            name,
            summary: summary.trim(),
            query,
            body,
            response,
            status,
        }
    };
    ROUTES.iter().zip(TEXTS).map(row).collect()
}

impl Row {
    fn role(&self) -> String {
        format!("{:?}", self.route.role).to_lowercase()
    }

    /// Generated clients name their methods after this. So a deprecated endpoint keeps its id, and its successor gets
    /// another one.
    fn operation_id(&self) -> String {
        let is_successor = TEXTS
            .iter()
            .any(|[_, name, ..]| name.strip_suffix("_DEPRECATED") == Some(self.name));
        let id = self.name.trim_end_matches("_DEPRECATED").to_lowercase();
        if is_successor { format!("{id}_v2") } else { id }
    }

    /// Returns true if the body can also be a list, which gets a list as its response.
    fn accepts_list(&self) -> bool {
        self.body.ends_with("SendRequest")
    }

    fn parameters(&self, schemas: &mut Schemas) -> Vec<Value> {
        let segments: Vec<&str> = self.route.path.split('/').collect();
        let in_path = segments.windows(2).filter_map(|pair| {
            let name = pair[1].strip_prefix('{')?.strip_suffix('}')?;
            let is_number = ["load-runs", "messages", "consumers"].contains(&pair[0]);
            let kind = if is_number { "integer" } else { "string" };
            Some(json!({ "name": name, "in": "path", "required": true, "schema": { "type": kind } }))
        });
        let mut parameters: Vec<Value> = in_path.collect();
        if !self.query.is_empty() {
            parameters.extend(schemas.query_parameters(self.query));
        }
        // These take the filters of the list of traces, but have no pages.
        if matches!(self.name, "HEATMAP" | "FACETS") {
            parameters.retain(|parameter| parameter["name"] != "limit" && parameter["name"] != "before");
        }
        parameters
    }

    fn request_body(&self, schemas: &mut Schemas) -> Option<Value> {
        let mut schema = |text| schemas.of(text, Direction::Request);
        let content = match self.body {
            "" if self.route.method != "POST" => return None,
            // The server requires the media type, which clients send only with a body.
            "" => json!({ "application/json": { "schema": { "type": "object", "maxProperties": 0 } } }),
            "Wasm" => json!({ "application/wasm": {} }),
            one if self.accepts_list() => {
                let mut list = schema("Vec<queues::SendRequest>");
                list["maxItems"] = super::queues::SEND_MAX.into();
                json!({ "application/json": { "schema": { "anyOf": [schema(one), list] } } })
            }
            body => json!({ "application/json": { "schema": schema(body) } }),
        };
        Some(json!({ "required": true, "content": content }))
    }

    fn success(&self, schemas: &mut Schemas) -> Value {
        let mut schema = |text| schemas.of(text, Direction::Response);
        let (description, media_type, schema) = match self.response.split('<').next().map(str::trim) {
            Some("()") => return json!({ "description": "Success, without a body." }),
            Some("Html") => ("The page.", "text/html", json!({ "type": "string" })),
            Some("EventStream") => (
                "The schema describes one event, with its `data` parsed as JSON.",
                "text/event-stream",
                schema(self.response),
            ),
            Some("JsonLines") => (
                "The schema describes one line.",
                "application/x-ndjson",
                schema(self.response),
            ),
            _ if self.accepts_list() => (
                "One result, or a list with a result for each message.",
                "application/json",
                json!({ "anyOf": [schema(self.response), schema("Vec<queues::SendResult>")] }),
            ),
            _ => ("Success.", "application/json", schema(self.response)),
        };
        json!({ "description": description, "content": { media_type: { "schema": schema } } })
    }
}

fn openapi() -> String {
    let rows = rows();
    let mut schemas = Schemas::read();
    // Requests come first, because a type that is also a response must get their less strict schema.
    let requests: Vec<_> = rows
        .iter()
        .map(|row| (row.parameters(&mut schemas), row.request_body(&mut schemas)))
        .collect();
    let mut paths = json!({});
    for (row, (parameters, body)) in rows.iter().zip(requests) {
        let id = row.operation_id();
        let method = row.route.method.to_lowercase();
        let mut operation = json!({
            "operationId": id,
            "summary": row.summary,
            "tags": [row.resource],
            "x-role": row.role(),
            "responses": {
                row.status: row.success(&mut schemas),
                "default": { "$ref": "#/components/responses/Problem" },
            },
        });
        if row.summary.starts_with("Deprecated") {
            operation["deprecated"] = true.into();
        }
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        if let Some(body) = body {
            operation["requestBody"] = body;
        }
        paths[row.route.path][&method] = operation.clone();
        if let Some(old_path) = row.route.old_path {
            operation["operationId"] = format!("{id}_deprecated").into();
            operation["description"] = format!("Use `{}`.", row.route.path).into();
            operation["deprecated"] = true.into();
            paths[old_path][&method] = operation;
        }
    }
    let problem = schemas.of("problem::Problem", Direction::Response);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Cleave",
            "version": "1",
            "description": "Programs on the node's machine need no token. Others need one with the role in `x-role`.",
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
            "schemas": schemas.into_components(),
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
            let old = row.route.old_path.map(|old| &old[PREFIX.len()..]);
            let old = old.map(|old| format!(" Deprecated path: `{old}`."));
            let role = row.role();
            let summary = row.summary;
            let old = old.unwrap_or_default();
            writeln!(page, "| {method} | `{path}` | {role} | {summary}{old} |").unwrap();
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
