//! The sections of `cleave.toml`: name, parser and range of each key.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use cleave_common::text::lookalike;
use cleave_common::toml_document::values::{boolean, choice, fraction_ppm, integer, path, text};
use cleave_common::toml_document::{Located, Section, TomlDocument};
use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::placement::{Mode, Placement, REPLICAS_MAX};
use cleave_protocol::control::{InstancePolicy, Limits};
use cleave_protocol::{
    EdgeName, EdgePattern, Grants, HandlerName, HostGrant, InterfaceName, InvalidInput, MachineName,
    QueueName, TransportOptions, TransportSetting, invalid,
};
use cleave_runtime::engine::{INSTANCES_MAX, MEMORY_BYTES_MAX, TABLE_ELEMENTS_MAX};
use cleave_spans::otlp::export::parse_endpoint;
use cleave_sqlite::Synchronous;
use cleave_traces::{SlowThreshold, TailSamplingPolicy};

use super::quantity::{bytes, duration, duration_within, milliseconds};
use super::{Config, EdgeRule, Problem, Traces};
use super::{
    cluster, databases, dev, folders, grpc, ingress, listeners, policies, queues, services, settings, store,
    websocket,
};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(60 * 60);
pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Time that a call to a handler can take or wait, in milliseconds: up to an hour.
const CALL_MS: RangeInclusive<u64> = 1..=3_600_000;

/// Parses a complete configuration file.
pub(super) fn read(file: &str) -> Result<Config, Vec<Problem>> {
    read_document(file, |root| {
        let mut config = Config::default();
        root.read_table("placement", |section| placement(section, &mut config));
        databases::read(root, &mut config);
        handlers(root, &mut config);
        edges(root, &mut config);
        root.read_table("policies", |section| {
            policies::read(section, &mut config.policies)
        });
        interfaces(root, &mut config);
        services::read(root, &mut config);
        grpc::read_public(root, &mut config);
        ingress_and_ui(root, &mut config);
        ingress::check_private_root(root, &config);
        root.read_table("websocket", |section| websocket::read(section, &mut config));
        root.read_table("otlp", |section| otlp(section, &mut config));
        root.read_table("traces", |section| traces(section, &mut config.traces));
        root.read_table("logs", |section| {
            section.set("retention", &mut config.logs.retention, bytes(1 << 20..=1 << 34));
        });
        queues::read(root, &mut config);
        root.read_table("state", |section| {
            let words = [("normal", Synchronous::Normal), ("full", Synchronous::Full)];
            section.set("synchronous", &mut config.state.synchronous, choice(&words));
        });
        root.read_table("blobs", |section| {
            section.set("max_bytes", &mut config.blobs.max_bytes, bytes(1 << 20..=1 << 40));
        });
        root.read_table("code", |section| {
            section.set(
                "former_versions",
                &mut config.code.former_versions,
                integer(0..=1_000),
            );
        });
        root.read_table("cluster", |section| cluster::read(section, &mut config.cluster));
        config.store = store::read(root);
        root.read_table("tls", |section| settings::read_tls(section, &mut config.tls));
        config.dev = dev::read(root);
        folders::check_local_data(root, &mut config);
        config.handler_refs.sort_by_key(|handler_ref| handler_ref.line);
        config
    })
}

/// Parses a file that has only `[placement]` and the transport options of edges.
pub(super) fn read_placement(file: &str) -> Result<Placement, Vec<Problem>> {
    read_document(file, |root| {
        if root.items().next().is_none() {
            root.report("the file has no placement; write `[placement]` with a `mode`");
        }
        let mut config = Config::default();
        root.read_table("placement", |section| placement(section, &mut config));
        for (name, mut section) in root.sections("edge") {
            let options = transport_settings(&mut section);
            section.report_unknown_keys();
            if let Some(edge) = section.check(edge_name(name)) {
                config.placement.edges.insert(edge, options);
            }
        }
        config.placement
    })
}

/// Returns the key of an edge as `Problem` shows it.
pub(super) fn edge_key(edge: &EdgePattern) -> String {
    format!("edge.\"{edge}\"")
}

fn placement(section: &mut Section<'_, '_>, config: &mut Config) {
    let mut placement = Placement::default();
    section.set("mode", &mut placement.mode, choice(&Mode::WORDS));
    let mut first_lines = BTreeMap::new();
    for group in section.nested_lists("groups", text(handler_name)) {
        for member in &group {
            if let Some(line) = first_lines.insert(member.value.clone(), member.line) {
                section.report_at(
                    member,
                    format!("already in a group on line {line}; a handler is in one group"),
                );
            }
        }
        placement
            .groups
            .push(group.iter().map(|member| member.value.clone()).collect());
        config.handler_refs.extend(group);
    }
    config.placement = placement.with_transport_options(transport_settings(section));
    if config.placement.mode == Mode::Groups && first_lines.is_empty() {
        section.refuse("mode", "needs `groups` with at least one handler");
    }
}

