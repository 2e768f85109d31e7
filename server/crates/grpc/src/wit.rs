//! Writes the WIT for gRPC services: one interface for each, and one with the types that they share.
//!
//! Every function binds to its method without renames. WIT has no recursion and no empty records, so such
//! messages are JSON text, bytes or a `bool`. A streaming method, or a field that WIT cannot express, is left out.

mod numbers;

use std::collections::{BTreeSet, HashMap, HashSet};

use cleave_call::wit_type::{FunctionType, WitType};
use cleave_common::text::escape;
use cleave_protocol::{InvalidInput, invalid};
use heck::ToKebabCase as _;
use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, Kind, OneofDescriptor};
use prost_reflect::{EnumDescriptor, MessageDescriptor, MethodDescriptor, ServiceDescriptor};

use crate::binding::UNRECOGNIZED;
use crate::rules::key;
use crate::transcode::Json;
pub use numbers::written_schema;

/// The cases of the error of all functions, in every release.
const ERROR_CASES: &str = "invalid-argument not-found already-exists permission-denied failed-precondition aborted \
    out-of-range unauthenticated call-failed";
/// Maximum nesting of messages. Each can take three of the 32 levels that a type may have in Cleave.
const DEPTH_MAX: usize = 10;
/// Letters that Unicode deprecates. WIT refuses them even in comments.
const DEPRECATED: &str = "\u{149}\u{673}\u{f77}\u{f79}\u{17a3}\u{17a4}\u{17b4}\u{17b5}";
const KEYWORDS: &str = "as async bool borrow char constructor enum error-context export f32 f64 flags from func future \
    import include interface list map option own package record resource result s8 s16 s32 s64 static stream string \
    tuple type u8 u16 u32 u64 use variant with world";

/// A name in protobuf, with the file and the path at which its comment is.
struct Place<'a>(&'a str, FileDescriptor, &'a [i32]);

/// The descriptors have these methods, but no common trait.
macro_rules! place {
    ($of:expr) => {
        Place($of.name(), $of.parent_file(), $of.path())
    };
}

/// What the WIT is written for.
#[derive(Debug, Default)]
pub struct Options<'o> {
    /// The names of the files whose services count. If they have none, those of their imports do.
    pub files: &'o [String],
    /// The name of the package. The default follows from that of the first service.
    pub package: Option<&'o str>,
    /// Parameters that every function gets, for metadata.
    pub parameters: &'o [String],
}

/// Returns the package for the services, and a note for each method and field that is left out.
pub fn generate(
    descriptors: &DescriptorPool,
    options: &Options<'_>,
) -> Result<(String, Vec<String>), InvalidInput> {
    let files = options
        .files
        .iter()
        .filter_map(|name| descriptors.get_file_by_name(name));
    let mut services: Vec<_> = files.flat_map(|file| Vec::from_iter(file.services())).collect();
    if services.is_empty() {
        services.extend(descriptors.services());
    }
    let package = services.first().ok_or("there is no service")?.package_name();
    let (namespace, package) = package.split_once('.').unwrap_or((package, ""));
    let namespace = identifier(namespace).unwrap_or_else(|_| "proto".to_owned());
    let package = identifier(package).unwrap_or_else(|_| "services".to_owned());
    let package = options
        .package
        .map_or_else(|| format!("{namespace}:{package}"), str::to_owned);
    let mut writer = Writer {
        parameters: options.parameters.to_vec(),
        ..Writer::default()
    };
    for file in descriptors.file_descriptor_protos() {
        for place in file.source_code_info.iter().flat_map(|info| &info.location) {
            let text = [place.leading_comments(), place.trailing_comments()].concat();
            let at = (file.name().to_owned(), place.path.clone());
            *writer.comments.entry(at).or_default() += &text;
        }
    }
    // Types and functions share the names of an interface.
    writer.taken.extend(["error", "callerror"].map(String::from));
    for service in &services {
        writer
            .taken
            .extend(service.methods().map(|method| key(method.name())));
    }
    let mut interfaces = HashSet::from(["types".to_owned()]);
    let mut text = format!("package {package};\n");
    for service in &services {
        text += &writer.interface(service, &free_name(service.name(), &mut interfaces)?);
    }
    let types = [include_str!("wit/errors.wit"), &writer.definitions].concat();
    text += "\n/// Messages and errors of the services.\n";
    match numbers::comment(&services) {
        Ok(comment) => {
            for line in [""].into_iter().chain(comment.lines()) {
                text += format!("/// {line}").trim_end();
                text.push('\n');
            }
        }
        Err(reason) => writer
            .left_out
            .push(format!("the numbers of the fields are left out: {reason}")),
    }
    text += &format!("interface types {{\n{types}}}\n");
    Ok((text, writer.left_out))
}

