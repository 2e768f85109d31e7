//! `Graph`: the members of a composed file, and the source of each of their imports.
//!
//! A component without code only passes items on. `Reader` follows its index spaces as an engine would at the start, so
//! compositions within compositions give one flat list.

use std::collections::BTreeMap;

use wasmparser::{ComponentAlias, ComponentExternalKind as Sort, ComponentInstance, Parser, Payload};

use crate::contract::{Contract, Kind, Port, semver_range};
use crate::sections::{self, ITEMS_MAX};
use crate::stub::is_stub;
use crate::{DEPTH_MAX, Error, MEMBERS_MAX};

/// The beginning of the names of Cleave's own custom sections, such as those with read-only folders.
const OWN_SECTIONS: &str = "cleave:";

pub(crate) struct Graph<'f> {
    /// Providers come before their importers.
    pub(crate) members: Vec<Member<'f>>,
    /// The imports of the members that the exports of the file lead to.
    pub(crate) imports: Vec<Import<'f>>,
    pub(crate) exports: Vec<Export<'f>>,
    /// The names and the data of the file's sections that each part needs too.
    pub(crate) own_sections: Vec<(&'f str, &'f [u8])>,
}

pub(crate) struct Member<'f> {
    pub(crate) component: &'f [u8],
    pub(crate) contract: Contract<'f>,
    /// False if no export of the file leads to it.
    pub(crate) is_used: bool,
    pub(crate) is_stub: bool,
}

pub(crate) struct Import<'f> {
    pub(crate) member: usize,
    pub(crate) port: Port<'f>,
    /// `None` if the file itself imports it.
    pub(crate) source: Option<Source<'f>>,
}

/// An export of the file.
pub(crate) struct Export<'f> {
    pub(crate) name: &'f str,
    pub(crate) source: Source<'f>,
    pub(crate) has_only_types: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source<'f> {
    pub(crate) member: usize,
    /// `None` if all exports of the member together are used as one interface.
    pub(crate) export: Option<&'f str>,
}

impl<'f> Graph<'f> {
    /// Returns `None` for a file with fewer than two members besides stubs, or with code of its own.
    pub(crate) fn read(file: &'f [u8]) -> Result<Option<Self>, Error> {
        let mut reader = Reader::default();
        if !Parser::is_component(file) || reader.has_code(file)? {
            return Ok(None);
        }
        let exports = reader.follow(file, None, 1)?;
        let stubs: Vec<bool> = reader
            .instances
            .iter()
            .map(|instance| is_stub(instance.component))
            .collect();
        if stubs.iter().filter(|is_stub| !**is_stub).count() < 2 {
            return Ok(None);
        }

        let mut graph = Self {
            members: Vec::new(),
            imports: Vec::new(),
            exports: Vec::new(),
            own_sections: reader.own_sections,
        };
        for (instance, is_stub) in reader.instances.iter().zip(stubs) {
            graph.members.push(Member {
                component: instance.component,
                contract: Contract::read(instance.component)?,
                is_used: false,
                is_stub,
            });
        }
        for (name, item) in exports {
            graph.add_export(name, item)?;
        }
        for (member, instance) in reader.instances.iter().enumerate().rev() {
            graph.add_imports(member, &instance.arguments)?;
        }
        Ok(Some(graph))
    }

    fn add_export(&mut self, name: &'f str, item: Item<'f>) -> Result<(), Error> {
        let Item::Of(source) = item else {
            return Err(Error::Inseparable(format!(
                "its export `{name}` is not that of one component"
            )));
        };
        let member = &mut self.members[source.member];
        let mut ports = member.contract.exports.iter();
        let has_only_types = ports.any(|port| Some(port.name) == source.export && port.kind == Kind::Types);

        member.is_used |= !has_only_types;
        self.exports.push(Export {
            name,
            source,
            has_only_types,
        });
        Ok(())
    }