/// Reads the transport options of a placement or of an edge.
fn transport_settings(section: &mut Section<'_, '_>) -> TransportOptions {
    TransportOptions {
        transport: section.get("transport", text(TransportSetting::parse)),
        delay: section.get("delay", text(str::parse)),
        jitter: section.get("jitter", text(str::parse)),
        loss: section.get("loss", text(str::parse)),
        bandwidth: section.get("bandwidth", text(str::parse)),
    }
}

fn handlers(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("handler") {
        let replicas = section.get("replicas", integer(1..=REPLICAS_MAX)).unwrap_or(1);
        let affinity = section.find("affinity", text(parameter));
        let machines = section.names("machines", text(MachineName::parse));
        let limits = limits(&mut section);
        let keep_prefix = section.get("keep_prefix", boolean).unwrap_or(false);
        let is_private = section.get("private", boolean).unwrap_or(false);
        let grants = grants(&mut section, config);
        let settings = settings::read_handler(&mut section);
        let files = folders::read_only(&mut section);
        let wit = section.get("wit", path).unwrap_or_default();
        section.report_unknown_keys();
        let Some(handler) = section.check(handler_name(name)) else {
            continue;
        };
        config.handler_refs.push(section.locate(handler.clone()));
        if replicas > 1 {
            config.placement.replicas.insert(handler.clone(), replicas);
        }
        if let Some(affinity) = affinity {
            config.affinities.insert(handler.clone(), affinity);
        }
        if !machines.is_empty() {
            config.machines.insert(handler.clone(), machines);
        }
        if grants != Grants::default() {
            config.grants.insert(handler.clone(), grants);
        }
        if !settings.is_empty() {
            config.settings.insert(handler.clone(), settings);
        }
        if !wit.as_os_str().is_empty() {
            config.wit_folders.insert(handler.clone(), wit);
        }
        if keep_prefix {
            config.ingress.keep_prefix.insert(handler.clone());
        }
        if is_private {
            config.ingress.private.insert(handler.clone());
        }
        let is_about_its_place = |key| {
            matches!(
                key,
                "replicas" | "affinity" | "machines" | "keep_prefix" | "private" | "wit"
            )
        };
        if !section.items().all(|(key, _)| is_about_its_place(key)) {
            config.with_terms.insert(handler.clone());
        }
        config.files.insert(handler.clone(), files);
        config.handlers.insert(handler, limits);
    }
}

fn limits(section: &mut Section<'_, '_>) -> Limits {
    let policies = [
        ("pooled", InstancePolicy::Pooled),
        ("fresh", InstancePolicy::Fresh),
        ("shared", InstancePolicy::Shared),
    ];
    let mut limits = Limits::default();
    // A guest needs a few pages to start; the maximum is that of the engine's pool.
    section.set(
        "memory",
        &mut limits.memory_bytes_max,
        bytes(1 << 20..=MEMORY_BYTES_MAX),
    );
    // Even a small guest has some tens of functions that are called by pointer.
    section.set(
        "tables",
        &mut limits.table_elements_max,
        integer(100..=TABLE_ELEMENTS_MAX),
    );
    // At least a log line, at most the largest memory.
    section.set(
        "host_call_bytes",
        &mut limits.host_call_bytes_max,
        bytes(64 << 10..=MEMORY_BYTES_MAX),
    );
    section.set("instances", &mut limits.instances_max, integer(1..=INSTANCES_MAX));
    // Each waiting call keeps its arguments in memory.
    section.set("concurrency", &mut limits.calls_max, integer(1..=65_536));
    limits.policy = section.get("policy", choice(&policies));
    // More calls in one shared instance would only wait for each other.
    section.set(
        "instance_calls",
        &mut limits.instance_calls_max,
        integer(1..=1_024),
    );
    section.set("warm", &mut limits.warm, integer(0..=32));
    limits.timeout_ms = section.get("timeout", milliseconds(CALL_MS));
    limits.wait_ms_max = section.get("max_wait", milliseconds(CALL_MS));
    limits
}

