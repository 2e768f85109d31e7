//! No body makes the API use much more memory than its own size. The endpoints and the lists in their bodies come from
//! the OpenAPI document, so a new one is tested without a change here.

use cleave_protocol::api::endpoints;
use http::Method;
use serde_json::Value;

use crate::support::{Home, Req};

const BODY_BYTES: usize = 4 << 20;
/// Below the limits for their values, small bodies may need more than ten times their size, but not more than this.
const SMALL_BODY_GROWTH_MAX: usize = 32 << 20;

/// Returns bodies with one long list each: the text before its elements, an element, and the text after them. An element
/// with `#` gets a number there.
fn shapes(document: &Value, schema: &Value, depth: usize) -> Vec<[String; 3]> {
    if let Some(reference) = schema["$ref"].as_str() {
        return shapes(
            document,
            document.pointer(&reference[1..]).expect("a schema"),
            depth,
        );
    }
    let mut found = Vec::new();
    let mut add = |open: &str, inner: &Value, close: &str| {
        let inner = if depth < 5 { shapes(document, inner, depth + 1) } else { Vec::new() };
        found.extend(
            inner
                .into_iter()
                .map(|[before, one, after]| [format!("{open}{before}"), one, after + close]),
        );
    };
    for part in ["allOf", "oneOf", "anyOf"]
        .iter()
        .filter_map(|key| schema[key].as_array())
        .flatten()
    {
        add("", part, "");
    }
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        add(&format!("{{\"{name}\":"), property, "}");
    }
    if let Some(items) = schema.get("items") {
        add("[", items, "]");
    }
    let is_any = schema
        .as_object()
        .is_some_and(|keys| keys.keys().all(|key| key == "description"));
    if is_any || schema["type"] == "array" {
        let smallest = [
            "0",
            "\"a\"",
            "[]",
            "{}",
            "[0]",
            "[\"\",\"\"]",
            "{\"\":0}",
            "{\"name\":\"a\"}",
        ];
        found.extend(smallest.map(|one| ["[".into(), one.into(), "]".into()]));
    }
    if is_any || schema["additionalProperties"].is_object() {
        found.extend(["\"a#\":1", "\"a#\":\"a\""].map(|one| ["{".into(), one.into(), "}".into()]));
    }
    found
}

fn peak_bytes(home: &Home) -> usize {
    let peak = cleave_os::procfs::field_bytes(&format!("/proc/{}/status", home.pid()), "VmHWM");
    peak.expect("home runs") as usize
}

#[test]
#[ignore = "slow"]
fn memory_grows_by_at_most_ten_times_the_body() {
    let home = Home::with(&["currency"]).start();
    let document = home.api.fetch(&endpoints::OPENAPI);
    let mut sent = 0;
    let mut excessive = Vec::new();
    for route in endpoints::ROUTES {
        let operation = &document["paths"][route.path][route.method.to_lowercase()];
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        let mut shapes = shapes(&document, schema, 0);
        // Some endpoints take a list of their bodies, or keep unknown fields until they know the kind of the body.
        if !schema.is_null() {
            shapes.extend([["[", "{}", "]"], ["{\"a\":[", "0", "]}"]].map(|shape| shape.map(str::to_owned)));
        }
        let path = route
            .path
            .replace("{package}/{interface}", "{interface}")
            .replace("{interface}", "shop:currency%2Fcurrency");
        let path = path
            .replace("{function}", "convert")
            .replace("{name}", "currency")
            .replace("{id}", "1");
        for [before, one, after] in shapes {
            // The longest list of all, and the longest ones within the limits for values and for objects.
            for count in [
                BODY_BYTES / (one.len() + 1),
                if one.contains('{') { 9_990 } else { 66_000 },
            ] {
                let elements = if one.contains('#') {
                    Vec::from_iter((0..count / 2).map(|number| one.replace('#', &number.to_string())))
                        .join(",")
                } else {
                    format!("{one},").repeat(count - 1) + &one
                };
                std::fs::write(format!("/proc/{}/clear_refs", home.pid()), "5").unwrap();
                let peak = peak_bytes(&home);
                let request = Req::new(Method::from_bytes(route.method.as_bytes()).unwrap(), &path);
                let request = request.body("application/json", format!("{before}{elements}{after}"));
                // An endpoint that does not need its body closes the connection.
                let status = home.api.try_send(request).map(|response| response.status);
                let growth = peak_bytes(&home).saturating_sub(peak);
                if growth > (10 * elements.len()).max(SMALL_BODY_GROWTH_MAX) {
                    excessive.push(format!(
                        "{path} {before}{one} × {count}: {status:?}, {} MiB",
                        growth >> 20
                    ));
                }
                sent += 1;
            }
        }
    }
    assert!(sent > 200, "{sent}");
    assert!(excessive.is_empty(), "{excessive:#?}");
}
