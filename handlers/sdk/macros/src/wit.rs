//! A WIT world with its interfaces, the paths of their Rust bindings, and the Rust form of their types.
//!
//! Only plain values are supported. A type that a trait cannot represent (a resource, stream or future) gives an error
//! that names the function.

use std::path::Path;

use heck::{ToSnakeCase, ToUpperCamelCase};
use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::Error;
use wit_parser::{
    Function, FunctionKind, InterfaceId, Resolve, Type, TypeDefKind, TypeId, TypeOwner, WorldId, WorldItem,
};

use crate::input::Input;

pub(crate) struct World {
    pub(crate) resolve: Resolve,
    id: WorldId,
    contract: Option<syn::Path>,
    /// Folders of the WIT files.
    pub(crate) paths: Vec<String>,
    /// Full name of the world.
    pub(crate) world: String,
}

/// Folder of the WIT files of the platform and of WASI. Every handler can use them without a copy.
const SHARED_WIT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit");

/// Location of an interface's bindings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BindingModule {
    Sdk,
    Contract,
    /// The crate that uses the macro.
    Local,
}

impl World {
    pub(crate) fn load(input: &Input) -> syn::Result<Self> {
        let fail = |what: String| Error::new(input.path.span(), what);
        let package = std::env::var("CARGO_MANIFEST_DIR").map_err(|e| fail(e.to_string()))?;
        let own = Path::new(&package).join(input.path.value());
        let own = own
            .canonicalize()
            .map_err(|e| fail(format!("`{}` cannot be read: {e}", own.display())))?;
        let shared = Path::new(SHARED_WIT)
            .canonicalize()
            .map_err(|e| fail(format!("`{SHARED_WIT}`: {e}")))?;
        let paths = if own == shared { vec![own] } else { vec![shared, own] };

        let mut resolve = Resolve::default();
        let mut main = None;
        for path in &paths {
            main = Some(resolve.push_path(path).map_err(|e| fail(format!("{e:#}")))?.0);
        }
        let main = main.ok_or_else(|| fail("there are no WIT files".to_owned()))?;
        let id = resolve
            .select_world(&[main], Some(&input.world.value()))
            .map_err(|e| Error::new(input.world.span(), format!("{e:#}")))?;
        let world = resolve.id_of_name(main, &resolve.worlds[id].name);
        let paths = paths.iter().map(|path| path.display().to_string()).collect();
        Ok(Self {
            resolve,
            id,
            contract: input.contract.clone(),
            paths,
            world,
        })
    }

    /// Returns every interface that the world imports, including those that only define types.
    pub(crate) fn imports(&self) -> Vec<InterfaceId> {
        interfaces(self.resolve.worlds[self.id].imports.values())
    }

    pub(crate) fn exports(&self) -> Vec<InterfaceId> {
        interfaces(self.resolve.worlds[self.id].exports.values())
    }

    /// Returns the full name, such as `shop:cart/cart@0.1.0`.
    pub(crate) fn name(&self, interface: InterfaceId) -> String {
        self.resolve.id_of(interface).unwrap_or_default()
    }

    pub(crate) fn binding_module(&self, interface: InterfaceId) -> BindingModule {
        let name = self.name(interface);
        let ours = [
            "wasi:",
            "cleave:call/",
            "cleave:handler/",
            "cleave:queue/",
            "cleave:state/",
            "cleave:websocket/",
        ];
        match (&self.contract, ours.iter().any(|prefix| name.starts_with(prefix))) {
            (_, true) => BindingModule::Sdk,
            (Some(_), false) => BindingModule::Contract,
            (None, false) => BindingModule::Local,
        }
    }