fn grants(section: &mut Section<'_, '_>, config: &Config) -> Grants {
    // An invalid entry is reported and left out of the list, so that no mistake grants more access.
    let is_restricted = section.has("interfaces");
    let interfaces = section.names("interfaces", text(InterfaceName::parse));
    Grants {
        interfaces: is_restricted.then_some(interfaces),
        queues: section.names("queues", text(QueueName::parse)),
        topics: section.names("topics", text(QueueName::parse)),
        hosts: section.names("hosts", text(HostGrant::parse)),
        temp_folder: folders::writable(section, "temp_folder", "/tmp"),
        data_folder: folders::writable(section, "data_folder", "/data"),
        sockets: section.names("sockets", text(socket)),
        databases: databases::granted(section, config),
        ..Grants::default()
    }
}

/// Parses an entry of `sockets`.
fn socket(address: &str) -> Result<HostGrant, InvalidInput> {
    let grant = HostGrant::parse(address)
        .ok()
        .filter(|grant| grant.port().is_some());
    grant.ok_or_else(|| {
        invalid!("not a host with a port; write \"db.example.org:5432\", \"*.example.org:5432\" or \"127.0.0.1:6379\"")
    })
}

fn edges(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("edge") {
        let mut rule = EdgeRule::default();
        let words = [("call", Delivery::Call), ("queue", Delivery::Queue)];
        let via = section.get("via", choice(&words));
        rule.via = via.unwrap_or(Delivery::Call);
        section.set("tries", &mut rule.tries, integer(1..=100));
        section.set("backoff", &mut rule.backoff, duration(MILLISECOND..=DAY));
        rule.timeout = section.get("timeout", duration(MILLISECOND..=HOUR));
        // If the value of `via` is invalid, it was perhaps meant as `queue`.
        if via == Some(Delivery::Call) || !section.has("via") {
            let reason = "has an effect only with `via = \"queue\"`; add that or remove the key";
            section.refuse("tries", reason);
            section.refuse("backoff", reason);
        }
        let provider = section.find("handler", text(handler_name));
        let options = transport_settings(&mut section);
        rule.policy = policies::read_edge(&mut section, config);
        section.report_unknown_keys();
        if rule.via == Delivery::Queue {
            let reason = "has no effect with `via = \"queue\"`, which has `tries` and `backoff`; remove one of the two";
            let items = policies::EDGE_KEYS.iter().filter_map(|key| section.item(key));
            items.for_each(|item| item.report(reason));
        }
        let edge = match name.parse::<EdgePattern>() {
            Ok(edge) if edge.caller != HandlerName::ingress() => edge_name(name),
            Ok(_) if rule.via == Delivery::Queue || !options.is_empty() => {
                Err("the calls of `ingress` can have only policies and a `timeout`".into())
            }
            other => other,
        };
        let Some(edge) = section.check(edge) else {
            continue;
        };
        config.handler_refs.push(Located {
            key: edge_key(&edge),
            ..section.locate(edge.caller.clone())
        });
        if let Some(provider) = provider
            && let Some(name) = section.check(edge_of_provider(&edge, &provider.value))
        {
            config.providers.insert(name, provider.value.clone());
            config.handler_refs.push(provider);
        }
        if !options.is_empty() {
            config.placement.edges.insert(edge.clone(), options);
        }
        let earlier = match edge.name().filter(|_| edge.callee().is_none()) {
            Some(name) => config.edges.insert(name, rule),
            None => config.edges_by_callee.insert(edge, rule),
        };
        if earlier.is_some() {
            section.report("this edge is already defined");
        }
    }
}

/// Returns the name of an edge that can be given a provider.
fn edge_of_provider(edge: &EdgePattern, provider: &HandlerName) -> Result<EdgeName, InvalidInput> {
    match edge.name().filter(|_| edge.callee().is_none()) {
        Some(name) if name.caller == HandlerName::ingress() || name.is_http() => Err(invalid!(
            "`handler` chooses the provider of an import; routes and host names choose that of a request"
        )),
        Some(name) if name.caller == *provider => Err(invalid!("`{provider}` cannot be its own `handler`")),
        Some(name) => Ok(name),
        None => Err(invalid!(
            "`handler` needs the edge with its interface and without a callee, as in \"checkout -> shop:email/email\""
        )),
    }
}

fn interfaces(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("interface") {
        let handler = section.find("handler", text(handler_name));
        section.report_unknown_keys();
        if let Some(interface) = section.check(InterfaceName::parse(name))
            && let Some(handler) = handler
        {
            config.interfaces.insert(interface, handler.value.clone());
            config.handler_refs.push(handler);
        }
    }
}