/// Returns true for a function that [`generate`] has written. Its error shows that, also without comments.
pub(crate) fn is_generated(ty: &FunctionType) -> bool {
    let Some(WitType::Variant(cases)) = ty.outcomes().1 else {
        return false;
    };
    cases
        .iter()
        .map(|(name, _)| name.as_str())
        .eq(ERROR_CASES.split(' '))
}

#[derive(Default)]
struct Writer {
    /// Comments by file and path.
    comments: HashMap<(String, Vec<i32>), String>,
    definitions: String,
    /// The defined types, by their full names in protobuf.
    defined: HashMap<String, Defined>,
    /// The keys of the names of types and functions.
    taken: HashSet<String>,
    /// The types that the current interface takes from `types`.
    used: BTreeSet<String>,
    /// The messages whose fields are being written.
    open: Vec<MessageDescriptor>,
    /// The greatest nesting of messages that the current definition has reached.
    deepest: usize,
    parameters: Vec<String>,
    left_out: Vec<String>,
}

#[derive(Clone)]
struct Defined {
    name: String,
    /// The number of nested messages in the type.
    depth: usize,
}

impl Writer {
    fn interface(&mut self, service: &ServiceDescriptor, name: &str) -> String {
        self.used = BTreeSet::from(["error".to_owned()]);
        let mut functions = String::new();
        let mut keys = HashSet::new();
        for method in service.methods() {
            let function = check_unique(method.name(), &mut keys).and_then(|()| self.function(&method));
            functions += &function.unwrap_or_else(|reason| {
                let note = format!("`{}` is left out: {reason}", method.full_name());
                self.left_out.push(note.clone());
                format!("\n    // {note}\n")
            });
        }
        let comment = self.comment(&place!(service), 0);
        let used = Vec::from_iter(self.used.clone()).join(", ");
        format!("\n{comment}interface {name} {{\n    use types.{{{used}}};\n{functions}}}\n")
    }

    /// The value is always a record, so that it still binds when the response gets more fields.
    fn function(&mut self, method: &MethodDescriptor) -> Result<String, InvalidInput> {
        if method.is_client_streaming() || method.is_server_streaming() {
            return Err(invalid!("it streams, but only unary methods are supported"));
        }
        let mut params = String::new();
        let mut keys = HashSet::new();
        for name in &self.parameters {
            check_unique(name, &mut keys)?;
            params += &format!("        {}: option<string>,\n", identifier(name)?);
        }
        params += &self.fields(&method.input(), keys);
        let params = if params.is_empty() { params } else { format!("\n{params}    ") };
        let value = self.payload(Kind::Message(method.output()))?;
        let value = value.as_deref().unwrap_or("_");
        let ty = format!(": func({params}) -> result<{value}, error>;");
        Ok(format!("\n{}", self.line(&place!(method), 4, &ty)?))
    }

    /// Returns the lines of the fields. `keys` has the names that are taken.
    fn fields(&mut self, message: &MessageDescriptor, mut keys: HashSet<String>) -> String {
        self.open.push(message.clone());
        self.deepest = self.deepest.max(self.open.len());
        let mut lines = String::new();
        for field in message.fields() {
            let line = match field.containing_oneof().filter(|oneof| oneof.fields().len() > 1) {
                None => check_unique(field.name(), &mut keys).and_then(|()| self.field(&field)),
                Some(oneof) if oneof.fields().next().as_ref() == Some(&field) => {
                    check_unique(oneof.name(), &mut keys).and_then(|()| self.oneof(&oneof))
                }
                Some(_) => continue,
            };
            match line {
                Ok(line) => lines += &line,
                Err(reason) => self
                    .left_out
                    .push(format!("the field `{}` is left out: {reason}", field.full_name())),
            }
        }
        self.open.pop();
        lines
    }

