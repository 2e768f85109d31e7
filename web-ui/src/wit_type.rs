//! `WitType`: a WIT type with resolved names, from which forms and values are displayed.
//!
//! It is built from the interfaces in `handlers/{name}`, where types are text (`result<list<product>, fault>`). Types
//! that are unknown, nested too deeply or not representable in JSON become `Opaque`. The module has no UI code.

use cleave_protocol::api::wit::{Interface, Member, Signature, TypeDef, TypeKind};

/// Maximum nesting of types. The server has the same limit.
const DEPTH_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitType {
    Bool,
    /// Integer with its size in bits.
    Integer {
        signed: bool,
        bits: u32,
    },
    Float,
    Char,
    Text,
    /// `list<u8>`.
    Bytes,
    List(Box<Self>),
    Record(Vec<WitMember>),
    Tuple(Vec<Self>),
    Variant(Vec<WitMember>),
    Enum(Vec<WitMember>),
    Flags(Vec<WitMember>),
    Option(Box<Self>),
    Result(Option<Box<Self>>, Option<Box<Self>>),
    /// Type that cannot be entered, with a description.
    Opaque(String),
}

/// Record field, variant case or flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WitMember {
    pub name: String,
    pub docs: Option<String>,
    /// Type, if the member has one.
    pub ty: Option<WitType>,
}

/// Type expression: a name with its type arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Expression<'a> {
    name: &'a str,
    arguments: Vec<Self>,
}

/// Returns the parameters of a function.
pub fn params(all: &[Interface], at: &Interface, function: &Signature) -> Vec<WitMember> {
    resolve_members(all, at, &function.params, DEPTH_MAX)
}

/// Returns the result type of a function, if it has one.
pub fn result(all: &[Interface], at: &Interface, function: &Signature) -> Option<WitType> {
    function
        .result
        .as_deref()
        .map(|text| resolve_text(all, at, text, DEPTH_MAX))
}

fn resolve_members(all: &[Interface], at: &Interface, members: &[Member], depth: usize) -> Vec<WitMember> {
    let part = |member: &Member| WitMember {
        name: member.name.clone(),
        docs: member.docs.clone(),
        ty: member
            .ty
            .as_deref()
            .map(|text| resolve_text(all, at, text, depth)),
    };
    members.iter().map(part).collect()
}

fn resolve_text(all: &[Interface], at: &Interface, text: &str, depth: usize) -> WitType {
    match parse(text) {
        Some(expression) => resolve(all, at, &expression, depth),
        None => WitType::Opaque(text.to_owned()),
    }
}

fn resolve(all: &[Interface], at: &Interface, of: &Expression<'_>, depth: usize) -> WitType {
    let Some(depth) = depth.checked_sub(1) else {
        return WitType::Opaque("a type that is nested too deeply".to_owned());
    };
    let inner = |index: usize| {
        let part = of.arguments.get(index).filter(|part| part.name != "_")?;
        Some(Box::new(resolve(all, at, part, depth)))
    };
    let one = |make: fn(Box<WitType>) -> WitType| {
        inner(0).map_or_else(|| WitType::Opaque(of.name.to_owned()), make)
    };
    let whole = |signed, bits| WitType::Integer { signed, bits };
    match of.name {
        "bool" => WitType::Bool,
        "u8" => whole(false, 8),
        "u16" => whole(false, 16),
        "u32" => whole(false, 32),
        "u64" => whole(false, 64),
        "s8" => whole(true, 8),
        "s16" => whole(true, 16),
        "s32" => whole(true, 32),
        "s64" => whole(true, 64),
        "f32" | "f64" => WitType::Float,
        "char" => WitType::Char,
        "string" => WitType::Text,
        "list" if of.arguments.len() == 1 && of.arguments[0].name == "u8" => WitType::Bytes,
        "list" if of.arguments.len() == 1 => one(WitType::List),
        "option" => one(WitType::Option),
        "tuple" => WitType::Tuple(
            of.arguments
                .iter()
                .map(|part| resolve(all, at, part, depth))
                .collect(),
        ),
        "result" => WitType::Result(inner(0), inner(1)),
        name => match at.types.iter().find(|known| known.name == name) {
            Some(known) if of.arguments.is_empty() => resolve_definition(all, at, known, depth),
            _ => WitType::Opaque(of.name.to_owned()),
        },
    }
}