    /// Returns the path of an interface's trait: `shop:cart/cart` is `Cart`.
    pub(crate) fn trait_path(&self, interface: InterfaceId) -> TokenStream {
        let name = self.resolve.interfaces[interface]
            .name
            .as_deref()
            .unwrap_or_default();
        let ident = format_ident!("{}", name.to_upper_camel_case());
        match (&self.contract, self.binding_module(interface)) {
            (Some(contract), BindingModule::Contract) => quote!(::#contract::#ident),
            _ => quote!(#ident),
        }
    }

    /// Returns the module that `wit_bindgen` generates for an imported interface.
    pub(crate) fn module(&self, interface: InterfaceId) -> TokenStream {
        let path = self.module_below(interface);
        match (&self.contract, self.binding_module(interface)) {
            (_, BindingModule::Sdk) => quote!(::sdk::bindings::#path),
            (Some(contract), BindingModule::Contract) => quote!(::#contract::bindings::#path),
            _ if self.imports().contains(&interface) => quote!(bindings::#path),
            _ => quote!(bindings::exports::#path),
        }
    }

    /// Returns the same module relative to `bindings` or `exports`.
    pub(crate) fn module_below(&self, interface: InterfaceId) -> TokenStream {
        let interface = &self.resolve.interfaces[interface];
        let parts = interface.package.map(|id| &self.resolve.packages[id].name);
        let [namespace, package] = match parts {
            Some(name) => [rust_name(&name.namespace), rust_name(&name.name)],
            None => [format_ident!("missing"), format_ident!("missing")],
        };
        let interface = rust_name(interface.name.as_deref().unwrap_or_default());
        quote!(#namespace::#package::#interface)
    }

    /// Returns the functions of an interface. Returns an error if one of them is not plain.
    pub(crate) fn functions(&self, interface: InterfaceId) -> syn::Result<Vec<&Function>> {
        let functions = self.resolve.interfaces[interface].functions.values();
        functions
            .map(|function| match function.kind {
                FunctionKind::Freestanding => Ok(function),
                _ => Err(self.unsupported_type(&function.name)),
            })
            .collect()
    }

    /// Returns the error types of an interface: variants with the case `call-failed(call-error)`.
    pub(crate) fn call_failed_variants(&self, interface: InterfaceId) -> Vec<(TokenStream, usize)> {
        let types = self.resolve.interfaces[interface].types.iter();
        types
            .filter_map(|(name, id)| match &self.resolve.types[*id].kind {
                TypeDefKind::Variant(variant) => {
                    let call_failed =
                        |case: &&wit_parser::Case| case.name == "call-failed" && case.ty.is_some();
                    variant.cases.iter().find(call_failed)?;
                    let module = self.module(interface);
                    let ident = format_ident!("{}", name.to_upper_camel_case());
                    Some((quote!(#module::#ident), variant.cases.len()))
                }
                _ => None,
            })
            .collect()
    }

    /// Returns the Rust form of an owned type.
    pub(crate) fn owned_type(&self, ty: &Type) -> syn::Result<TokenStream> {
        Ok(match ty {
            Type::Bool => quote!(bool),
            Type::U8 => quote!(u8),
            Type::U16 => quote!(u16),
            Type::U32 => quote!(u32),
            Type::U64 => quote!(u64),
            Type::S8 => quote!(i8),
            Type::S16 => quote!(i16),
            Type::S32 => quote!(i32),
            Type::S64 => quote!(i64),
            Type::F32 => quote!(f32),
            Type::F64 => quote!(f64),
            Type::Char => quote!(char),
            Type::String => quote!(String),
            Type::ErrorContext => return Err(self.unsupported_type("error-context")),
            Type::Id(id) => self.owned_definition(*id)?,
        })
    }

    fn owned_definition(&self, id: TypeId) -> syn::Result<TokenStream> {
        let definition = &self.resolve.types[id];
        let optional = |ty: &Option<Type>| ty.as_ref().map_or(Ok(quote!(())), |ty| self.owned_type(ty));
        match &definition.kind {
            TypeDefKind::Type(ty) => self.owned_type(ty),
            TypeDefKind::Option(ty) => self.owned_type(ty).map(|ty| quote!(Option<#ty>)),
            TypeDefKind::List(ty) => self.owned_type(ty).map(|ty| quote!(Vec<#ty>)),
            TypeDefKind::Tuple(tuple) => {
                let types = tuple
                    .types
                    .iter()
                    .map(|ty| self.owned_type(ty))
                    .collect::<syn::Result<Vec<_>>>()?;
                Ok(quote!((#(#types,)*)))
            }
            TypeDefKind::Result(result) => {
                let ok = optional(&result.ok)?;
                let err = optional(&result.err)?;
                Ok(quote!(Result<#ok, #err>))
            }
            TypeDefKind::Record(_)
            | TypeDefKind::Variant(_)
            | TypeDefKind::Enum(_)
            | TypeDefKind::Flags(_) => {
                let name = definition.name.as_deref().unwrap_or_default();
                let TypeOwner::Interface(interface) = definition.owner else {
                    return Err(self.unsupported_type(name));
                };
                let module = self.module(interface);
                let ident = format_ident!("{}", name.to_upper_camel_case());
                Ok(quote!(#module::#ident))
            }
            _ => Err(self.unsupported_type(definition.name.as_deref().unwrap_or("a type without a name"))),
        }
    }

    /// Converts an expression of type `&T` to the parameter that `wit_bindgen` expects for an imported function.
    pub(crate) fn borrowed_arg(&self, ty: &Type, value: TokenStream) -> syn::Result<TokenStream> {
        let Type::Id(id) = ty else {
            return Ok(if *ty == Type::String { quote!(#value.as_str()) } else { quote!(*#value) });
        };
        match &self.resolve.types[*id].kind {
            TypeDefKind::Type(ty) => self.borrowed_arg(ty, value),
            TypeDefKind::List(_) => Ok(quote!(#value.as_slice())),
            TypeDefKind::Option(ty) => {
                let some = self.borrowed_arg(ty, quote!(some))?;
                Ok(quote!(#value.as_ref().map(|some| #some)))
            }
            TypeDefKind::Record(_) | TypeDefKind::Variant(_) if self.owns_memory(ty) => Ok(value),
            TypeDefKind::Record(_)
            | TypeDefKind::Variant(_)
            | TypeDefKind::Enum(_)
            | TypeDefKind::Flags(_) => Ok(quote!(*#value)),
            _ => Err(self
                .unsupported_type("a parameter that is a bare tuple or result: give it a name in a record")),
        }
    }

    /// Returns true if values of the type own memory. Such values are passed by reference.
    fn owns_memory(&self, ty: &Type) -> bool {
        let Type::Id(id) = ty else {
            return *ty == Type::String;
        };
        let any = |ty: &Option<Type>| ty.as_ref().is_some_and(|ty| self.owns_memory(ty));
        match &self.resolve.types[*id].kind {
            TypeDefKind::Type(ty) | TypeDefKind::Option(ty) => self.owns_memory(ty),
            TypeDefKind::List(_) => true,
            TypeDefKind::Record(record) => record.fields.iter().any(|field| self.owns_memory(&field.ty)),
            TypeDefKind::Tuple(tuple) => tuple.types.iter().any(|ty| self.owns_memory(ty)),
            TypeDefKind::Variant(variant) => variant.cases.iter().any(|case| any(&case.ty)),
            TypeDefKind::Result(result) => any(&result.ok) || any(&result.err),
            _ => false,
        }
    }

    fn unsupported_type(&self, what: &str) -> Error {
        let text = format!(
            "`{what}` is not plain: functions of handlers take and return values, no resources or streams"
        );
        Error::new(proc_macro2::Span::call_site(), text)
    }
}

/// Converts a WIT name to a Rust name, with the same escapes as `wit_bindgen`.
pub(crate) fn rust_name(wit: &str) -> syn::Ident {
    let snake = wit.to_snake_case();
    match syn::parse_str::<syn::Ident>(&snake) {
        Ok(ident) => ident,
        Err(_) => format_ident!("{snake}_"),
    }
}

fn interfaces<'a>(items: impl Iterator<Item = &'a WorldItem>) -> Vec<InterfaceId> {
    items
        .filter_map(|item| match item {
            WorldItem::Interface { id, .. } => Some(*id),
            _ => None,
        })
        .collect()
}
