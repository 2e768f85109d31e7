//! The responses of a node fit the OpenAPI document that it serves.

mod restart;

use std::collections::BTreeSet;

use cleave_protocol::api::deployment::WasmForm;
use cleave_protocol::api::endpoint::{Endpoint, Route};
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use crate::call_measurements::PUBLIC_CATALOG;
use crate::support::{Events, Home, Req, read_component, wait_for};

/// Sends requests, and checks them and their responses against the document.
struct Checker<'h> {
    home: &'h Home,
    document: Value,
    /// Paths that had a successful `GET`.
    read: BTreeSet<&'static str>,
}

impl Checker<'_> {
    /// Returns the names of the properties that a schema describes, or the reason why the value does not fit.
    fn described(&self, schema: &Value, value: &Value) -> Result<BTreeSet<String>, String> {
        let list = |key: &str| schema[key].as_array().into_iter().flatten();
        if let Some(reference) = schema["$ref"].as_str() {
            let described = self.described(self.document.pointer(&reference[1..]).expect("a schema"), value);
            return described.map_err(|reason| format!("{reference}: {reason}"));
        }
        let is_of_type = |name: &Value| match name.as_str() {
            None => name.is_null(),
            Some("null") => value.is_null(),
            Some("boolean") => value.is_boolean(),
            Some("integer") => value.is_i64() || value.is_u64(),
            Some("number") => value.is_number(),
            Some("string") => value.is_string(),
            Some("array") => value.is_array(),
            Some(_) => value.is_object(),
        };
        let has_type = is_of_type(&schema["type"]) || list("type").any(is_of_type);
        let is_other = schema.get("const").is_some_and(|constant| constant != value)
            || (schema.get("enum").is_some() && list("enum").all(|constant| constant != value));
        let is_incomplete = list("required").any(|name| value.get(name.as_str().expect("a name")).is_none());
        if !has_type || is_other || is_incomplete {
            return Err(format!("{value} does not fit {schema}"));
        }
        let mut names = BTreeSet::new();
        for part in list("allOf") {
            names.extend(self.described(part, value)?);
        }
        let choices = list("oneOf").chain(list("anyOf"));
        let results = choices.map(|choice| self.described(choice, value));
        if let Some(result) = results.reduce(|first, next| first.or(next)) {
            names.extend(result?);
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            if let Some(schema) = schema["prefixItems"].get(index).or_else(|| schema.get("items")) {
                self.fits(schema, item)?;
            }
        }
        let allows_all = schema
            .as_object()
            .expect("a schema")
            .keys()
            .all(|key| key == "description" || key == "default");
        for (name, field) in value.as_object().into_iter().flatten() {
            let any = schema.get("additionalProperties").filter(|any| any.is_object());
            let property = schema["properties"].get(name).or(any);
            if let Some(property) = property {
                self.fits(property, field)?;
            }
            names.extend((allows_all || property.is_some()).then(|| name.clone()));
        }
        Ok(names)
    }

    /// Checks a value. It is stricter than JSON Schema, because every property must be described.
    fn fits(&self, schema: &Value, value: &Value) -> Result<(), String> {
        let described = self.described(schema, value)?;
        let mut names = value.as_object().into_iter().flatten().map(|(name, _)| name);
        let unknown = names.find(|name| !described.contains(*name));
        unknown.map_or(Ok(()), |name| Err(format!("`{name}` is not in {schema}")))
    }

    fn exchange(&mut self, route: Route, request: Req, body: &Value) -> Value {
        let operation = &self.document["paths"][route.path][route.method.to_lowercase()];
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        let response = if body.is_null() {
            self.home.api.send(request)
        } else {
            assert_eq!(self.fits(schema, body), Ok(()), "{route:?}");
            self.home.api.send(request.json(body))
        };
        let success = operation["responses"].get(response.status.as_str());
        let success = success.unwrap_or_else(|| panic!("{route:?}: {} {}", response.status, response.text()));
        if route.method == "GET" {
            self.read.insert(route.path);
        }
        if success.get("content").is_none() {
            assert_eq!(response.text(), "", "{route:?}");
            return Value::Null;
        }
        let media_type = response
            .header("content-type")
            .trim_end_matches("; charset=utf-8");
        let schema = &success["content"][media_type]["schema"];
        let value = if media_type == "text/html" {
            json!(response.text())
        } else {
            response.expect()
        };
        assert_eq!(self.fits(schema, &value), Ok(()), "{route:?}");
        value
    }

    fn get<Q, R>(&mut self, endpoint: &Endpoint<Q, (), R>) -> Value {
        self.send(endpoint, &Value::Null)
    }

    fn send<Q, B, R>(&mut self, endpoint: &Endpoint<Q, B, R>, body: &Value) -> Value {
        self.exchange(endpoint.route, Req::to(endpoint), body)
    }

    fn check_changes(&mut self) {
        let fault = json!({"delay_ms": 1, "expires_in_ms": 600_000});
        self.send(
            &endpoints::SET_FAULT.at("currency").with("from", "frontend"),
            &fault,
        );
        let faults = self.get(&endpoints::FAULTS);
        self.send(&endpoints::SET_FAULTS, &faults);
        self.get(&endpoints::CLEAR_FAULTS);
        let interface = "shop:currency/currency";
        let policy = json!({"edge": format!("frontend -> {interface}"), "breaker": {}, "idempotent": ["*"]});
        self.send(&endpoints::SET_EDGE_POLICY, &policy);
        let limit = json!({"route": "/", "rate_limit": {"calls": 1_000, "period_ms": 1_000, "burst": 1_000}});
        self.send(&endpoints::SET_ROUTE_LIMIT, &limit);
        self.send(&endpoints::SET_POLICIES, &json!({"enabled": true}));
        self.send(&endpoints::call(interface, "supported-currencies"), &json!({}));
        self.get(&endpoints::RECORDED_CALLS.at(interface).at("supported-currencies"));
        let call =
            json!({"protocol": "json", "interface": "shop:catalog/catalog", "function": "list-products"});
        self.send(&endpoints::MEASURE_CALL, &call);
        self.send(
            &endpoints::CALL_TOKEN,
            &json!({"owner": interface, "function": "supported-currencies"}),
        );
        self.send(&endpoints::FIND_SECRETS, &json!({"text": "/cart"}));
        let send = endpoints::SEND_MESSAGE.at("notes");
        let id = self.send(&send, &json!({"text": "a", "headers": [["b", "c"]]}))["id"].clone();
        self.send(&send, &json!([{"base64": "/w=="}, {"priority": 1}]));
        self.send(&endpoints::PAUSE_QUEUE.at("notes"), &json!({"paused": true}));
        self.send(&endpoints::COUNT_MESSAGES.at("notes"), &json!({"state": "ready"}));
        self.send(&endpoints::SELECT_MESSAGES.at("notes"), &json!({"all": true}));
        self.send(
            &endpoints::EDIT_MESSAGE.at("notes").at(&id),
            &json!({"priority": 2}),
        );
        self.get(&endpoints::MESSAGE.at("notes").at(&id));
        self.get(&endpoints::MESSAGES.at("notes"));
        self.get(&endpoints::QUEUE.at("notes"));

        // Only a folder with a file can be lost.
        let blobs = self.home.data().join("blobs");
        std::fs::create_dir_all(blobs.join("ad")).expect("the data directory is writable");
        std::fs::write(blobs.join("ad/picture"), "").expect("the folder is writable");
        self.get(&endpoints::ATTENTION);
        std::fs::remove_dir_all(blobs).expect("the folder exists");
        self.send(&endpoints::ACCEPT_LOSS, &json!({"store": "blobs"}));
        self.send(&endpoints::DOCTOR, &json!({}));
        self.send(&endpoints::PLACE, &json!({"mode": "together"}));
    }

    fn check_experiment(&mut self) {
        let begun = self.send(
            &endpoints::BEGIN_EXPERIMENT,
            &json!({"kind": "comparison", "title": "trial"}),
        );
        let id = begun["id"].as_str().expect("an id");
        let overlay = json!({"placement": {"mode": "together"}, "policies": false});
        self.send(&endpoints::SET_OVERLAY.at(id), &overlay);
        self.get(&endpoints::SIDES.at(id));
        self.get(&endpoints::SIDE_FIGURES.at(id));
        self.send(
            &endpoints::RENEW_EXPERIMENT.at(id),
            &json!({"progress": "round 1"}),
        );
        self.get(&endpoints::STATUS);
        self.get(&endpoints::END_EXPERIMENT.at(id));
    }

    fn check_lesson(&mut self) {
        self.send(
            &endpoints::RENEW_LESSON.at("tour"),
            &json!({"expires_in_ms": 90_000}),
        );
        let pause = json!({"pause": {"queue": "notes", "expires_in_ms": 1}});
        self.send(&endpoints::CHANGE_LESSON.at("tour"), &pause);
        self.get(&endpoints::END_LESSON.at("tour"));
    }

    fn check_deployment(&mut self) {
        let form = WasmForm::new(7);
        let body = form.encode(&[("currency".parse().expect("a name"), read_component("currency"))]);
        let request = Req::to(&endpoints::DEPLOY_HANDLERS).body(&form.content_type(), body);
        self.exchange(endpoints::DEPLOY_HANDLERS.route, request, &Value::Null);
    }

    fn check_canary(&mut self) {
        // A custom section gives the same code another version.
        let file = [&read_component("currency")[..], b"\0\x02\x01v"].concat();
        let start = (endpoints::START_CANARY.at("currency"))
            .with("share", 1)
            .with("p99_factor", 9);
        self.exchange(
            start.route,
            Req::to(&start).body("application/wasm", file),
            &Value::Null,
        );
        self.send(
            &endpoints::call("shop:currency/currency", "supported-currencies"),
            &json!({}),
        );
        self.send(
            &endpoints::SET_CANARY_SHARE.at("currency"),
            &json!({"share": 0.5}),
        );
        self.send(&endpoints::ROLL_BACK_CANARY.at("currency"), &json!({}));
        self.get(&endpoints::CANARY.at("currency"));
    }

    fn check_trace(&mut self, id: &str) {
        let trace = self.get(&endpoints::TRACE.at(id));
        let mut spans = trace["spans"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|row| &row["span"]);
        let call = spans.find(|span| span["kind"] == "client").expect("a call");
        let text = |key: &str| call[key].as_str().expect("a text");
        self.get(&endpoints::SPAN.at(id).at(text("span_id")));
        self.get(
            &endpoints::STEPS
                .with("caller", text("handler"))
                .with("function", text("name")),
        );
        self.get(&endpoints::TRACE_ROWS.at(id).with("head", true));
        self.get(&endpoints::TRACE_OVERVIEW.at(id).with("names", true));
        self.get(&endpoints::TRACE_PATH.at(id));
        self.get(&endpoints::TRACE_LINKS.at(id));
        self.get(&endpoints::FIND_SPANS.at(id).with("q", "{ kind = client }"));
        self.get(&endpoints::DIFF.with("a", id).with("b", id));
        let file = self.get(&endpoints::EXPORT_TRACE.at(id));
        self.send(&endpoints::IMPORT_TRACES, &file);
    }
}