fn resolve_definition(all: &[Interface], at: &Interface, known: &TypeDef, depth: usize) -> WitType {
    let members = || resolve_members(all, at, &known.members, depth);
    match known.kind {
        TypeKind::Record => WitType::Record(members()),
        TypeKind::Variant => WitType::Variant(members()),
        TypeKind::Enum => WitType::Enum(members()),
        TypeKind::Flags => WitType::Flags(members()),
        TypeKind::Resource => WitType::Opaque("a resource".to_owned()),
        TypeKind::Alias => {
            let text = known.of.as_deref().unwrap_or_default();
            let home = match &known.from {
                Some(from) => all.iter().find(|other| other.name == *from),
                None => Some(at),
            };
            home.map_or_else(
                || WitType::Opaque(known.name.clone()),
                |home| resolve_text(all, home, text, depth),
            )
        }
    }
}

/// Parses `name<argument, …>`. Returns `None` if the syntax is invalid.
fn parse(text: &str) -> Option<Expression<'_>> {
    let (expression, rest) = expression(text, DEPTH_MAX)?;
    rest.trim().is_empty().then_some(expression)
}

fn expression(text: &str, depth: usize) -> Option<(Expression<'_>, &str)> {
    let depth = depth.checked_sub(1)?;
    let text = text.trim_start();
    let end = text
        .find(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_'))
        .unwrap_or(text.len());
    let (word, mut rest) = text.split_at(end);
    let mut parts = Vec::new();
    if word.is_empty() {
        return None;
    }
    if let Some(inside) = rest.strip_prefix('<') {
        rest = inside;
        loop {
            let (part, after) = expression(rest, depth)?;
            parts.push(part);
            let after = after.trim_start();
            match (after.strip_prefix(','), after.strip_prefix('>')) {
                (Some(more), _) => rest = more,
                (_, Some(done)) => {
                    rest = done;
                    break;
                }
                _ => return None,
            }
        }
    }
    Some((
        Expression {
            name: word,
            arguments: parts,
        },
        rest,
    ))
}

/// Splits the text of a type into names and other text, so that names can be links.
pub fn tokens(text: &str) -> Vec<(&str, bool)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let mut out = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let word = is_word(first);
        let end = rest.find(|c| is_word(c) != word).unwrap_or(rest.len());
        let (piece, after) = rest.split_at(end);
        out.push((piece, word));
        rest = after;
    }
    out
}

/// Returns the interface and the name of a type's definition. Follows re-exports through other interfaces.
pub fn definition<'a>(all: &'a [Interface], at: &'a Interface, name: &str) -> Option<(&'a str, &'a str)> {
    let mut at = at;
    let mut known = at.types.iter().find(|known| known.name == name)?;
    for _ in 0..DEPTH_MAX {
        let next = known.from.as_ref().and_then(|from| {
            let home = all.iter().find(|other| other.name == *from)?;
            let of = known.of.as_deref()?;
            let ty = home.types.iter().find(|known| known.name == of)?;
            Some((home, ty))
        });
        match next {
            Some((home, ty)) => (at, known) = (home, ty),
            None => break,
        }
    }
    Some((&at.name, &known.name))
}

impl WitType {
    /// Returns the label beside a field: `u32`, `list of record`.
    pub fn type_name(&self) -> String {
        match self {
            Self::Bool => "bool".to_owned(),
            Self::Integer { signed, bits } => format!("{}{bits}", if *signed { 's' } else { 'u' }),
            Self::Float => "number".to_owned(),
            Self::Char => "one character".to_owned(),
            Self::Text => "string".to_owned(),
            Self::Bytes => "bytes".to_owned(),
            Self::List(of) => format!("list of {}", of.type_name()),
            Self::Record(_) => "record".to_owned(),
            Self::Tuple(_) => "tuple".to_owned(),
            Self::Variant(_) => "one case".to_owned(),
            Self::Enum(_) => "one of".to_owned(),
            Self::Flags(_) => "any of".to_owned(),
            Self::Option(of) => format!("{}, or none", of.type_name()),
            Self::Result(..) => "ok or err".to_owned(),
            Self::Opaque(what) => what.clone(),
        }
    }