    fn field(&mut self, field: &FieldDescriptor) -> Result<String, InvalidInput> {
        let mut value = |field: &FieldDescriptor| {
            Ok::<_, String>(self.payload(field.kind())?.unwrap_or_else(|| "bool".into()))
        };
        let ty = match field.kind() {
            _ if field.is_group() => return Err(invalid!("it is a group")),
            Kind::Message(entry) if field.is_map() => {
                let key = value(&entry.map_entry_key_field())?;
                format!("list<tuple<{key}, {}>>", value(&entry.map_entry_value_field())?)
            }
            _ if field.is_list() => format!("list<{}>", value(field)?),
            Kind::Message(marker) if marker.fields().len() == 0 => value(field)?,
            _ if field.supports_presence() && !field.is_required() => format!("option<{}>", value(field)?),
            _ => value(field)?,
        };
        self.line(&place!(field), 8, &format!(": {ty},"))
    }

    fn oneof(&mut self, oneof: &OneofDescriptor) -> Result<String, InvalidInput> {
        let mut keys = HashSet::new();
        oneof
            .fields()
            .try_for_each(|field| check_unique(field.name(), &mut keys))?;
        let cases = |own: &mut Self| {
            braced(
                &oneof
                    .fields()
                    .map(|field| own.case(&field))
                    .collect::<Result<String, _>>()?,
            )
        };
        let ty = self.define("variant", oneof.full_name(), &place!(oneof), cases)?;
        let ty = self.refer_to(ty);
        self.line(&place!(oneof), 8, &format!(": option<{ty}>,"))
    }

    fn case(&mut self, field: &FieldDescriptor) -> Result<String, InvalidInput> {
        let payload = self.payload(field.kind())?.map(|ty| format!("({ty})"));
        self.line(&place!(field), 8, &(payload.unwrap_or_default() + ","))
    }

    /// Returns `None` for a message without fields, because WIT has no empty records.
    fn payload(&mut self, kind: Kind) -> Result<Option<String>, InvalidInput> {
        Ok(Some(match kind {
            Kind::Bool => "bool".into(),
            Kind::Float => "f32".into(),
            Kind::Double => "f64".into(),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "s32".into(),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => "s64".into(),
            Kind::Uint32 | Kind::Fixed32 => "u32".into(),
            Kind::Uint64 | Kind::Fixed64 => "u64".into(),
            Kind::String => "string".into(),
            Kind::Bytes => "list<u8>".into(),
            Kind::Message(ty) if ty.fields().len() == 0 => return Ok(None),
            Kind::Message(ty) => {
                let ty = self.message(&ty)?;
                self.refer_to(ty)
            }
            Kind::Enum(ty) => {
                let ty = self.define("enum", ty.full_name(), &place!(ty), |own| {
                    braced(&own.values(&ty)?)
                })?;
                self.refer_to(ty)
            }
        }))
    }

    /// Defines the record of a message. A field has an alias instead if that would contain itself or be too deep.
    fn message(&mut self, ty: &MessageDescriptor) -> Result<Defined, InvalidInput> {
        let name = ty.full_name();
        let is_json = Json::of(name).is_some();
        let depth = self.open.len();
        if depth == 0 || !is_json && depth < DEPTH_MAX && !self.open.contains(ty) {
            let record = self.define("record", name, &place!(ty), |own| {
                braced(&own.fields(ty, HashSet::new()))
            })?;
            if depth == 0 || depth + record.depth <= DEPTH_MAX {
                return Ok(record);
            }
        }
        let (suffix, alias) = if is_json { ("Json", "= string;") } else { ("Bytes", "= list<u8>;") };
        self.define("type", &format!("{name} {suffix}"), &place!(ty), |_| {
            Ok(alias.to_owned())
        })
    }

