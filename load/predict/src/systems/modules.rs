//! `Modules`: which attribute divides a service, and which module each of its values means.
//!
//! Namespaces and scopes are paths. A name selects every path that has it as a run of whole segments, so `billing`
//! selects `com.acme.billing.web.Invoices`. Other values must be equal.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_call::telemetry::fields;
use cleave_protocol::api::predictions::{ModuleAttribute, PredictionRequest, PricedEdgeKind, ServiceModule};
use cleave_protocol::{InvalidInput, Span, SpanKind, invalid, suggest};
use cleave_spans::service_calls::{Name, Names};

use super::list;
use super::span_set::{Record, SpanSet};
use super::workload::Workload;

/// Number of attributes that are kept of each span.
pub(super) const SLOTS: usize = 4;
pub(super) const MODULE_SLOT: usize = 0;
/// Attributes of Spring Modulith, the current one first, and those of `cleave record`.
const MODULE_KEYS: &[&str] = &[
    "module.identifier",
    "module.key",
    "org.springframework.modulith.module",
    "module",
    "record.module",
];
const SEPARATORS: [char; 4] = ['.', '/', ':', '\\'];
/// Maximum number of modules that the report lists per attribute and service.
const REPORTED_MAX: usize = 100;
/// Maximum number of values of the attribute in use. One with more names requests or users, and no modules.
const VALUES_MAX: usize = 20_000;

/// Minimum number of modules that call a shared one.
const SHARED_CALLERS_MIN: usize = 3;

/// What names the module of a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum By {
    Module,
    Namespace,
    Scope,
    /// Services that share a process.
    Service,
    /// Any key, also with the prefix of a resource's attributes.
    Key([String; 2]),
}

impl By {
    pub(super) fn parse(text: &str) -> Self {
        match text {
            "module" => Self::Module,
            "namespace" | "code.namespace" | "code.function.name" => Self::Namespace,
            "scope" | fields::SCOPE_NAME => Self::Scope,
            "service" | fields::SERVICE_NAME => Self::Service,
            key => Self::Key([key.to_owned(), format!("{}{key}", fields::RESOURCE)]),
        }
    }

    fn as_str(&self) -> &str {
        match self {
            Self::Module => "module",
            Self::Namespace => "namespace",
            Self::Scope => "scope",
            Self::Service => "service",
            Self::Key([key, _]) => key,
        }
    }

    /// Returns the index in the result of [`values`].
    pub(super) fn slot(&self) -> Option<usize> {
        match self {
            Self::Module => Some(MODULE_SLOT),
            Self::Namespace => Some(1),
            Self::Scope => Some(2),
            Self::Key(_) => Some(3),
            Self::Service => None,
        }
    }

    fn is_path(&self) -> bool {
        matches!(self, Self::Namespace | Self::Scope)
    }

    /// Returns true if these values divide a service. All of its spans can have the same scope or namespace.
    fn divides(&self, values: &BTreeSet<&str>) -> bool {
        values.len() > 1 || !self.is_path()
    }

    /// Returns true if a name of the user selects a value.
    fn selects(&self, name: &str, value: &str) -> bool {
        let is_segments = |(at, _): (usize, &str)| {
            let before = &value[..at];
            let after = &value[at + name.len()..];
            (before.is_empty() || before.ends_with(SEPARATORS))
                && (after.is_empty() || after.starts_with(SEPARATORS))
        };
        name == value || (self.is_path() && value.match_indices(name).any(is_segments))
    }
}

/// Returns the module of a span by each attribute.
pub(super) fn values<'s>(span: &'s Span, by: Option<&By>) -> [Option<Cow<'s, str>>; SLOTS] {
    let function = || without_last_segment(span.first_text(&["code.function.name"])?);
    // The span of a library, such as the client of a database, is part of the code that uses it.
    let is_used_library =
        |scope: &str| matches!(span.kind, SpanKind::Client | SpanKind::Producer) || is_library(scope);
    let by_key = match by {
        Some(By::Key([key, of_resource])) => span
            .first_text(&[key.as_str(), of_resource.as_str()])
            .map(Cow::Borrowed)
            .or_else(|| Some(span.int_attribute(key)?.to_string().into())),
        _ => None,
    };
    [
        span.first_text(MODULE_KEYS).map(Cow::Borrowed),
        span.first_text(&["code.namespace"])
            .or_else(function)
            .map(Cow::Borrowed),
        span.first_text(&[fields::SCOPE_NAME])
            .filter(|scope| !is_used_library(scope))
            .map(Cow::Borrowed),
        by_key,
    ]
}

