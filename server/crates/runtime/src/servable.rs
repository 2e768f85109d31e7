//! Rejects a compiled component that cannot be linked or called, with reason and remedy. Pure.
//!
//! Not here: what can be told before the compilation (`cleave-inspect`).

use cleave_call::rejection::Rejection;
use cleave_inspect::interfaces::{COMPOSE_EXPORT_REMEDY, COMPOSE_IMPORT_REMEDY};
use cleave_protocol::api::handlers::ImportKind;

use crate::artifact::Artifact;

/// Rejects components that compile and link but cannot be called.
pub(crate) fn check_servable(artifact: &Artifact) -> Result<(), Rejection> {
    if !artifact.http && artifact.callable_functions().next().is_none() {
        return Err(uncallable(artifact));
    }
    for import in artifact
        .imports
        .iter()
        .filter(|import| import.kind == ImportKind::Handler)
    {
        let mut functions = import.functions.iter();
        if let Some((function, obstacle)) = functions.find_map(|f| Some((f, f.ty.remote_call_obstacle()?))) {
            return Err(Rejection::new(
                format!(
                    "it imports `{}` of `{}`, which has {obstacle} in its type; that cannot be passed between handlers",
                    function.path.function, import.name
                ),
                COMPOSE_IMPORT_REMEDY,
            ));
        }
        if import.resources {
            return Err(Rejection::new(
                format!(
                    "it imports `{}`, which has resources; those cannot be passed between handlers",
                    import.name
                ),
                COMPOSE_IMPORT_REMEDY,
            ));
        }
    }
    Ok(())
}

/// Explains why a component has nothing that can be called.
fn uncallable(artifact: &Artifact) -> Rejection {
    let mut functions = artifact.exports.iter().flat_map(|export| &export.functions);
    let local = functions.find_map(|function| {
        let reason = format!(
            "none of its functions can be called from outside: `{}` has {} in its type, which cannot be passed between \
             handlers",
            function.path, function.call_obstacle?
        );
        Some(Rejection::new(reason, COMPOSE_EXPORT_REMEDY))
    });
    artifact.left_out.first().cloned().or(local).unwrap_or_else(|| {
        Rejection::new(
            "it exports no function and does not serve HTTP, so it cannot be called",
            "export a function or an interface in its world",
        )
    })
}

/// Explains why the engine could not link a component. `error` is the engine's own message.
pub(crate) fn link_rejection(artifact: &Artifact, error: &str) -> Rejection {
    let mut imports = artifact.imports.iter();
    let import = imports.find(|import| error.contains(&format!("`{}`", import.name)));
    match import {
        Some(import) => Rejection::new(
            format!(
                "it imports `{}`, but Cleave has another version of this interface, or functions of other types",
                import.name
            ),
            "build it with a current version of its tools and their WIT; `CLEAVE_LOG=debug` shows the difference",
        ),
        None => Rejection::new(
            "its imports do not match those of Cleave",
            "import only interfaces of the host or of other handlers; `CLEAVE_LOG=debug` shows the difference",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::unsupported::composition_warnings;
    use crate::tests::Harness;

    #[tokio::test]
    async fn resources_between_handlers_get_the_command_that_composes_them() {
        // Only the runtime's linker knows that the host lacks `wasi:http/handler`.
        let harness = Harness::without_router();
        let session = r#"(export "session" (type $session (sub resource))) (export "open" (func (result (own $session))))"#;
        let importing = |interface: &str| {
            let text = format!(
                r#"(component (import "{interface}" (instance {session}))
                    (core module $m (func (export "f"))) (core instance $c (instantiate $m))
                    (func (export "f") (canon lift (core func $c "f"))))"#
            );
            harness.runtime.compile(&wat::parse_str(text).unwrap()).unwrap().0
        };

        let rejection = check_servable(&importing("acme:auth/sessions")).unwrap_err();
        assert!(rejection.remedy.contains("wac plug"), "{rejection}");
        for interface in ["wasmcloud:hello/sessions", "wasi:http/handler@0.3.0"] {
            let app = importing(interface);
            check_servable(&app).unwrap();
            assert!(
                composition_warnings(&app).any(|warning| warning.contains("wac plug")),
                "{interface}"
            );
        }
    }
}
