//! `Schemas`: derives JSON Schemas from the source code of this crate, with the doc comments as descriptions.
//!
//! So the types need no attributes, and the product's build has no code for schemas. A type or an attribute of serde
//! that is not known here fails the test. An integration test checks the schemas against responses of a node.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Map, Value, json};
use syn::ext::IdentExt as _;
use syn::{Attribute, Expr, Fields, GenericArgument, Item, Lit, PathArguments, Type, UseTree};

/// Types that macros define. They are strings in JSON.
const STRING_TYPES: [&str; 9] = [
    "DatabaseName",
    "HandlerName",
    "InterfaceName",
    "MachineName",
    "NodeName",
    "QueueName",
    "Bandwidth",
    "Delay",
    "Loss",
];

/// Decides which fields are required: those that the server needs, or those that it always sends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Request,
    Response,
}

/// The items of the crate, and the schemas that were needed so far.
pub(super) struct Schemas {
    /// Definitions by name and module.
    items: BTreeMap<String, BTreeMap<String, Item>>,
    /// For a module and a name, the module from which it imports the name.
    imports: BTreeMap<(String, String), String>,
    direction: Direction,
    components: Map<String, Value>,
}

/// The options in `#[serde(…)]`. Those without a value have an empty one.
type Options = BTreeMap<String, String>;