/// Returns true for the scope of OpenTelemetry's instrumentation of a library.
pub(super) fn is_library(scope: &str) -> bool {
    ["opentelemetry", "OpenTelemetry", "/otel"]
        .iter()
        .any(|name| scope.contains(name))
}

fn without_last_segment(path: &str) -> Option<&str> {
    let (rest, _) = path.rsplit_once(SEPARATORS)?;
    Some(rest.trim_end_matches(SEPARATORS)).filter(|rest| !rest.is_empty())
}

/// The attribute in use, and the modules of the traces.
#[derive(Debug, Default)]
pub(super) struct Modules {
    by: Option<By>,
    /// The module of each value: the name in the request that selects it, or else the value without its class.
    of_value: HashMap<Name, Name>,
    /// The name of the rest of each service. It is the service's own, unless a module has that too.
    rests: HashMap<Name, Name>,
    /// Modules that belong to whoever calls them.
    shared: HashSet<Name>,
    /// The layers and utilities of a recorded project, which do so too.
    layers: HashSet<Name>,
    /// The modules for the report.
    pub reported: Vec<ServiceModule>,
    /// All attributes that could be used.
    pub attributes: Vec<ModuleAttribute>,
}

/// The values of one attribute, by service.
type Values<'n> = BTreeMap<&'n str, BTreeSet<&'n str>>;

