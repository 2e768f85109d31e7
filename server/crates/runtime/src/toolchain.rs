//! Recognizes the toolchains whose instances need a [`Marker`]. Pure; nothing is compiled.
//!
//! Toolchains do not promise these signs. If they change, a single-use instance is still detected at its second request.

use wasmparser::{ExportSectionReader, Parser, Payload};

use crate::artifact::INCOMING_HANDLER;
use crate::markers::Marker;

/// The module of Cleave's template for Python that imports the project at the first call.
const PYTHON_ENTRY: &[u8] = b"cleave.entry";

/// Returns the marker that a component needs, if its toolchain is known for one.
pub(crate) fn marker(component: &[u8]) -> Option<Marker> {
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    payloads.find_map(|payload| match payload {
        Payload::ExportSection(exports) => uses_fetch_event(exports).then_some(Marker::SingleUse),
        Payload::DataSection(data) => {
            let mut segments = data.into_iter().flatten();
            let is_python =
                segments.any(|segment| memchr::memmem::find(segment.data, PYTHON_ENTRY).is_some());
            is_python.then_some(Marker::LateStart)
        }
        _ => None,
    })
}

/// Returns true for the module of ComponentizeJS, if StarlingMonkey passes requests to a listener for `fetch`. The engine
/// has only one such event. A handler that the script exports itself is reusable, and has a post-return function.
fn uses_fetch_event(exports: ExportSectionReader<'_>) -> bool {
    let names: Vec<_> = exports.into_iter().flatten().map(|export| export.name).collect();
    let mut handlers = names
        .iter()
        .filter(|name| name.contains(INCOMING_HANDLER))
        .peekable();
    names.contains(&"check_init")
        && handlers.peek().is_some()
        && handlers.all(|name| !name.starts_with("cabi_post_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker_of(exports: &[&str], data: &str) -> Option<Marker> {
        let exports = exports.iter().map(|name| format!(r#"(func (export "{name}"))"#));
        let exports: String = exports.collect();
        let text = format!(r#"(component (component (core module (memory 1) {exports} (data "{data}"))))"#);
        marker(&wat::parse_str(text).unwrap())
    }

    #[test]
    fn only_the_fetch_event_of_javascript_is_single_use() {
        let handle = "wasi:http/incoming-handler@0.2.10#handle";
        let post_return = format!("cabi_post_{handle}");
        assert_eq!(marker_of(&[handle, "check_init"], ""), Some(Marker::SingleUse));
        assert_eq!(marker_of(&["check_init", handle, &post_return], ""), None);
        assert_eq!(marker_of(&["check_init", "local:a/b#c"], ""), None);
        assert_eq!(marker_of(&[handle], ""), None);
        assert_eq!(marker(b"no component"), None);
    }

    #[test]
    fn only_the_template_for_python_starts_late() {
        assert_eq!(marker_of(&[], "sys cleave.entry os"), Some(Marker::LateStart));
        assert_eq!(marker_of(&[], "sys app os"), None);
    }
}