impl Schemas {
    pub(super) fn read() -> Self {
        let mut schemas = Self {
            items: BTreeMap::new(),
            imports: BTreeMap::new(),
            direction: Direction::Request,
            components: Map::new(),
        };
        for folder in ["src", "src/api", "src/edge", "src/transport"] {
            let files = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).read_dir();
            let paths = files.unwrap().map(|entry| entry.unwrap().path());
            for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
                let file = syn::parse_file(&std::fs::read_to_string(&path).unwrap()).unwrap();
                let module = path.file_stem().unwrap().to_str().unwrap();
                file.items
                    .into_iter()
                    .for_each(|item| schemas.add_item(module, item));
            }
        }
        schemas
    }

    /// Returns the schema of a type, as it is written in the table of endpoints.
    pub(super) fn of(&mut self, text: &str, direction: Direction) -> Value {
        self.direction = direction;
        self.of_type("endpoints", &syn::parse_str(text).unwrap())
    }

    /// Returns the OpenAPI parameters for the fields of a struct, or of a tuple of structs.
    pub(super) fn query_parameters(&mut self, text: &str) -> Vec<Value> {
        self.direction = Direction::Request;
        let types = match syn::parse_str(text).unwrap() {
            Type::Tuple(tuple) => tuple.elems.into_iter().collect(),
            single => vec![single],
        };
        let mut parameters = Vec::new();
        for ty in types {
            let (module, Item::Struct(item)) = self.find("endpoints", &ty) else {
                panic!("`{text}` is not a struct");
            };
            for field in &item.fields {
                let own = options(&field.attrs);
                let inner = option_content(&field.ty);
                let has_default = own.contains_key("default") || options(&item.attrs).contains_key("default");
                let parameter = json!({
                    "name": field_name(field),
                    "in": "query",
                    "required": inner.is_none() && !has_default,
                    "schema": self.of_type(&module, inner.unwrap_or(&field.ty)),
                });
                parameters.push(self.describe(&module, &field.attrs, parameter));
            }
        }
        parameters
    }

    pub(super) fn into_components(self) -> Value {
        self.components.into()
    }

    fn add_item(&mut self, module: &str, item: Item) {
        let name = match &item {
            Item::Struct(item) => item.ident.to_string(),
            Item::Enum(item) => item.ident.to_string(),
            Item::Type(item) => item.ident.to_string(),
            Item::Const(item) => item.ident.to_string(),
            Item::Use(item) => return self.add_imports(module, "", &item.tree),
            _ => return,
        };
        self.items
            .entry(name)
            .or_default()
            .insert(module.to_owned(), item);
    }

    fn add_imports(&mut self, module: &str, from: &str, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.add_imports(module, &path.ident.to_string(), &path.tree),
            UseTree::Group(group) => group
                .items
                .iter()
                .for_each(|tree| self.add_imports(module, from, tree)),
            UseTree::Name(name) => {
                self.imports
                    .insert((module.to_owned(), name.ident.to_string()), from.to_owned());
            }
            UseTree::Rename(_) | UseTree::Glob(_) => {}
        }
    }

    /// Returns the name of a type, and the module that it comes from.
    fn origin(&self, module: &str, ty: &Type) -> (String, String) {
        let Type::Path(path) = ty else {
            panic!("`{module}` has a kind of type without a schema");
        };
        let mut segments = path
            .path
            .segments
            .iter()
            .rev()
            .map(|segment| segment.ident.to_string());
        let name = segments.next().unwrap();
        let imported = self.imports.get(&(module.to_owned(), name.clone())).cloned();
        (
            name,
            segments.next().or(imported).unwrap_or_else(|| module.to_owned()),
        )
    }

    /// Returns the definition of a type, with its module.
    fn find(&self, module: &str, ty: &Type) -> (String, Item) {
        let (name, origin) = self.origin(module, ty);
        let found = self.items.get(&name).and_then(|modules| {
            let only = modules.first_key_value().filter(|_| modules.len() == 1);
            modules.get_key_value(&origin).or(only)
        });
        let (module, item) = found.unwrap_or_else(|| panic!("`{name}` in `{module}` has no schema"));
        (module.clone(), item.clone())
    }

    fn of_type(&mut self, module: &str, ty: &Type) -> Value {
        match ty {
            Type::Tuple(tuple) => return self.of_tuple(module, tuple.elems.iter()),
            Type::Array(array) => {
                return json!({ "type": "array", "items": self.of_type(module, &array.elem) });
            }
            _ => {}
        }
        let (name, origin) = self.origin(module, ty);
        let mut content = || self.of_type(module, last_argument(ty).unwrap());
        match name.as_str() {
            "bool" => json!({ "type": "boolean" }),
            "u8" | "u16" | "u32" => json!({ "type": "integer", "minimum": 0 }),
            "u64" | "usize" => json!({ "type": "integer", "format": "int64", "minimum": 0 }),
            "i32" => json!({ "type": "integer" }),
            "i64" => json!({ "type": "integer", "format": "int64" }),
            "f32" | "f64" => json!({ "type": "number" }),
            "String" | "str" => json!({ "type": "string" }),
            name if STRING_TYPES.contains(&name) => json!({ "type": "string" }),
            "Value" if origin == "serde_json" => json!({}),
            // The parameter of `CallRequest`, which stands for any JSON.
            "Args" => json!({}),
            "Box" | "Arc" | "Cow" | "EventStream" | "JsonLines" => content(),
            "Option" => json!({ "anyOf": [content(), { "type": "null" }] }),
            "Vec" | "BTreeSet" => json!({ "type": "array", "items": content() }),
            "BTreeMap" => json!({ "type": "object", "additionalProperties": content() }),
            "Page" => json!({
                "type": "object",
                "properties": {
                    "items": { "type": "array", "items": content() },
                    "next": { "type": "string", "description": "Cursor of the next page, absent on the last one." },
                },
                "required": ["items"],
            }),
            _ => self.reference(module, ty),
        }
    }

    fn of_tuple<'t>(&mut self, module: &str, types: impl Iterator<Item = &'t Type>) -> Value {
        let items: Vec<Value> = types.map(|ty| self.of_type(module, ty)).collect();
        json!({ "type": "array", "prefixItems": items, "minItems": items.len(), "maxItems": items.len() })
    }

    /// Adds the schema of a struct or enum to the components, and returns a reference to it.
    fn reference(&mut self, module: &str, ty: &Type) -> Value {
        let (mut name, _) = self.origin(module, ty);
        let (module, item) = self.find(module, ty);
        let attributes = match &item {
            Item::Struct(item) => &item.attrs,
            Item::Enum(item) => &item.attrs,
            Item::Type(alias) => return self.of_type(&module, &alias.ty),
            _ => panic!("`{name}` is not a type"),
        };
        if self.items[&name].len() > 1 {
            name = format!("{module}.{name}");
        }
        if !self.components.contains_key(&name) {
            // The entry ends the recursion of a type that contains itself.
            self.components.insert(name.clone(), Value::Null);
            let options = options(attributes);
            let schema = match &item {
                _ if options.get("into").is_some_and(|into| into == "String") => json!({ "type": "string" }),
                Item::Enum(item) => self.of_enum(&module, item, &options),
                Item::Struct(item) => self.of_fields(&module, &item.fields, &options),
                _ => unreachable!(),
            };
            self.components[&name] = self.describe(&module, attributes, schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn of_fields(&mut self, module: &str, fields: &Fields, container: &Options) -> Value {
        if let Fields::Unnamed(fields) = fields {
            return match fields.unnamed.len() {
                1 => self.of_type(module, &fields.unnamed[0].ty),
                _ => self.of_tuple(module, fields.unnamed.iter().map(|field| &field.ty)),
            };
        }
        assert!(
            !container.contains_key("rename_all"),
            "`{module}` renames all fields of a struct"
        );
        let mut schema = json!({ "type": "object", "properties": {} });
        for field in fields {
            let own = options(&field.attrs);
            if own.contains_key("skip") {
                continue;
            }
            if own.contains_key("flatten") {
                push(&mut schema["allOf"], self.of_type(module, &field.ty));
                continue;
            }
            let inner = option_content(&field.ty);
            let is_omitted = own.contains_key("skip_serializing_if");
            let has_default =
                inner.is_some() || own.contains_key("default") || container.contains_key("default");
            if !(is_omitted || self.direction == Direction::Request && has_default) {
                push(&mut schema["required"], field_name(field).into());
            }
            let property = self.of_type(module, inner.filter(|_| is_omitted).unwrap_or(&field.ty));
            schema["properties"][field_name(field)] = self.describe(module, &field.attrs, property);
        }
        if container.contains_key("deny_unknown_fields") {
            schema["additionalProperties"] = false.into();
        }
        schema
    }

    fn of_enum(&mut self, module: &str, item: &syn::ItemEnum, container: &Options) -> Value {
        let object = |key: &str, value: Value| json!({ "type": "object", "properties": { key: value }, "required": [key] });
        let mut variants = Vec::new();
        for variant in &item.variants {
            let name = options(&variant.attrs).remove("rename");
            let name =
                name.unwrap_or_else(|| rename(&variant.ident.to_string(), container.get("rename_all")));
            let constant = json!({ "type": "string", "const": name });
            let fields = Some(&variant.fields).filter(|fields| !fields.is_empty());
            let content = fields.map(|fields| self.of_fields(module, fields, &Options::new()));
            let schema = match (container.get("tag"), container.get("content"), content) {
                (None, _, Some(content)) if container.contains_key("untagged") => content,
                (None, _, Some(content)) => object(&name, content),
                (None, _, None) => constant,
                (Some(tag), _, None) => object(tag, constant),
                (Some(tag), None, Some(content)) => json!({ "allOf": [object(tag, constant), content] }),
                (Some(tag), Some(key), Some(content)) => {
                    json!({ "allOf": [object(tag, constant), object(key, content)] })
                }
            };
            variants.push(self.describe(module, &variant.attrs, schema));

            if let Some(alias) = options(&variant.attrs).remove("alias") {
                assert!(fields.is_none(), "the alias `{alias}` has no schema");
                let description = format!("Only in requests: the same as `{name}`.");
                variants.push(json!({ "type": "string", "const": alias, "description": description }));
            }
        }
        json!({ "oneOf": variants })
    }

    /// Adds a doc comment as the description. A link to a constant becomes its value.
    fn describe(&self, module: &str, attributes: &[Attribute], mut schema: Value) -> Value {
        let docs = attributes
            .iter()
            .filter(|attribute| attribute.path().is_ident("doc"));
        let lines = docs.map(|doc| literal(&doc.meta.require_name_value().unwrap().value).unwrap());
        let text = lines
            .map(|line| line.trim().to_owned())
            .collect::<Vec<_>>()
            .join("\n");
        let mut parts = text.split("[`");
        let mut description = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (target, rest) = part.split_once("`]").unwrap();
            let value = match self.items.get(target).and_then(|modules| modules.get(module)) {
                Some(Item::Const(constant)) => literal(&constant.expr),
                _ => None,
            };
            description += &value.unwrap_or_else(|| format!("`{target}`"));
            description += rest;
        }
        if description.starts_with("Deprecated") {
            schema["deprecated"] = true.into();
        }
        if !description.is_empty() {
            schema["description"] = description.into();
        }
        schema
    }
}

fn options(attributes: &[Attribute]) -> Options {
    const KNOWN: &str = "content default deny_unknown_fields flatten into rename rename_all skip skip_serializing_if \
                         tag try_from untagged deserialize_with alias";
    let mut options = Options::new();
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("serde"))
    {
        let parsed = attribute.parse_nested_meta(|option| {
            let name = option.path.require_ident()?.to_string();
            assert!(
                KNOWN.split(' ').any(|known| known == name),
                "`serde({name})` has no schema"
            );
            let value = option.value().and_then(|value| value.parse::<syn::LitStr>());
            options.insert(name, value.map(|value| value.value()).unwrap_or_default());
            Ok(())
        });
        parsed.unwrap();
    }
    options
}