impl Modules {
    /// Uses the attribute of the request, or the first one that fits it.
    pub(super) fn choose(set: &mut SpanSet) -> Result<Self, InvalidInput> {
        let known = [By::Module, By::Namespace, By::Scope].into_iter();
        let candidates = known
            .chain(set.by.clone().filter(|by| matches!(by, By::Key(_))))
            .chain([By::Service]);
        let candidates = Vec::from_iter(candidates.map(|by| (values_of(set, &by), by)));
        let attributes = attributes(set, &candidates);
        let split = &[set.request.split.as_slice(), &set.request.shared].concat();
        let unknown = |values: &Values<'_>, by: &By| {
            split
                .iter()
                .find(|name| !values.values().flatten().any(|value| by.selects(name, value)))
        };
        let chosen = candidates.iter().find(|(values, by)| match &set.by {
            Some(requested) => requested == by,
            None if split.is_empty() => {
                *by != By::Service && values.values().any(|values| by.divides(values))
            }
            None => unknown(values, by).is_none(),
        });
        let Some((values, by)) = chosen else {
            // Each name may be known, but by another attribute.
            let is_known = |name: &str| {
                let selects = |(values, by): &(Values<'_>, By)| {
                    values.values().flatten().any(|value| by.selects(name, value))
                };
                candidates.iter().any(selects)
            };
            let name = split.iter().find(|name| !is_known(name));
            return match name.or_else(|| split.first()) {
                Some(name) => Err(unknown_module(name, &attributes, &candidates, set.is_recorded)),
                None => Ok(Self {
                    attributes,
                    ..Self::default()
                }),
            };
        };
        let all: BTreeSet<&str> = values.values().flatten().copied().collect();
        check(by, &all, unknown(values, by), &attributes)?;
        if *by == By::Service {
            return Ok(Self {
                by: Some(By::Service),
                attributes,
                ..Self::default()
            });
        }
        let modules: BTreeMap<String, String> = all
            .iter()
            .zip(packages(by, &all))
            .map(|(value, package)| {
                let name = split.iter().find(|name| by.selects(name, value));
                (
                    (*value).to_owned(),
                    name.map_or(package, String::as_str).to_owned(),
                )
            })
            .collect();
        let services = values.iter().map(|(service, values)| {
            (
                (*service).to_owned(),
                values.iter().map(|value| &modules[*value]).collect(),
            )
        });
        let by = by.clone();
        let shared = set.request.shared.clone();
        let services = Vec::from_iter(services);
        let sources = set.summary.iter().flat_map(|summary| &summary.modules);
        let layers = sources.filter(|module| module.is_layer && !set.request.split.contains(&module.name));
        Ok(Self {
            by: Some(by),
            attributes,
            shared: shared.iter().map(|name| set.names.add(name)).collect(),
            layers: layers.map(|module| set.names.add(&module.name)).collect(),
            ..Self::new(&mut set.names, &modules, services)
        })
    }

    /// `modules` has the module of each value, and `services` the modules of each service.
    fn new(
        names: &mut Names,
        modules: &BTreeMap<String, String>,
        services: Vec<(String, BTreeSet<&String>)>,
    ) -> Self {
        let mut new = Self {
            of_value: modules
                .iter()
                .map(|(value, module)| (names.add(value), names.add(module)))
                .collect(),
            ..Self::default()
        };
        for (service, modules) in services {
            let rest = if modules.contains(&service) {
                format!("{service} (rest)")
            } else {
                service.clone()
            };
            new.rests.insert(names.add(&service), names.add(&rest));
            new.reported
                .extend(modules.into_iter().take(REPORTED_MAX).map(|name| ServiceModule {
                    service: service.clone(),
                    name: name.clone(),
                    time_share: 0.0,
                }));
        }
        new
    }

    /// Shares the modules that most others call, and that use nothing outside of their process. Returns true if there are
    /// any.
    pub(super) fn find_shared(&mut self, request: &PredictionRequest, workload: &Workload) -> bool {
        let calls = || {
            workload
                .edges
                .keys()
                .filter(|ends| ends.kind == PricedEdgeKind::Module)
        };
        let all: HashSet<Name> = calls().map(|ends| ends.caller).collect();
        let mut callers: HashMap<Name, usize> = HashMap::new();
        calls().for_each(|ends| *callers.entry(ends.callee).or_default() += 1);
        callers.retain(|module, callers| {
            let others = all.len() - usize::from(all.contains(module));
            let is_split = request
                .split
                .iter()
                .any(|name| name == workload.names.text(*module));
            *callers >= SHARED_CALLERS_MIN
                && *callers * 3 >= others * 2
                && !is_split
                && !workload.findings.with_effects.contains(module)
                && workload
                    .usage
                    .get(module)
                    .is_none_or(|usage| usage.operations.is_empty())
        });
        self.shared.extend(callers.keys());
        !callers.is_empty()
    }

    /// Returns the shared modules by name.
    pub(super) fn shared(&self, names: &Names) -> Vec<String> {
        Vec::from_iter(BTreeSet::from_iter(
            self.shared.iter().map(|module| names.text(*module).to_owned()),
        ))
    }

    /// Returns true if a service has modules.
    pub(super) fn divides(&self, service: Name) -> bool {
        self.rests.contains_key(&service)
    }

    /// Without another attribute, divides a process into the services that it runs.
    pub(super) fn use_services_of_one_process(&mut self, workload: &Workload) {
        if self.by.is_none()
            && workload
                .boundaries
                .iter()
                .any(|boundary| boundary.is_remote == Some(false))
        {
            self.by = Some(By::Service);
        }
    }

    pub(super) fn by(&self) -> Option<&str> {
        self.by.as_ref().map(By::as_str)
    }

    pub(super) fn is_by_service(&self) -> bool {
        self.by == Some(By::Service)
    }

    /// Returns the module that a span names itself.
    pub(super) fn of(&self, record: &Record) -> Option<Name> {
        let value = record.modules[self.by.as_ref()?.slot()?]?;
        self.of_value.get(&value).copied()
    }

    /// Returns true if each side of a split gets a copy of a module.
    pub(super) fn is_copied(&self, module: Name) -> bool {
        self.shared.contains(&module) || self.layers.contains(&module)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Name> {
        self.of_value.values().copied()
    }

    /// Returns the name for the spans of a service that are in no module.
    pub(super) fn rest_of(&self, service: Name) -> Name {
        self.rests.get(&service).copied().unwrap_or(service)
    }

    /// Returns true for a path that is the only one of its services, so that it divides none of them.
    pub(super) fn is_whole_service(&self, module: &str) -> bool {
        let is_alone = |own: &ServiceModule| {
            self.reported
                .iter()
                .all(|other| other.service != own.service || other.name == module)
        };
        let mut own = self.reported.iter().filter(|own| own.name == module).peekable();
        self.by.as_ref().is_some_and(By::is_path) && own.peek().is_some() && own.all(is_alone)
    }

    /// Returns true if a name of the user selects a module.
    pub(super) fn selects(&self, name: &str, module: &str) -> bool {
        self.by.as_ref().is_some_and(|by| by.selects(name, module))
    }

    /// Returns what could be split off: these modules, and the paths under which several of them branch.
    pub(super) fn with_parents<'n>(&self, modules: &BTreeSet<&'n str>) -> BTreeSet<&'n str> {
        let mut below: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for module in modules
            .iter()
            .filter(|_| self.by.as_ref().is_some_and(By::is_path))
        {
            let mut path = *module;
            while let Some(parent) = without_last_segment(path) {
                below.entry(parent).or_default().insert(path);
                path = parent;
            }
        }
        below.retain(|parent, children| {
            children.len() > 1 && !modules.iter().all(|module| module.starts_with(parent))
        });
        modules.iter().copied().chain(below.into_keys()).collect()
    }
}

