//! Writes the `.proto` file of the interfaces of one WIT package.
//!
//! The file remembers the numbers: a name that the previous file has keeps its number, and a new name gets the next
//! unused one. It also remembers the names of messages, and the methods that are absent at the moment.
//! `declarations` maps types to messages; this file numbers and prints them.

mod declarations;
mod kept_names;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;

use cleave_call::wit_interface::Interface;
use cleave_protocol::{InterfaceName, InvalidInput, invalid};
use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

use crate::proto_file;
use declarations::Declarations;

/// The first line of every generated file.
const HEADER: &str = "// Written by `cleave proto`. Keep this file: it remembers the numbers of the fields.";

/// What happens to a field of the previous file that the WIT has lost, or has with another type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changes {
    /// It stays as it was, so a function whose type has changed may no longer be bound.
    Keep,
    /// The number of a lost field is reserved. A type that protobuf encodes differently is an error.
    Apply,
}

/// A message or an enum.
#[derive(Debug, Clone)]
struct Declaration {
    name: String,
    /// What it stands for, and its shortest possible name. Absent in a previous file, and for a type without a name.
    origin: Option<(String, String)>,
    docs: Option<String>,
    form: Form,
    members: Vec<Member>,
    reserved: BTreeSet<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Message,
    /// A message whose fields are in one `oneof`.
    OneOf,
    Enum,
}

/// A field or a value of an enum.
#[derive(Debug, Clone)]
struct Member {
    name: String,
    docs: Option<String>,
    /// Label and type, such as `repeated string`. Empty in an enum.
    ty: String,
    number: i64,
}

/// Returns the package of an interface: `shop.cart.v0_1` for `shop:cart/cart@0.1.3`.
pub fn package(interface: &InterfaceName) -> String {
    let range = interface.semver_range();
    let (name, version) = range.split_once('@').unwrap_or((range, ""));
    let package = name.split('/').next().unwrap_or_default().split(':');
    let version = (!version.is_empty()).then(|| format!("v{}", version.to_snake_case()));
    let parts: Vec<String> = package.map(|part| part.to_snake_case()).chain(version).collect();
    parts.join(".")
}

/// Returns the name of the file with an interface.
pub fn file_name(interface: &InterfaceName) -> String {
    format!("{}.proto", package(interface).replace('.', "_"))
}

/// Returns the name of an interface's service, without its package.
pub(crate) fn service_name(interface: &InterfaceName) -> String {
    interface
        .unversioned()
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_upper_camel_case()
}

/// Returns true for the text of a file that [`proto`] has written.
pub fn is_generated(text: &str) -> bool {
    text.lines().next() == Some(HEADER)
}

/// Returns the file for interfaces of one package. Functions whose values cannot leave the process are left out.
///
/// `public` has all interfaces that can become public. If several share the package, new messages are named after their
/// interface, so that no name depends on the handlers that are deployed.
pub fn proto(
    interfaces: &[Arc<Interface>],
    public: &[InterfaceName],
    previous: Option<&str>,
    changes: Changes,
) -> Result<String, InvalidInput> {
    let first = &interfaces.first().ok_or("there is no interface")?.name;
    let previous = previous
        .map(|text| proto_file::compile(&file_name(first), text))
        .transpose()?
        .unwrap_or_default();
    let is_in_package =
        |other: &&InterfaceName| other.as_str().split('/').next() == first.as_str().split('/').next();
    let names = interfaces
        .iter()
        .map(|one| &one.name)
        .chain(public.iter().filter(is_in_package));
    let mut all_services: BTreeSet<String> = names.map(service_name).collect();
    all_services.extend(previous.services().map(|service| service.name().to_owned()));
    let before = read(&previous);
    let (_, fresh) = Declarations::of(interfaces, &all_services, HashMap::new());
    let kept = kept_names::find(&previous, &before, &fresh);
    let (mut services, mut declarations) = Declarations::of(interfaces, &all_services, kept);
    for old in previous.services() {
        // A method that returns finds its messages by its line.
        if changes == Changes::Apply && services.contains_key(old.name()) {
            continue;
        }
        let (_, methods) = services.entry(old.name().to_owned()).or_default();
        for method in old.methods() {
            if !methods.contains(&format!("  rpc {}(", method.name())) {
                methods.push_str(&method_line(
                    method.name(),
                    method.input().name(),
                    method.output().name(),
                ));
            }
        }
    }
    let services: String = services
        .iter()
        .map(|(name, (docs, methods))| format!("\n{docs}service {name} {{\n{methods}}}\n"))
        .collect();
    for before in before {
        match declarations.iter_mut().find(|now| now.name == before.name) {
            Some(now) => now.continue_from(before, changes)?,
            // Another handler may have it, or a later version.
            None => declarations.push(before),
        }
    }
    let mut text = format!(
        "{HEADER}\n\nsyntax = \"proto3\";\n\npackage {};\n{services}",
        package(first)
    );
    declarations
        .iter()
        .for_each(|declaration| declaration.print(&mut text));
    proto_file::compile(&file_name(first), &text)?;
    Ok(text)
}

/// Returns the same text for types that are compatible on the wire.
fn encoding(ty: &str) -> &str {
    match ty.trim_start_matches("optional ") {
        "bool" | "int32" | "uint32" | "int64" | "uint64" => "varint",
        "string" => "bytes",
        other => other,
    }
}