fn field_name(field: &syn::Field) -> String {
    let renamed = options(&field.attrs).remove("rename");
    renamed.unwrap_or_else(|| field.ident.as_ref().unwrap().unraw().to_string())
}

/// Applies `rename_all` to the name of a variant.
fn rename(name: &str, rule: Option<&String>) -> String {
    let separator = match rule.map(String::as_str) {
        None => return name.to_owned(),
        Some("lowercase") => "",
        Some("kebab-case") => "-",
        Some("snake_case") => "_",
        Some(other) => panic!("`rename_all = \"{other}\"` has no schema"),
    };
    let mut renamed = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !renamed.is_empty() {
            renamed += separator;
        }
        renamed.push(letter.to_ascii_lowercase());
    }
    renamed
}

/// Returns the last type between angle brackets.
fn last_argument(ty: &Type) -> Option<&Type> {
    let Type::Path(path) = ty else { return None };
    match &path.path.segments.last()?.arguments {
        PathArguments::AngleBracketed(arguments) => match arguments.args.last()? {
            GenericArgument::Type(ty) => Some(ty),
            _ => None,
        },
        _ => None,
    }
}

fn option_content(ty: &Type) -> Option<&Type> {
    last_argument(ty).filter(|_| matches!(ty, Type::Path(path) if path.path.segments[0].ident == "Option"))
}

fn literal(expression: &Expr) -> Option<String> {
    let Expr::Lit(expression) = expression else {
        return None;
    };
    match &expression.lit {
        Lit::Str(text) => Some(text.value()),
        Lit::Int(number) => Some(number.base10_digits().to_owned()),
        _ => None,
    }
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(list) => list.push(item),
        None => *list = json!([item]),
    }
}