#[test]
fn responses_fit_their_schemas() {
    let home = Home::shop().more_rules(PUBLIC_CATALOG).start();
    let mut checker = Checker {
        home: &home,
        document: home.api.fetch(&endpoints::OPENAPI),
        read: BTreeSet::new(),
    };
    home.visitor().buy_something();
    let trace = wait_for("the trace of the order", || {
        let mut traces = home
            .api
            .fetch(&endpoints::TRACES.with("handler", "payment"))
            .items;
        let complete = traces.pop().filter(|trace| trace.missing == 0);
        complete.ok_or_else(|| "it is not complete".to_owned())
    });
    checker.check_trace(&trace.trace_id.to_string());
    checker.check_changes();
    checker.check_deployment();
    checker.check_canary();
    checker.check_experiment();
    checker.check_lesson();
    checker.get(&endpoints::HANDLER.at("checkout"));
    checker.get(&endpoints::HANDLER_LOGS.at("checkout"));
    checker.get(&endpoints::MAP.with("width", 1_000));
    let boxes = json!([{"name": "a", "node": "one"}, {"name": "b"}]);
    let lines = json!([{"caller": "a", "callee": "b", "calls": 1}]);
    let graph = json!({"width": 1_000, "box_width": 200, "boxes": boxes, "lines": lines});
    checker.send(&endpoints::LAY_OUT_GRAPH, &graph);
    checker.send(&endpoints::PREDICTIONS, &json!({}));
    // All other paths without parameters. There is no audit log without users on other machines, and no report
    // without a load test.
    let skipped = [
        endpoints::EVENTS.route,
        endpoints::AUDIT.route,
        endpoints::LOAD_TEST_REPORT.route,
    ];
    for route in endpoints::ROUTES.iter().filter(|route| !skipped.contains(route)) {
        if route.method == "GET" && !route.path.contains('{') && !checker.read.contains(route.path) {
            checker.exchange(*route, Req::get(route.path), &Value::Null);
        }
    }

    let schema = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let (event, data) = Events::open(&home.api).next().unwrap();
    let event = json!({"event": event, "data": data});
    assert_eq!(checker.fits(&schema("Event"), &event), Ok(()));
    let mut problem = json!(
        home.api
            .send(Req::to(&endpoints::HANDLER.at("nobody")))
            .problem(404)
    );
    assert_eq!(checker.fits(&schema("Problem"), &problem), Ok(()));
    problem["status"] = "404".into();
    assert!(checker.fits(&schema("Problem"), &problem).is_err());
}
