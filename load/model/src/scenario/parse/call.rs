//! Reads a step that calls a function of a handler.

use std::sync::OnceLock;

use cleave_common::toml_document::Section;
use cleave_protocol::api::load_requests::{CALL_PREFIX, CalledFunction};

use super::Reader;
use super::values::non_empty;
use crate::scenario::template::Place;
use crate::scenario::{FunctionCall, Step, Template};

impl Reader<'_> {
    /// Reads the keys of such a step into `step`.
    pub(super) fn function_call(&mut self, table: &Section<'_, '_>, step: &mut Step) -> Option<FunctionCall> {
        let keys = ["grpc", "method", "path", "headers", "form", "multipart", "body"];
        for other in keys.into_iter().filter_map(|key| table.item(key)) {
            other.report("does not apply to a step with `call`, whose arguments are in `json`; remove it");
        }

        let called = table
            .item("call")?
            .read(|value| Ok(non_empty(value)?.parse::<CalledFunction>()?))?;
        step.method = http::Method::POST;
        step.path = Template::literal(
            &format!("{CALL_PREFIX}{}/{}", called.owner, called.function),
            Place::Path,
        );
        step.label = format!("{} (call {called})", step.label);
        match table.item("json") {
            Some(arguments) => drop(self.json_body(&mut step.body, &arguments)),
            None => step.body.push_bytes("null"),
        }
        Some(FunctionCall {
            called,
            token: OnceLock::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::load_requests::scenario_for;

    use crate::scenario::Scenario;

    #[test]
    fn arguments_of_a_line_are_sent_as_they_are() {
        for json in [
            "null",
            "7",
            r#""{a}""#,
            r#"{"a":["it's \"{b}\"\n",null,18446744073709551615]}"#,
            "[\"\u{7f}\"]",
        ] {
            let line = format!("tax add {json}").parse().unwrap();
            let scenario = Scenario::parse(&scenario_for(&[line, "tax add".parse().unwrap()])).unwrap();

            assert_eq!(scenario.operation_names(), ["tax add", "tax add (2)"]);
            assert_eq!(scenario.operations[0].steps[0].body.render(&[]).unwrap(), json);
        }
    }

    #[test]
    fn keys_of_http_are_refused() {
        let text = "[[operations]]\nname = 'a'\nsteps = [{ call = 'tax add', path = '/' }]";
        assert!(
            Scenario::parse(text)
                .unwrap_err()
                .to_string()
                .contains("does not apply")
        );
    }
}