    /// Returns the values of an enum without their aliases, and without the enum's name before them.
    fn values(&self, values: &EnumDescriptor) -> Result<String, InvalidInput> {
        let prefix = format!("{}-", values.name().to_kebab_case());
        let mut lines = String::new();
        let mut numbers = HashSet::new();
        let mut keys = HashSet::new();
        for value in values.values().filter(|value| numbers.insert(value.number())) {
            let full = value.name().to_kebab_case();
            let short = full.strip_prefix(&prefix);
            let name = short.filter(|name| identifier(name).is_ok()).unwrap_or(&full);
            check_unique(name, &mut keys)?;
            lines += &self.line(&Place(name, value.parent_file(), value.path()), 8, ",")?;
        }
        if keys.insert(key(UNRECOGNIZED)) {
            lines += &format!(
                "        /// A value that was added later. A request cannot have it.\n        {UNRECOGNIZED},\n"
            );
        }
        Ok(lines)
    }

    /// Adds the definition of a type, unless it exists.
    fn define(
        &mut self,
        keyword: &str,
        full_name: &str,
        place: &Place<'_>,
        body: impl FnOnce(&mut Self) -> Result<String, InvalidInput>,
    ) -> Result<Defined, InvalidInput> {
        if !self.defined.contains_key(full_name) {
            let outer = std::mem::replace(&mut self.deepest, self.open.len());
            let body = body(self);
            let depth = std::mem::replace(&mut self.deepest, outer) - self.open.len();
            let comment = self.comment(place, 4);
            let name = free_name(&full_name[place.1.package_name().len()..], &mut self.taken)?;
            self.definitions += &format!("\n{comment}    {keyword} {name} {}\n", body?);
            self.defined.insert(full_name.to_owned(), Defined { name, depth });
        }
        Ok(self.defined[full_name].clone())
    }

    /// Returns the name of a type for the place that is being written.
    fn refer_to(&mut self, Defined { name, depth }: Defined) -> String {
        self.deepest = self.deepest.max(self.open.len() + depth);
        self.used.extend((self.open.len() <= 1).then(|| name.clone()));
        name
    }

    /// Returns a name with its comment before it, and `rest` after it.
    fn line(&self, place: &Place<'_>, indent: usize, rest: &str) -> Result<String, InvalidInput> {
        let comment = self.comment(place, indent);
        let name = identifier(place.0)?;
        Ok(format!("{comment}{:indent$}{name}{rest}\n", ""))
    }

    fn comment(&self, Place(_, file, path): &Place<'_>, indent: usize) -> String {
        let comment = self
            .comments
            .get(&(file.name().to_owned(), path.to_vec()))
            .map_or("", |comment| comment.trim_end());
        let comment = comment
            .replace('\t', " ")
            .replace(|c| DEPRECATED.contains(c), "?");
        let line = |line: &str| format!("{:indent$}///{}\n", "", escape(line.trim_end()));
        comment.lines().map(line).collect()
    }
}

fn braced(lines: &str) -> Result<String, InvalidInput> {
    if lines.is_empty() {
        return Err(invalid!("WIT can express no field of its message"));
    }
    Ok(format!("{{\n{lines}    }}"))
}

/// Returns a name in the style of WIT. Older tools refuse words that begin with a digit, so these join the one before.
fn identifier(name: &str) -> Result<String, InvalidInput> {
    let mut words = name.to_kebab_case();
    for digit in '0'..='9' {
        words = words.replace(&format!("-{digit}"), &digit.to_string());
    }
    if !words.starts_with(|first: char| first.is_ascii_lowercase()) {
        return Err(invalid!("`{name}` does not begin with a letter"));
    }
    let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword == words);
    Ok(if is_keyword { format!("%{words}") } else { words })
}

/// Returns the identifier of a type or an interface, with a number after it if it is taken.
fn free_name(name: &str, taken: &mut HashSet<String>) -> Result<String, InvalidInput> {
    let mut free = name.to_kebab_case();
    let mut number = 1;
    while !taken.insert(key(&free)) {
        number += 1;
        free = format!("{name}{number}").to_kebab_case();
    }
    identifier(&free)
}

fn check_unique(name: &str, keys: &mut HashSet<String>) -> Result<(), InvalidInput> {
    let taken = || invalid!("`{name}` differs from another name only in style");
    keys.insert(key(name)).then_some(()).ok_or_else(taken)
}

#[cfg(test)]
mod tests;
