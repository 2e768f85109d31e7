//! `Marks`: what a file says about the life of its instances. Pure.
//!
//! Spin, wasmCloud and `wasmtime serve` give each request of `wasi:http` 0.2 a new instance, and each event of their other
//! triggers. A component for them may keep the data of one user in a global variable. So its instances are reused only if
//! it is marked. In a composed file, each component that serves such a trigger needs its own mark.

use wasmparser::{Encoding, Parser, Payload};

use crate::platforms::expects_new_instances;

/// The custom section that allows the reuse of instances. Its content does not matter.
pub const REUSE_SECTION: &str = "cleave:reuse";
/// The module of Cleave's template for Python that imports the project at the first call. It is also that template's mark
/// for reuse, because a late start pays only in an instance that lasts.
const PYTHON_ENTRY: &[u8] = b"cleave.entry";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// True if the file serves a trigger of another platform, and is marked for reuse.
    pub allows_reuse: bool,
    /// True if the application starts with the first call of an instance, not when that is created.
    pub starts_late: bool,
}

impl Marks {
    /// Reads the marks of a component. A damaged one has none.
    pub fn of(file: &[u8]) -> Self {
        let mut marks = Self::default();
        // The components that contain the current section, from the outermost one.
        let mut open: Vec<Component<'_>> = Vec::new();
        let mut is_in_module = false;

        for payload in Parser::new(0).parse_all(file).map_while(Result::ok) {
            match payload {
                Payload::Version {
                    encoding: Encoding::Module,
                    ..
                } => is_in_module = true,
                Payload::Version { .. } => open.push(Component::default()),
                Payload::End(_) if is_in_module => is_in_module = false,
                Payload::End(_) => match (open.pop(), open.last_mut()) {
                    (Some(inner), Some(outer)) => outer.add_inner(&inner),
                    (Some(file), None) => marks.allows_reuse = file.serves_trigger() && !file.lacks_mark(),
                    (None, _) => {}
                },
                section => {
                    let starts_late = has_python_entry(&section);
                    marks.starts_late |= starts_late;
                    if let Some(component) = open.last_mut() {
                        component.is_code_marked |= starts_late;
                        component.add_section(section, is_in_module);
                    }
                }
            }
        }
        marks
    }
}

/// The file itself, or a component within it.
#[derive(Default)]
struct Component<'f> {
    imports: Vec<&'f str>,
    exports: Vec<&'f str>,
    has_code: bool,
    /// True if one of its own modules has the mark. That says nothing about the components within it.
    is_code_marked: bool,
    /// True if it has the mark itself, which covers everything within it.
    is_marked: bool,
    contains_server: bool,
    contains_unmarked_server: bool,
}

impl<'f> Component<'f> {
    fn add_section(&mut self, section: Payload<'f>, is_in_module: bool) {
        match section {
            Payload::CustomSection(custom) if custom.name() == REUSE_SECTION => {
                self.is_code_marked = true;
                self.is_marked |= !is_in_module;
            }
            Payload::ComponentImportSection(imports) => {
                let names = imports.into_iter().flatten().map(|import| import.name.name);
                self.imports.extend(names);
            }
            Payload::ComponentExportSection(exports) => {
                let names = exports.into_iter().flatten().map(|export| export.name.name);
                self.exports.extend(names);
            }
            Payload::ModuleSection { .. } | Payload::InstanceSection(_) => self.has_code = true,
            _ => {}
        }
    }

    fn add_inner(&mut self, inner: &Self) {
        self.contains_server |= inner.contains_server || inner.serves_trigger();
        self.contains_unmarked_server |= inner.lacks_mark();
    }

    fn serves_trigger(&self) -> bool {
        expects_new_instances(&self.imports, &self.exports)
    }

    fn lacks_mark(&self) -> bool {
        let only_passes_on = self.contains_server && !self.has_code;
        let lacks_own_mark = self.serves_trigger() && !only_passes_on && !self.is_code_marked;
        !self.is_marked && (lacks_own_mark || self.contains_unmarked_server)
    }
}

fn has_python_entry(section: &Payload<'_>) -> bool {
    let Payload::DataSection(data) = section else {
        return false;
    };
    let mut segments = data.clone().into_iter().flatten();
    segments.any(|segment| memchr::memmem::find(segment.data, PYTHON_ENTRY).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: &str = r#"(@custom "cleave:reuse" "")"#;
    const HTTP: &str = r#"(instance $i) (export "wasi:http/incoming-handler@0.2.3" (instance $i))"#;

    fn marks_of(content: &str) -> Marks {
        Marks::of(&wat::parse_str(format!("(component {content})")).unwrap())
    }

    #[test]
    fn each_component_that_serves_requests_needs_the_mark() {
        let marked = format!("(component (core module {MARK}) {HTTP})");
        let unmarked = format!("(component (core module) {HTTP})");
        let library = "(component (core module))";
        let marked_library = format!("(component (core module {MARK}))");

        for (content, allows_reuse) in [
            (format!("(core module) {HTTP}"), false),
            (format!("(core module) (core module {MARK}) {HTTP}"), true),
            (format!("(core module) {HTTP} {MARK}"), true),
            (format!("{marked} {library} {HTTP}"), true),
            (format!("(component {marked} {HTTP}) {HTTP}"), true),
            (format!("{unmarked} {marked_library} {HTTP}"), false),
            (format!("{marked_library} {HTTP}"), false),
            (format!("{marked} {unmarked} {HTTP}"), false),
            (format!("{marked} (core module) {HTTP}"), false),
            (format!("{unmarked} (core module {MARK}) {HTTP}"), false),
            (format!("{unmarked} {library} {HTTP} {MARK}"), true),
        ] {
            assert_eq!(marks_of(&content).allows_reuse, allows_reuse, "{content}");
        }
        assert_eq!(Marks::of(b"no component"), Marks::default());
    }

    #[test]
    fn only_the_template_for_python_starts_late() {
        let with_data = |data| marks_of(&format!(r#"(core module (memory 1) (data "{data}")) {HTTP}"#));
        let python = with_data("sys cleave.entry os");
        assert!(python.starts_late && python.allows_reuse);
        assert_eq!(with_data("sys app os"), Marks::default());
    }
}
