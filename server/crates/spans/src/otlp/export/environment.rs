//! `Environment`: the headers and resource attributes of the export, from OpenTelemetry's standard variables.
//!
//! Headers are credentials. No message and no `Debug` output has one of their values.

use std::collections::BTreeMap;

use cleave_call::telemetry::{fields, http_method};
use cleave_protocol::url::decode_literal;
use cleave_protocol::{InvalidInput, invalid};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::otlp::conventions::SCHEMA_URL;
use crate::otlp::model::{self, TracesData};

/// The second one replaces the first.
const HEADERS: [&str; 2] = ["OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS"];
const RESOURCE: &str = "OTEL_RESOURCE_ATTRIBUTES";
/// They name the handler and the node of each span.
const OWN_ATTRIBUTES: [&str; 3] = [fields::SERVICE_NAME, fields::SERVICE_INSTANCE_ID, fields::NODE];

/// What the variables add to each export.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub(super) headers: HeaderMap,
    resource: BTreeMap<String, String>,
    /// The variables and attributes that have no effect.
    pub ignored: Vec<String>,
}

impl Environment {
    /// Reads the variables of a process. Fails if the headers are malformed.
    pub fn read(variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, InvalidInput> {
        let is_set = |(name, value): &(String, String)| name.starts_with("OTEL_") && !value.trim().is_empty();
        let mut variables = BTreeMap::from_iter(variables.into_iter().filter(is_set));
        let mut read = Self::default();

        let lists = HEADERS.map(|name| variables.remove_entry(name));
        if let Some((variable, list)) = lists.into_iter().flatten().next_back() {
            for (number, (name, value)) in (1..).zip(pairs(&variable, &list)?) {
                let header = HeaderName::try_from(name)
                    .ok()
                    .zip(HeaderValue::from_bytes(value.as_bytes()).ok());
                let (name, mut value) = header
                    .ok_or_else(|| invalid!("entry {number} of {variable} is not a valid HTTP header"))?;
                value.set_sensitive(true);
                read.headers.append(name, value);
            }
        }

        // OpenTelemetry demands that a program runs without them.
        let attributes = resource_pairs(&variables.remove(RESOURCE).unwrap_or_default())
            .inspect_err(|error| tracing::warn!("exported spans get no attribute of {RESOURCE}: {error}"));
        for (key, value) in attributes.unwrap_or_default() {
            if OWN_ATTRIBUTES.contains(&key.as_str()) {
                read.ignored.push(format!("`{key}` in {RESOURCE}"));
            } else {
                read.resource.insert(key, value);
            }
        }
        variables.remove(http_method::KNOWN_VARIABLE);
        read.ignored.extend(variables.into_keys());
        Ok(read)
    }

    /// Adds the attributes to the resources of Cleave's own spans. Those of other programs stay as they were received.
    pub(super) fn add_resource(&self, data: &mut TracesData) {
        let own = data
            .resource_spans
            .iter_mut()
            .filter(|spans| spans.schema_url == SCHEMA_URL);
        for resource in own.filter_map(|spans| spans.resource.as_mut()) {
            let added = self.resource.iter();
            resource
                .attributes
                .extend(added.map(|(key, value)| model::text_attribute(key, value.as_str())));
        }
    }
}

/// Reads the attributes of the resource. Unlike in a header, each `%` must begin an escape of UTF-8.
fn resource_pairs(list: &str) -> Result<Vec<(String, String)>, InvalidInput> {
    let is_escape = |rest: &str| matches!(rest.as_bytes(), [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit());
    if !list.split('%').skip(1).all(is_escape) || decode_literal(list).contains(char::REPLACEMENT_CHARACTER) {
        return Err(invalid!(
            "its percent-encoding is malformed; write a percent sign as %25"
        ));
    }
    pairs(RESOURCE, list)
}

/// Reads a list of the form `key=value,key=value`, with percent-encoding.
fn pairs(variable: &str, list: &str) -> Result<Vec<(String, String)>, InvalidInput> {
    let entries = list.split(',').filter(|entry| !entry.trim().is_empty());
    let pair =
        |(number, entry): (u32, &str)| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty()).ok_or_else(|| {
            invalid!("entry {number} of {variable} is not `name=value`; write a comma within a value as %2C")
        })?;
            Ok((decode_literal(key.trim()), decode_literal(value.trim())))
        };
    (1..).zip(entries).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::traces_data;
    use crate::test_spans::span;

    fn read(variables: &[(&str, &str)]) -> Result<Environment, InvalidInput> {
        Environment::read(
            variables
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        )
    }

    #[test]
    fn headers_for_traces_replace_the_general_ones_and_stay_hidden() {
        let general = (HEADERS[0], "x-team=7");
        assert_eq!(read(&[general]).unwrap().headers["x-team"], "7");

        let both = read(&[general, (HEADERS[1], " Authorization = Basic%20c2VjcmV0== ,")]).unwrap();
        assert_eq!(
            (both.headers.len(), both.headers["authorization"].as_bytes()),
            (1, &b"Basic c2VjcmV0=="[..])
        );
        assert!(!format!("{both:?}").contains("c2VjcmV0"));
    }

    #[test]
    fn error_names_an_entry_without_its_text() {
        for list in [
            "a=1,Bearer secret",
            "a=1,a secret=1",
            "a=1,b=secret%0A",
            "a=1,=secret",
        ] {
            let error = read(&[(HEADERS[0], list)]).unwrap_err().to_string();
            assert!(
                error.starts_with("entry 2 of OTEL_") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn malformed_resource_is_discarded_whole() {
        for list in ["a=1,b", "a=1,=2", "a=1,b=50%", "a=1,b=%ff"] {
            assert!(read(&[(RESOURCE, list)]).unwrap().resource.is_empty(), "{list}");
        }
    }

    #[test]
    fn resource_gets_the_attributes_except_the_name_of_its_service() {
        let attributes = (RESOURCE, "deployment.environment.name=test%2C1,service.name=all");
        let environment = read(&[attributes, ("OTEL_TRACES_SAMPLER", "always_off"), ("HOME", "/")]).unwrap();
        assert_eq!(
            environment.ignored,
            [
                "`service.name` in OTEL_RESOURCE_ATTRIBUTES",
                "OTEL_TRACES_SAMPLER"
            ]
        );

        let span = span(1, 1, None);
        let mut data = traces_data(std::slice::from_ref(&span));
        environment.add_resource(&mut data);
        let attributes = &data.resource_spans[0].resource.as_ref().unwrap().attributes;
        assert_eq!(
            model::find_text(attributes, "deployment.environment.name"),
            Some("test,1")
        );
        assert_eq!(
            model::find_text(attributes, fields::SERVICE_NAME),
            Some(span.handler.as_str())
        );
    }
}
