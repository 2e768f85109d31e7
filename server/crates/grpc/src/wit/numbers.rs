//! The numbers and types of the fields in a comment of the WIT, as `.proto` files with only what the methods need.
//!
//! WIT itself has no place for them. The text has names and numbers only, so it is safe in the comments of any language.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cleave_protocol::{InvalidInput, invalid};
use prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    ServiceDescriptor, Syntax,
};

use crate::history::Schema;
use crate::proto_file;

const HEADING: &str = "Cleave reads the numbers of the fields from this comment:";
const FENCE: &str = "```";
/// The beginning of each file. Files are named by their positions: `1.proto`.
const SYNTAX: &str = "syntax = ";
/// Maximum number of files. The compiler follows imports by recursion.
const FILES_MAX: usize = 200;

/// Returns the schema in a comment, if `cleave wit` has written one there.
pub fn written_schema(comment: &str) -> Result<Option<Arc<Schema>>, InvalidInput> {
    let Some((_, rest)) = comment.split_once(HEADING) else {
        return Ok(None);
    };
    let block = rest.split(FENCE).nth(1).unwrap_or_default();
    let block: String = block.lines().flat_map(|line| ["\n", line.trim()]).collect();
    let separator = format!("\n{SYNTAX}");
    let sources = Vec::from_iter(block.split(&separator).skip(1));
    if !(1..=FILES_MAX).contains(&sources.len()) {
        return Err(invalid!("they must be in 1 to {FILES_MAX} files"));
    }
    let files = sources.iter().enumerate();
    let files = files.map(|(at, source)| (file_name(at), format!("{SYNTAX}{source}")));
    Ok(Some(Schema::new(&proto_file::compile_all(files)?)))
}

/// Returns the text of the comment for services of one pool.
pub(super) fn comment(services: &[ServiceDescriptor]) -> Result<String, InvalidInput> {
    let mut printer = Printer::default();
    printer.collect(services);
    let files = printer.files.clone().into_iter();
    let files: Vec<_> = files.map(|file| printer.file(&file, services)).collect();

    let comment = format!("{HEADING}\n\n{FENCE}proto\n{}{FENCE}", files.join("\n"));
    written_schema(&comment).map(|_| comment)
}

#[derive(Default)]
struct Printer {
    /// The full names of the types that the methods need.
    needed: HashSet<String>,
    files: Vec<FileDescriptor>,
    /// The positions in `files`, by name.
    positions: HashMap<String, usize>,
    /// The files that the one being printed refers to.
    imports: BTreeSet<usize>,
}

impl Printer {
    fn collect(&mut self, services: &[ServiceDescriptor]) {
        let mut open = Vec::new();
        for service in services {
            self.position(&service.parent_file());
            let messages = unary_methods(service).flat_map(|method| [method.input(), method.output()]);
            open.extend(messages.map(Kind::Message));
        }
        while let Some(kind) = open.pop() {
            let Some((name, file)) = definition(&kind) else {
                continue;
            };
            self.position(&file);
            if self.needed.insert(name.to_owned())
                && let Kind::Message(message) = &kind
            {
                open.extend(message.fields().filter(is_supported).map(|field| field.kind()));
            }
        }
    }

    fn position(&mut self, file: &FileDescriptor) -> usize {
        *self.positions.entry(file.name().to_owned()).or_insert_with(|| {
            self.files.push(file.clone());
            self.files.len() - 1
        })
    }

    fn file(&mut self, file: &FileDescriptor, services: &[ServiceDescriptor]) -> String {
        let mut body = String::new();
        for service in services.iter().filter(|service| service.parent_file() == *file) {
            let methods = unary_methods(service).map(|method| {
                let request = self.type_name(&Kind::Message(method.input()));
                let response = self.type_name(&Kind::Message(method.output()));
                format!("rpc {}({request}) returns ({response});\n", method.name())
            });
            body += &block("service", service.name(), &methods.collect::<String>());
        }
        body.extend(file.messages().filter_map(|message| self.message(&message)));
        body.extend(file.enums().filter_map(|values| self.enumeration(&values)));

        let own = self.position(file);
        let syntax = if file.syntax() == Syntax::Proto2 { "proto2" } else { "proto3" };
        let mut head = format!("{SYNTAX}'{syntax}'; // {}\n", file_name(own));
        if !file.package_name().is_empty() {
            head += &format!("package {};\n", file.package_name());
        }
        let imports = std::mem::take(&mut self.imports)
            .into_iter()
            .filter(|at| *at != own);
        head.extend(imports.map(|at| format!("import '{}';\n", file_name(at))));
        head + &body
    }