    /// Adds the imports of a member, after those of all its importers.
    fn add_imports(&mut self, member: usize, arguments: &Items<'f>) -> Result<(), Error> {
        if !self.members[member].is_used {
            return Ok(());
        }
        for port in self.members[member].contract.imports.clone() {
            let name = port.name;
            let source = match arguments.get(name) {
                Some(Item::Of(source)) => Some(*source),
                // By itself, the member would get what has its own name, which the file may not get.
                Some(Item::Imported(outer)) if semver_range(outer) == semver_range(name) => None,
                _ if port.kind == Kind::Types => None,
                _ => {
                    return Err(Error::Inseparable(format!(
                        "a component in it gets `{name}` under another name, or in pieces"
                    )));
                }
            };
            if let Some(source) = source.filter(|_| port.kind != Kind::Types) {
                self.members[source.member].is_used = true;
            }
            self.imports.push(Import { member, port, source });
        }
        Ok(())
    }
}

/// An instance, a function or a component in an index space.
#[derive(Clone, Copy)]
enum Item<'f> {
    /// An import of the file.
    Imported(&'f str),
    Of(Source<'f>),
    /// An instance that only bundles other items, by its index in [`Reader::bundles`].
    Bundle(usize),
    Component(&'f [u8]),
    /// Something that no handler can import or export.
    Other,
}

type Items<'f> = BTreeMap<&'f str, Item<'f>>;

/// The instantiation of a member.
struct Instance<'f> {
    component: &'f [u8],
    arguments: Items<'f>,
}

/// The index spaces of one component. Types are not followed, because they connect no code.
#[derive(Default)]
struct Scope<'f> {
    instances: Vec<Item<'f>>,
    functions: Vec<Item<'f>>,
    components: Vec<Item<'f>>,
}

impl<'f> Scope<'f> {
    fn space(&mut self, sort: Sort) -> Option<&mut Vec<Item<'f>>> {
        match sort {
            Sort::Instance => Some(&mut self.instances),
            Sort::Func => Some(&mut self.functions),
            Sort::Component => Some(&mut self.components),
            Sort::Type | Sort::Module | Sort::Value => None,
        }
    }

    fn push(&mut self, sort: Sort, item: Item<'f>) {
        if let Some(space) = self.space(sort) {
            space.push(item);
        }
    }

    fn get(&mut self, sort: Sort, index: u32) -> Item<'f> {
        let found = self.space(sort).and_then(|space| space.get(index as usize));
        found.copied().unwrap_or(Item::Other)
    }
}

#[derive(Default)]
struct Reader<'f> {
    instances: Vec<Instance<'f>>,
    bundles: Vec<Items<'f>>,
    own_sections: Vec<(&'f str, &'f [u8])>,
    /// Each instance of a composition counts its items again, so their number can grow exponentially.
    items: usize,
}

impl<'f> Reader<'f> {
    fn count(&mut self, items: usize) -> Result<(), Error> {
        self.items += items;
        if self.items > ITEMS_MAX { Err(Error::TooManyItems) } else { Ok(()) }
    }