fn method_line(name: &str, request: &str, response: &str) -> String {
    format!("  rpc {name}({request}) returns ({response});\n")
}

impl Declaration {
    /// Takes over the numbers of the same declaration in the previous file.
    fn continue_from(&mut self, mut before: Self, changes: Changes) -> Result<(), InvalidInput> {
        let changed = |what: &str, before: &str, now: &str| match changes {
            Changes::Keep => Ok(()),
            Changes::Apply => Err(invalid!(
                "`{what}` was {before} and is now {now}, which existing clients would misread; give it another name in \
                 the WIT, or give the package a new version"
            )),
        };
        if before.form != self.form {
            changed(&self.name, before.form.describe(), self.form.describe())?;
            *self = before;
            return Ok(());
        }
        let mut last = before
            .members
            .iter()
            .map(|member| member.number)
            .chain(before.reserved.iter().copied())
            .max()
            .unwrap_or(0);
        for member in &mut self.members {
            if let Some(at) = before.members.iter().position(|old| old.name == member.name) {
                let old = before.members.remove(at);
                member.number = old.number;
                if changes == Changes::Apply && encoding(&old.ty) == encoding(&member.ty) {
                    continue;
                } else if old.ty != member.ty {
                    let what = format!("{}.{}", self.name, member.name);
                    changed(&what, &format!("`{}`", old.ty), &format!("`{}`", member.ty))?;
                }
                member.ty = old.ty;
            } else {
                last += 1;
                member.number = last;
            }
        }
        self.reserved = before.reserved;
        for lost in before.members {
            // The first value of an enum must be 0.
            if changes == Changes::Keep || lost.number == 0 {
                self.members.push(lost);
            } else {
                self.reserved.insert(lost.number);
            }
        }
        self.members.sort_by_key(|member| member.number);
        Ok(())
    }

    fn print(&self, text: &mut String) {
        text.push('\n');
        print_docs(self.docs.as_deref(), "", text);
        let keyword = if self.form == Form::Enum { "enum" } else { "message" };
        let _ = write!(text, "{keyword} {} {{", self.name);
        if !self.members.is_empty() || !self.reserved.is_empty() {
            text.push('\n');
        }
        for number in &self.reserved {
            let _ = writeln!(text, "  reserved {number};");
        }
        let mut indent = "  ";
        if self.form == Form::OneOf {
            let is_taken = self.members.iter().any(|member| member.name == "kind");
            let _ = writeln!(
                text,
                "  oneof {} {{",
                if is_taken { "kind_of_value" } else { "kind" }
            );
            indent = "    ";
        }
        for Member {
            name,
            docs,
            ty,
            number,
        } in &self.members
        {
            print_docs(docs.as_deref(), indent, text);
            let _ = writeln!(
                text,
                "{indent}{} = {number};",
                format!("{ty} {name}").trim_start()
            );
        }
        text.push_str(if self.form == Form::OneOf { "  }\n}\n" } else { "}\n" });
    }
}

impl Form {
    fn describe(self) -> &'static str {
        match self {
            Self::Message => "a record",
            Self::OneOf => "a variant",
            Self::Enum => "an enum",
        }
    }
}

fn print_docs(docs: Option<&str>, indent: &str, text: &mut String) {
    for line in docs.into_iter().flat_map(str::lines) {
        let line = format!("{indent}// {}", line.replace(char::is_control, " "));
        let _ = writeln!(text, "{}", line.trim_end());
    }
}

/// Returns the declarations of a generated file, without their comments.
fn read(descriptors: &DescriptorPool) -> Vec<Declaration> {
    let member = |name: &str, ty, number| Member {
        name: name.to_owned(),
        docs: None,
        ty,
        number,
    };
    // A range that someone has added by hand counts only with its end, which is enough to skip its numbers.
    let messages = descriptors.all_messages().map(|message| Declaration {
        name: message.name().to_owned(),
        origin: None,
        docs: None,
        form: if message.oneofs().all(|oneof| oneof.is_synthetic()) {
            Form::Message
        } else {
            Form::OneOf
        },
        members: message
            .fields()
            .map(|field| member(field.name(), type_text(&field), field.number().into()))
            .collect(),
        reserved: message
            .reserved_ranges()
            .map(|range| i64::from(range.end) - 1)
            .collect(),
    });
    let enums = descriptors.all_enums().map(|values| Declaration {
        name: values.name().to_owned(),
        origin: None,
        docs: None,
        form: Form::Enum,
        members: values
            .values()
            .map(|value| member(value.name(), String::new(), value.number().into()))
            .collect(),
        reserved: values
            .reserved_ranges()
            .map(|range| (*range.end()).into())
            .collect(),
    });
    messages.chain(enums).collect()
}

fn type_text(field: &FieldDescriptor) -> String {
    let label = match field.field_descriptor_proto() {
        _ if field.is_list() => "repeated ",
        descriptor if descriptor.proto3_optional() => "optional ",
        _ => "",
    };
    match field.kind() {
        Kind::Message(message) => format!("{label}{}", message.name()),
        Kind::Enum(values) => format!("{label}{}", values.name()),
        scalar => format!("{label}{scalar:?}"),
    }
}

#[cfg(test)]
mod tests;