    /// Returns true if a value fits on one line.
    pub fn is_leaf(&self) -> bool {
        matches!(
            self,
            Self::Bool
                | Self::Integer { .. }
                | Self::Float
                | Self::Char
                | Self::Text
                | Self::Bytes
                | Self::Enum(_)
                | Self::Opaque(_)
        )
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cleave_protocol::api::wit::Side;

    use super::*;

    fn member(name: &str, ty: &str) -> Member {
        Member {
            name: name.to_owned(),
            ty: (!ty.is_empty()).then(|| ty.to_owned()),
            docs: None,
        }
    }

    fn def(name: &str, kind: TypeKind, members: Vec<Member>) -> TypeDef {
        TypeDef {
            name: name.to_owned(),
            kind,
            docs: None,
            members,
            of: None,
            from: None,
        }
    }

    fn interface(name: &str, types: Vec<TypeDef>, functions: Vec<Signature>) -> Interface {
        Interface {
            name: name.to_owned(),
            side: Side::Export,
            docs: None,
            types,
            functions,
        }
    }

    /// Returns two interfaces with a function that has a parameter of every kind.
    pub(crate) fn shop() -> Vec<Interface> {
        let types = interface(
            "shop:a/types@0.1.0",
            vec![
                def(
                    "money",
                    TypeKind::Record,
                    vec![member("currency", "string"), member("units", "s64")],
                ),
                def(
                    "fault",
                    TypeKind::Variant,
                    vec![member("lost", ""), member("late", "u32")],
                ),
                def(
                    "wear",
                    TypeKind::Flags,
                    vec![member("bent", ""), member("worn", "")],
                ),
                def(
                    "side",
                    TypeKind::Enum,
                    vec![member("heads", ""), member("tails", "")],
                ),
            ],
            Vec::new(),
        );
        let alias = |name: &str| TypeDef {
            of: Some(name.to_owned()),
            from: Some("shop:a/types@0.1.0".to_owned()),
            ..def(name, TypeKind::Alias, Vec::new())
        };
        let function = Signature {
            name: "pay".to_owned(),
            docs: None,
            params: vec![
                member("amount", "money"),
                member("notes", "list<option<string>>"),
                member("how", "fault"),
                member("wear", "wear"),
                member("side", "side"),
                member("raw", "list<u8>"),
                member("pair", "tuple<u8, char>"),
                member("maybe", "option<option<bool>>"),
                member("outcome", "result<_, fault>"),
                member("handle", "borrow<coin>"),
            ],
            result: Some("result<list<money>, fault>".to_owned()),
            is_async: false,
        };
        let main = interface(
            "shop:a/a@0.1.0",
            ["money", "fault", "wear", "side"].map(alias).to_vec(),
            vec![function],
        );
        vec![main, types]
    }

    #[test]
    fn names_are_resolved_across_interfaces() {
        let all = shop();
        let params = params(&all, &all[0], &all[0].functions[0]);
        let types: Vec<String> = params
            .iter()
            .map(|part| part.ty.as_ref().unwrap().type_name())
            .collect();
        assert_eq!(
            types,
            [
                "record",
                "list of string, or none",
                "one case",
                "any of",
                "one of",
                "bytes",
                "tuple",
                "bool, or none, or none",
                "ok or err",
                "borrow"
            ]
        );
        let Some(WitType::Result(Some(ok), Some(err))) = result(&all, &all[0], &all[0].functions[0]) else {
            panic!("a result of both");
        };
        assert_eq!(
            (ok.type_name(), err.type_name()),
            ("list of record".into(), "one case".into())
        );
        assert_eq!(
            definition(&all, &all[0], "money"),
            Some(("shop:a/types@0.1.0", "money"))
        );
        assert_eq!(definition(&all, &all[0], "u8"), None);
    }

    #[test]
    fn unknown_and_recursive_types_are_opaque() {
        let all = shop();
        for text in [
            "",
            "list<",
            "list<u8",
            "list<u8>>",
            "nobody",
            "money<u8>",
            "<>",
            "list<,>",
        ] {
            assert!(
                matches!(resolve_text(&all, &all[0], text, DEPTH_MAX), WitType::Opaque(_)),
                "{text}"
            );
        }
        let deep = "list<".repeat(1_000) + "u8" + &">".repeat(1_000);
        assert!(matches!(
            resolve_text(&all, &all[0], &deep, DEPTH_MAX),
            WitType::Opaque(_)
        ));
        let mut circle = shop();
        circle[1].types[0].members[0].ty = Some("option<money>".to_owned());
        let shape = resolve_text(&circle, &circle[0], "money", DEPTH_MAX);
        assert!(matches!(shape, WitType::Record(_)));
    }

    #[test]
    fn tokens_join_to_the_text() {
        let text = "result<list<cart-item>, fault>";
        let all = tokens(text);
        let whole: String = all.iter().map(|(piece, _)| *piece).collect();
        assert_eq!(whole, text);
        let names: Vec<&str> = all
            .iter()
            .filter(|(_, word)| *word)
            .map(|(piece, _)| *piece)
            .collect();
        assert_eq!(names, ["result", "list", "cart-item", "fault"]);
        assert!(tokens("").is_empty());
    }
}