    fn has_code(&mut self, component: &[u8]) -> Result<bool, Error> {
        for section in sections::of(component) {
            self.count(1)?;
            if let Payload::ModuleSection { .. }
            | Payload::InstanceSection(_)
            | Payload::ComponentCanonicalSection(_)
            | Payload::ComponentStartSection { .. } = section?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the exports of a component without code, in their order. The file itself has no arguments.
    fn follow(
        &mut self,
        component: &'f [u8],
        arguments: Option<&Items<'f>>,
        depth: usize,
    ) -> Result<Vec<(&'f str, Item<'f>)>, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }

        let mut scope = Scope::default();
        let mut exports = Vec::new();
        for section in sections::of(component) {
            match section? {
                Payload::ComponentSection { unchecked_range, .. } => {
                    let range = unchecked_range.start as usize..unchecked_range.end as usize;
                    let nested = component.get(range).ok_or_else(sections::cut_short)?;
                    scope.push(Sort::Component, Item::Component(nested));
                }
                Payload::ComponentImportSection(imports) => {
                    self.count(imports.count() as usize)?;
                    for import in imports {
                        let import = import?;
                        let name = import.name.name;
                        let given = arguments.map(|given| given.get(name).copied().unwrap_or(Item::Other));
                        scope.push(import.ty.kind(), given.unwrap_or(Item::Imported(name)));
                    }
                }
                Payload::ComponentAliasSection(aliases) => {
                    self.count(aliases.count() as usize)?;
                    for alias in aliases {
                        self.alias(&mut scope, alias?);
                    }
                }
                Payload::ComponentInstanceSection(instances) => {
                    for instance in instances {
                        let item = self.instantiate(&mut scope, instance?, depth)?;
                        scope.push(Sort::Instance, item);
                    }
                }
                Payload::ComponentExportSection(section) => {
                    self.count(section.count() as usize)?;
                    for export in section {
                        let export = export?;
                        // A type of its own can hide functions, which the member by itself would export.
                        let is_narrowed = export.ty.is_some() && export.kind == Sort::Instance;
                        let item =
                            if is_narrowed { Item::Other } else { scope.get(export.kind, export.index) };
                        scope.push(export.kind, item);
                        exports.extend((export.kind != Sort::Type).then_some((export.name.name, item)));
                    }
                }
                Payload::CustomSection(custom) if depth == 1 && custom.name().starts_with(OWN_SECTIONS) => {
                    self.own_sections.push((custom.name(), custom.data()));
                }
                _ => {}
            }
        }
        Ok(exports)
    }

    fn alias(&self, scope: &mut Scope<'f>, alias: ComponentAlias<'f>) {
        match alias {
            ComponentAlias::InstanceExport {
                kind,
                instance_index,
                name,
            } => {
                let item = match scope.get(Sort::Instance, instance_index) {
                    Item::Of(Source { member, export: None }) => Item::Of(Source {
                        member,
                        export: Some(name),
                    }),
                    Item::Bundle(bundle) => self.bundles[bundle].get(name).copied().unwrap_or(Item::Other),
                    _ => Item::Other,
                };
                scope.push(kind, item);
            }
            ComponentAlias::Outer {
                kind: wasmparser::ComponentOuterAliasKind::Component,
                ..
            } => scope.push(Sort::Component, Item::Other),
            ComponentAlias::Outer { .. } | ComponentAlias::CoreInstanceExport { .. } => {}
        }
    }

    fn instantiate(
        &mut self,
        scope: &mut Scope<'f>,
        instance: ComponentInstance<'f>,
        depth: usize,
    ) -> Result<Item<'f>, Error> {
        let bundled = match instance {
            ComponentInstance::FromExports(exports) => Items::from_iter(
                exports
                    .iter()
                    .map(|one| (one.name.name, scope.get(one.kind, one.index))),
            ),
            ComponentInstance::Instantiate {
                component_index,
                args,
            } => {
                self.count(args.len())?;
                let arguments =
                    Items::from_iter(args.iter().map(|one| (one.name, scope.get(one.kind, one.index))));
                let Item::Component(component) = scope.get(Sort::Component, component_index) else {
                    let reason = "it imports a component, or shares one between its compositions";
                    return Err(Error::Inseparable(reason.to_owned()));
                };
                if self.has_code(component)? {
                    return self.add_member(Instance { component, arguments });
                }
                Items::from_iter(self.follow(component, Some(&arguments), depth + 1)?)
            }
        };

        self.count(1 + bundled.len())?;
        self.bundles.push(bundled);
        Ok(Item::Bundle(self.bundles.len() - 1))
    }

    fn add_member(&mut self, instance: Instance<'f>) -> Result<Item<'f>, Error> {
        let member = self.instances.len();
        if member == MEMBERS_MAX {
            return Err(Error::TooManyMembers);
        }
        self.instances.push(instance);
        Ok(Item::Of(Source { member, export: None }))
    }
}
