//! Resolves `affinity = "user-id"` of a handler: finds the functions with that parameter and its position in the
//! encoded arguments.

use std::collections::{BTreeMap, BTreeSet};

use cleave_call::wit_type::FunctionType;
use cleave_config::Config;
use cleave_protocol::HandlerName;
use cleave_protocol::control::Affinity;
use cleave_protocol::encoding_layout::EncodingLayout;
use cleave_runtime::artifact::Artifact;

use super::handlers::Handlers;

/// Resolved affinities of all handlers.
#[derive(Default)]
pub(super) struct Affinities {
    /// Entries for the routes.
    pub(super) routes: Vec<Affinity>,
    /// Handlers without the configured parameter, with the parameters that they have.
    pub(super) unknown_parameters: BTreeMap<HandlerName, BTreeSet<String>>,
}

/// Resolves the affinities of the configuration.
pub(super) fn resolve_affinities(config: &Config, handlers: &Handlers) -> Affinities {
    let mut affinities = Affinities::default();
    for (handler, affinity) in &config.affinities {
        let Some(version) = handlers.version(handler) else {
            continue;
        };
        let routes = affinity_routes(handler, version.artifact(), &affinity.value);
        if routes.is_empty() {
            let parameters = exported_functions(version.artifact()).flat_map(|function| &function.ty.params);
            let names = parameters.map(|(name, _)| name.clone()).collect();
            affinities.unknown_parameters.insert(handler.clone(), names);
        }
        affinities.routes.extend(routes);
    }
    affinities
}

pub(super) fn exported_functions(
    artifact: &Artifact,
) -> impl Iterator<Item = &cleave_runtime::artifact::ExportedFunction> {
    artifact.exports.iter().flat_map(|interface| &interface.functions)
}

/// Returns the position of a parameter in each function that has it.
pub(super) fn affinity_routes(handler: &HandlerName, artifact: &Artifact, parameter: &str) -> Vec<Affinity> {
    let routes = exported_functions(artifact).filter_map(|function| {
        let (before, parameter) = parameter_layouts(&function.ty, parameter)?;
        Some(Affinity {
            handler: handler.clone(),
            function: (*function.path).clone(),
            preceding: before,
            parameter,
        })
    });
    routes.collect()
}

/// Returns the layouts of the preceding parameters and of the parameter itself.
fn parameter_layouts(
    function: &FunctionType,
    parameter: &str,
) -> Option<(Vec<EncodingLayout>, EncodingLayout)> {
    let at = function.params.iter().position(|(name, _)| name == parameter)?;
    let mut layouts = function.params.iter().take(at + 1).map(|(_, ty)| ty.layout());
    let before = layouts.by_ref().take(at).collect::<Option<Vec<_>>>()?;
    Some((before, layouts.next()??))
}

#[cfg(test)]
mod tests {
    use cleave_call::wit_type::WitType;
    use cleave_protocol::encoding_layout;

    use super::*;

    fn function(params: &[(&str, WitType)]) -> FunctionType {
        FunctionType {
            params: params
                .iter()
                .map(|(name, ty)| ((*name).to_owned(), ty.clone()))
                .collect(),
            result: None,
            is_async: false,
        }
    }

    #[test]
    fn finds_parameter_bytes_in_encoded_args() {
        let option = WitType::Option(Box::new(WitType::List(Box::new(WitType::U8))));
        let item = WitType::Record(vec![
            ("id".into(), WitType::String),
            ("count".into(), WitType::S32),
        ]);
        let function = function(&[
            ("colour", WitType::Enum(vec!["red".into(), "green".into()])),
            (
                "rights",
                WitType::Flags((0..9).map(|n| format!("f{n}")).collect()),
            ),
            ("picture", option),
            ("items", WitType::List(Box::new(item))),
            ("outcome", WitType::Result(None, Some(Box::new(WitType::F64)))),
            ("user-id", WitType::String),
            ("rest", WitType::Char),
        ]);
        let arguments = serde_json::json!([
            "green", ["f8"], {"base64": "AAEC"}, [{"id": "tern", "count": -300}], {"err": 0.5}, "robin", "x",
        ]);
        let bytes = cleave_call::json::encode_arguments(&function, &arguments).unwrap();
        let (before, parameter) = parameter_layouts(&function, "user-id").unwrap();
        assert_eq!(
            encoding_layout::find_parameter(&bytes, &before, &parameter),
            Some(b"\x05robin".as_slice())
        );
        let (before, parameter) = parameter_layouts(&function, "rest").unwrap();
        assert_eq!(
            encoding_layout::find_parameter(&bytes, &before, &parameter),
            Some(b"x".as_slice())
        );
        assert!(parameter_layouts(&function, "user").is_none());
    }

    #[test]
    fn unsupported_types_have_no_layout() {
        let function = function(&[
            ("file", WitType::StoreBound("a resource")),
            ("user-id", WitType::String),
        ]);
        assert!(parameter_layouts(&function, "user-id").is_none());
    }
}