/// Fails if an attribute has no values or too many, or if it lacks a name of the request.
fn check(
    by: &By,
    values: &BTreeSet<&str>,
    unknown: Option<&String>,
    attributes: &[ModuleAttribute],
) -> Result<(), InvalidInput> {
    let key = by.as_str();
    let reason = if values.is_empty() {
        format!("no span has the attribute `{key}`; {}", offer(attributes))
    } else if values.len() > VALUES_MAX {
        format!("`{key}` has more than {VALUES_MAX} values; name another attribute with `--by`")
    } else if let Some(name) = unknown {
        let values = list(values);
        format!("no span has `{name}` in `{key}`; its values are {values}")
    } else {
        return Ok(());
    };
    Err(reason.into())
}

fn values_of<'s>(set: &'s SpanSet, by: &By) -> Values<'s> {
    let value = |record: &Record| {
        by.slot()
            .map_or(Some(record.facts.service), |slot| record.modules[slot])
    };
    let pairs: HashSet<_> = set
        .records
        .iter()
        .filter_map(|record| Some((record.facts.service, value(record)?)))
        .collect();
    let mut values = Values::new();
    for (service, value) in pairs {
        values
            .entry(set.names.text(service))
            .or_default()
            .insert(set.names.text(value));
    }
    values
}

/// Returns each value without the class at its end, unless that leaves a single package.
fn packages<'v>(by: &By, values: &BTreeSet<&'v str>) -> Vec<&'v str> {
    let package = |value: &&'v str| {
        let last = value.rsplit(SEPARATORS).next().unwrap_or_default();
        let is_class = by.is_path() && last.starts_with(|char: char| char.is_uppercase() || char == '(');
        without_last_segment(value).filter(|_| is_class).unwrap_or(value)
    };
    let packages = Vec::from_iter(values.iter().map(package));
    if packages.windows(2).all(|pair| pair[0] == pair[1]) {
        values.iter().copied().collect()
    } else {
        packages
    }
}

/// Returns the attributes that divide a service: the known ones, then others.
fn attributes(set: &SpanSet, candidates: &[(Values<'_>, By)]) -> Vec<ModuleAttribute> {
    let names: &Names = &set.names;
    let attribute = |by: &str, service: &str, modules: BTreeSet<&str>| ModuleAttribute {
        by: by.to_owned(),
        service: service.to_owned(),
        modules: modules
            .into_iter()
            .take(REPORTED_MAX)
            .map(str::to_owned)
            .collect(),
    };
    let mut attributes = Vec::new();
    for (values, by) in candidates.iter().filter(|(_, by)| *by != By::Service) {
        for (service, values) in values.iter().filter(|(_, values)| by.divides(values)) {
            attributes.push(attribute(
                by.as_str(),
                service,
                packages(by, values).into_iter().collect(),
            ));
        }
    }
    let others = set
        .offered()
        .filter(|(_, key, _)| set.request.by.as_deref() != Some(key));
    let mut others = Vec::from_iter(others.map(|(service, key, values)| {
        attribute(
            key,
            names.text(service),
            values.iter().map(|value| names.text(*value)).collect(),
        )
    }));
    others.sort_by(|a, b| (&a.by, &a.service).cmp(&(&b.by, &b.service)));
    attributes.extend(others);
    attributes
}

fn unknown_module(
    name: &str,
    attributes: &[ModuleAttribute],
    candidates: &[(Values<'_>, By)],
    is_recorded: bool,
) -> InvalidInput {
    let known = candidates
        .iter()
        .flat_map(|(values, _)| values.values().flatten());
    let near = suggest(name, known.copied())
        .filter(|near| *near != name)
        .map(|near| format!(" (did you mean `{near}`?)"))
        .unwrap_or_default();
    // `cleave record` has no `--by`.
    if is_recorded {
        let of_modules = candidates.iter().filter(|(_, by)| *by == By::Module);
        let modules: BTreeSet<&str> = of_modules
            .flat_map(|(values, _)| values.values().flatten())
            .copied()
            .collect();
        return invalid!(
            "the recording has no request that ran a module `{name}`{near}; its modules are {}",
            list(&modules)
        );
    }
    invalid!(
        "the traces have no module or service `{name}`{near}; {}",
        offer(attributes)
    )
}

/// Says which attributes the user can name.
fn offer(attributes: &[ModuleAttribute]) -> String {
    let describe = |attribute: &ModuleAttribute| {
        let modules = list(&attribute.modules);
        format!("`--by {}` in {} ({modules})", attribute.by, attribute.service)
    };
    if attributes.is_empty() {
        "no attribute divides a service, so start a span with `code.namespace` or `module.identifier` where a module is \
         entered"
            .to_owned()
    } else {
        format!("candidates are {}", list(attributes.iter().map(describe)))
    }
}
