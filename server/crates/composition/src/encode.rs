//! `Part`: a component for one handler.
//!
//! Most parts are one member, byte for byte. The others are composed again, with the library of `wac`.

use std::collections::BTreeMap;

use cleave_protocol::InterfaceName;
use wac_graph::types::Package;
use wac_graph::{CompositionGraph, EncodeOptions, NodeId, PackageId};

use crate::Error;
use crate::contract::Kind;
use crate::graph::{Graph, Import, Source};
use crate::grouping::Grouping;
use crate::sections::append_section;

#[derive(Debug)]
pub struct Part {
    /// The last word of the first interface that it provides, which other parts can have too. Empty for the first part.
    pub label: String,
    pub component: Vec<u8>,
    pub wires: Vec<Wire>,
}

/// An import that another part provides.
#[derive(Debug, PartialEq, Eq)]
pub struct Wire {
    /// The name in the component.
    pub import: String,
    /// True for a function without an interface.
    pub is_function: bool,
    /// The index of the other part.
    pub provider: usize,
}

/// The exports that a part needs, in the order of their types.
type Exports<'f> = Vec<(&'f str, Source<'f>)>;

pub(crate) fn part(graph: &Graph<'_>, grouping: &Grouping, part: usize) -> Result<Part, Error> {
    let members = &grouping.parts[part];
    let is_own = |member: usize| members.contains(&member);
    let provided = Vec::from_iter(graph.imports.iter().filter(|import| {
        !is_own(import.member) && import.source.is_some_and(|source| is_own(source.member))
    }));
    let exports = match part {
        0 => Vec::from_iter(graph.exports.iter().map(|export| (export.name, export.source))),
        _ => exports_for(graph, &provided),
    };

    let mut component = match members[..] {
        [member] if is_complete(graph, member, part == 0) => graph.members[member].component.to_vec(),
        _ => compose(graph, members, &exports).map_err(|error| {
            Error::Inseparable(format!(
                "the components of one part cannot be composed again: {error:#}"
            ))
        })?,
    };
    for (name, data) in &graph.own_sections {
        append_section(&mut component, name, data);
    }

    let has_functions = |import: &&Import<'_>| import.port.kind != Kind::Types;
    let imports = graph
        .imports
        .iter()
        .filter(has_functions)
        .filter(|import| is_own(import.member));
    let wires = imports.filter_map(|import| {
        Some(Wire {
            import: import.port.name.to_owned(),
            is_function: import.port.kind == Kind::Function,
            provider: grouping
                .part_of(import.source?.member)
                .filter(|provider| *provider != part)?,
        })
    });
    let first_call = provided.into_iter().find(has_functions);
    Ok(Part {
        label: first_call
            .map(|import| last_word(import.port.name))
            .unwrap_or_default(),
        component,
        wires: wires.collect(),
    })
}

fn last_word(name: &str) -> String {
    InterfaceName::parse(name).map_or_else(|_| name.to_owned(), |name| name.last_word().to_owned())
}

/// Returns the exports that serve the imports of other parts.
fn exports_for<'f>(graph: &Graph<'f>, imports: &[&Import<'f>]) -> Exports<'f> {
    let mut imports = imports.to_vec();
    // Of two exports with one name, the one that is called comes last, and stays.
    imports.sort_by_key(|import| import.port.kind != Kind::Types);
    let sources = imports.iter().filter_map(|import| import.source);
    let by_name = BTreeMap::from_iter(sources.filter_map(|source| Some((source.export?, source))));

    let members = graph.members.iter().enumerate();
    let ordered = members
        .flat_map(|(index, member)| member.contract.exports.iter().map(move |port| (index, port.name)));
    ordered
        .filter_map(|(member, name)| {
            Some((name, *by_name.get(name).filter(|source| source.member == member)?))
        })
        .collect()
}

/// Returns true if a member can be a part as it is. It must offer nothing to the outside that the file does not.
fn is_complete(graph: &Graph<'_>, member: usize, has_exports_of_file: bool) -> bool {
    let own = graph.members[member].contract.exports.iter();
    let mut own = own.filter(|port| port.kind != Kind::Types).map(|port| port.name);
    if !has_exports_of_file {
        return !own.any(|name| name.starts_with("wasi:http/"));
    }

    let of_file = Vec::from_iter(graph.exports.iter().filter(|export| !export.has_only_types));
    of_file.len() == own.count()
        && of_file
            .iter()
            .all(|export| export.source.export == Some(export.name))
}

fn compose(graph: &Graph<'_>, members: &[usize], exports: &Exports<'_>) -> anyhow::Result<Vec<u8>> {
    let mut composition = CompositionGraph::new();
    let mut instances = BTreeMap::new();
    for member in members {
        let package = register(&mut composition, *member, graph.members[*member].component)?;
        instances.insert(*member, composition.instantiate(package));
    }
    let item = |composition: &mut CompositionGraph, source: Source<'_>| -> anyhow::Result<Option<NodeId>> {
        Ok(match (instances.get(&source.member), source.export) {
            (Some(instance), Some(name)) => Some(composition.alias_instance_export(*instance, name)?),
            (instance, _) => instance.copied(),
        })
    };

    for import in &graph.imports {
        if let (Some(importer), Some(source)) = (instances.get(&import.member), import.source)
            && let Some(argument) = item(&mut composition, source)?
        {
            composition.set_instantiation_argument(*importer, import.port.name, argument)?;
        }
    }
    for (name, source) in exports {
        if let Some(exported) = item(&mut composition, *source)? {
            composition.export(exported, *name)?;
        }
    }
    encode(&composition)
}

/// Composes a component with those that provide its imports, as `wac plug` does.
pub fn plug(importer: &[u8], providers: &[&[u8]]) -> anyhow::Result<Vec<u8>> {
    let mut composition = CompositionGraph::new();
    let socket = register(&mut composition, providers.len(), importer)?;
    let plugs = providers.iter().enumerate();
    let plugs = plugs.map(|(number, provider)| register(&mut composition, number, provider));
    let plugs = plugs.collect::<anyhow::Result<_>>()?;

    wac_graph::plug(&mut composition, plugs, socket)?;
    encode(&composition)
}

fn register(
    composition: &mut CompositionGraph,
    number: usize,
    component: &[u8],
) -> anyhow::Result<PackageId> {
    let name = format!("member:number{number}");
    let package = Package::from_bytes(&name, None, component, composition.types_mut())?;
    Ok(composition.register_package(package)?)
}

fn encode(composition: &CompositionGraph) -> anyhow::Result<Vec<u8>> {
    // This library's validator would also check each function, without optimization.
    let options = EncodeOptions {
        validate: false,
        ..EncodeOptions::default()
    };
    let component = composition.encode(options)?;
    crate::contract::Contract::read(&component)?;
    Ok(component)
}