    /// A message that only contains needed types has no fields.
    fn message(&mut self, message: &MessageDescriptor) -> Option<String> {
        let is_needed = self.needed.contains(message.full_name()) && !message.is_map_entry();
        let mut body = if is_needed { self.fields(message) } else { String::new() };
        body.extend(message.child_messages().filter_map(|child| self.message(&child)));
        body.extend(
            message
                .child_enums()
                .filter_map(|values| self.enumeration(&values)),
        );
        (is_needed || !body.is_empty()).then(|| block("message", message.name(), &body))
    }

    fn fields(&mut self, message: &MessageDescriptor) -> String {
        let plain = message
            .fields()
            .filter(|field| is_supported(field) && !is_in_oneof(field));
        let mut lines: String = plain.map(|field| self.field(&field)).collect();
        for oneof in message.oneofs().filter(|oneof| !oneof.is_synthetic()) {
            let members: String = oneof
                .fields()
                .filter(is_supported)
                .map(|field| self.field(&field))
                .collect();
            if !members.is_empty() {
                lines += &block("oneof", oneof.name(), &members);
            }
        }
        lines
    }

    fn field(&mut self, field: &FieldDescriptor) -> String {
        let declared = field.field_descriptor_proto();
        let is_optional = declared.proto3_optional() || field.parent_file().syntax() == Syntax::Proto2;
        let ty = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = self.type_name(&entry.map_entry_key_field().kind());
                format!(
                    "map<{key}, {}>",
                    self.type_name(&entry.map_entry_value_field().kind())
                )
            }
            kind if field.is_list() => format!("repeated {}", self.type_name(&kind)),
            kind if field.is_required() => format!("required {}", self.type_name(&kind)),
            kind if is_optional && !is_in_oneof(field) => format!("optional {}", self.type_name(&kind)),
            kind => self.type_name(&kind),
        };
        let packed = declared.options.as_ref().and_then(|options| options.packed);
        let options = packed
            .map(|is_packed| format!(" [packed = {is_packed}]"))
            .unwrap_or_default();
        format!("{ty} {} = {}{options};\n", field.name(), field.number())
    }

    /// Keeps the order of the values, because the first one is the default.
    fn enumeration(&self, values: &EnumDescriptor) -> Option<String> {
        self.needed.get(values.full_name())?;
        let declared = &values.enum_descriptor_proto().value;
        let numbers: HashSet<_> = declared.iter().map(|value| value.number).collect();
        let mut body = String::new();
        if numbers.len() < declared.len() {
            body += "option allow_alias = true;\n";
        }
        body.extend(
            declared
                .iter()
                .map(|value| format!("{} = {};\n", value.name(), value.number())),
        );
        Some(block("enum", values.name(), &body))
    }

    fn type_name(&mut self, kind: &Kind) -> String {
        let Some((name, file)) = definition(kind) else {
            return format!("{kind:?}");
        };
        let position = self.position(&file);
        self.imports.insert(position);
        format!(".{name}")
    }
}

/// Returns the full name and the file of a type that is no scalar.
fn definition(kind: &Kind) -> Option<(&str, FileDescriptor)> {
    match kind {
        Kind::Message(message) => Some((message.full_name(), message.parent_file())),
        Kind::Enum(values) => Some((values.full_name(), values.parent_file())),
        _ => None,
    }
}

fn unary_methods(service: &ServiceDescriptor) -> impl Iterator<Item = MethodDescriptor> {
    service
        .methods()
        .filter(|method| !method.is_client_streaming() && !method.is_server_streaming())
}

fn is_supported(field: &FieldDescriptor) -> bool {
    !field.is_group()
}

fn is_in_oneof(field: &FieldDescriptor) -> bool {
    field
        .containing_oneof()
        .is_some_and(|oneof| !oneof.is_synthetic())
}

fn file_name(position: usize) -> String {
    format!("{}.proto", position + 1)
}

fn block(keyword: &str, name: &str, body: &str) -> String {
    let mut text = format!("{keyword} {name} {{\n");
    text.extend(body.lines().flat_map(|line| ["  ", line, "\n"]));
    text + "}\n"
}