/// Reports an address that both listeners use. Otherwise, binding the second one would fail with a less helpful
/// message.
fn ingress_and_ui(root: &mut Section<'_, '_>, config: &mut Config) {
    let ingress = root.read_table("ingress", |section| ingress::read(section, config));
    let ui = root.read_table("ui", |section| listeners::read_ui(section, &mut config.ui));
    if let Some(address) = ui.flatten().or_else(|| ingress.flatten())
        && listeners::collide(config.ui.listen, config.ingress.listen)
    {
        root.report_at(
            &address,
            "`ui` and `ingress` cannot share an address; give each its own port",
        );
    }
}

fn otlp(section: &mut Section<'_, '_>, config: &mut Config) {
    let otlp = &mut config.otlp;
    let mut taken = vec![config.ui.listen, config.ingress.listen];
    let mut listener = |key| {
        let address = section.get(key, text(listeners::loopback_address))?;
        if taken.iter().any(|other| listeners::collide(*other, address)) {
            section.refuse(key, "another listener has this address; give each its own port");
        }
        taken.push(address);
        Some(address)
    };
    otlp.listen = listener("listen");
    otlp.grpc = listener("grpc");
    otlp.export = section.get("export", text(parse_endpoint));
    if let (Some(own), Some(collector)) = (otlp.listen, &otlp.export)
        && collector.port_u16() == Some(own.port())
        && is_local(collector)
    {
        section.refuse(
            "export",
            "this is the address on which Cleave receives spans; set another collector",
        );
    }
}

pub(super) fn is_local(uri: &http::Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn traces(section: &mut Section<'_, '_>, traces: &mut Traces) {
    let retention = &mut traces.retention;
    section.set("sampling", &mut traces.sampling, text(str::parse));
    section.set("arguments", &mut traces.arguments, boolean);
    // Below 16 MiB, one busy second would replace the previous one.
    section.set("retention", &mut retention.bytes, bytes(16 << 20..=1 << 40));
    section.set("retention_age", &mut retention.age, duration(MINUTE..=YEAR));
    // If this table exists, only traces that match one of its keys are stored.
    section.read_table("keep", |keep| {
        retention.tail_sampling = TailSamplingPolicy {
            errors: keep.get("errors", boolean).unwrap_or(true),
            slower_than: keep.get("slower_than", text(slower_than)),
            sample_ppm: keep.get("share", fraction_ppm).unwrap_or(0),
        };
    });
}

fn slower_than(value: &str) -> Result<SlowThreshold, InvalidInput> {
    if value == "p99" {
        return Ok(SlowThreshold::P99);
    }
    duration_within(value, &(Duration::ZERO..=HOUR))
        .map(SlowThreshold::Fixed)
        .map_err(|error| invalid!("{error}, or `p99`"))
}

/// Refuses `key` if the section lacks the key `needed`.
pub(super) fn refuse_without(section: &Section<'_, '_>, key: &str, needed: &str) {
    if !section.has(needed) {
        let reason = format!("has an effect only with `{needed}`; add that or remove the key");
        section.refuse(key, reason);
    }
}

pub(super) fn handler_name(name: &str) -> Result<HandlerName, InvalidInput> {
    let handler = HandlerName::parse(name).map_err(|error| error.to_string())?;
    if handler.is_reserved() {
        return Err(invalid!(
            "`{name}` is a reserved name; choose another name for the handler"
        ));
    }
    Ok(handler)
}

/// Parses a parameter name, as in a WIT file.
fn parameter(name: &str) -> Result<String, InvalidInput> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(plain) {
        Ok(name.to_owned())
    } else {
        Err(invalid!(
            "not a parameter name; write it as in the WIT file, e.g. \"user-id\""
        ))
    }
}

fn edge_name(name: &str) -> Result<EdgePattern, InvalidInput> {
    let edge: EdgePattern = name.parse()?;
    handler_name(edge.caller.as_str())?;
    Ok(edge)
}

/// Parses `text` and passes its root table to `walk`. Returns all problems, sorted by line.
fn read_document<'i, T>(
    text: &'i str,
    walk: impl FnOnce(&mut Section<'_, 'i>) -> T,
) -> Result<T, Vec<Problem>> {
    let document = TomlDocument::parse(text);
    let mut root = document.root();
    let value = walk(&mut root);
    root.report_unknown_keys();
    let problems = document.into_problems(syntax_error);
    if problems.is_empty() { Ok(value) } else { Err(problems) }
}

/// Describes the syntax error of a line. The TOML parser takes an unquoted word for a boolean, so its message needs a
/// hint.
fn syntax_error(message: &str, line: &str) -> String {
    let message = message.replace('\n', ", ");
    match lookalike(line) {
        Some(hint) => format!("not TOML: {hint}"),
        None if message.contains("boolean") => format!("not TOML: {message}; strings go in quotes"),
        None => format!("not TOML: {message}"),
    }
}
