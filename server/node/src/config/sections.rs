//! The sections of `cleave.toml`: name, parser and range of each key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use cleave_core::text::lookalike;
use cleave_db::Synchronous;
use cleave_runtime::engine::{INSTANCES_MAX, MEMORY_BYTES_MAX, TABLE_ELEMENTS_MAX};
use cleave_traces::otlp::export::parse_endpoint;
use cleave_traces::{SlowThreshold, TailSamplingPolicy};
use common::toml_document::values::{boolean, choice, fraction_ppm, integer, text};
use common::toml_document::{Located, Section, TomlDocument};
use protocol::api::placement::{Mode, Placement, REPLICAS_MAX};
use protocol::control::{InstancePolicy, Limits};
use protocol::transport::Delay;
use protocol::{
    Grants, HandlerName, HostGrant, InterfaceName, MachineName, TransportOptions, TransportSetting,
};

use super::{Affinity, Config, EdgeName, EdgeRule, HandlerRef, Problem, Via};
use super::{
    cluster, databases, dev, folders, ingress, listeners, policies, quantity, queues, settings, store,
};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(60 * 60);
pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Memory of an instance in bytes. A guest needs a few pages to start; the maximum is that of the engine's pool.
const MEMORY_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=MEMORY_BYTES_MAX;
/// Number of instances of a handler on one node.
const INSTANCES: std::ops::RangeInclusive<u32> = 1..=INSTANCES_MAX;
/// Table elements of an instance. Even a small guest has some tens of functions that are called by pointer.
const TABLES: std::ops::RangeInclusive<u32> = 100..=TABLE_ELEMENTS_MAX;
/// Size of the arguments of a host call in bytes: at least a log line, at most the largest memory.
const HOST_CALL_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=MEMORY_BYTES_MAX;
/// Concurrent calls to a handler on one node. Each waiting call keeps its arguments in memory.
const CONCURRENCY: std::ops::RangeInclusive<u32> = 1..=65_536;
/// Concurrent calls in one shared instance. More calls would only wait for each other.
const INSTANCE_CALLS: std::ops::RangeInclusive<u32> = 1..=1_024;
/// Number of instances of a handler that are kept ready without calls.
const WARM: std::ops::RangeInclusive<u32> = 0..=32;
/// Size of the trace store in bytes. Below 16 MiB, one busy second would replace the previous one.
const RETENTION_BYTES: std::ops::RangeInclusive<u64> = 16 << 20..=1 << 40;
/// Size of the log store in bytes.
const LOG_RETENTION_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 34;
/// Size of the objects of one handler in bytes.
const BLOB_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 40;

/// Reads the tail-sampling policy. If the section exists, only traces that match one of its keys are stored.
fn tail_sampling_policy(section: &mut Section<'_, '_>) -> TailSamplingPolicy {
    let mut policy = TailSamplingPolicy {
        errors: true,
        slower_than: None,
        sample_ppm: 0,
    };
    section.set("errors", &mut policy.errors, boolean);
    section.set("slower_than", &mut policy.slower_than, text(slower_than));
    section.set("share", &mut policy.sample_ppm, fraction_ppm);
    policy
}

fn slower_than(value: &str) -> Result<Option<SlowThreshold>, String> {
    if value == "p99" {
        return Ok(Some(SlowThreshold::P99));
    }
    match quantity::duration(Duration::ZERO..=HOUR)(value) {
        Ok(limit) => Ok(Some(SlowThreshold::Fixed(limit))),
        Err(error) => Err(format!("{error}, or `p99`")),
    }
}

/// Parses a complete configuration file.
pub(super) fn read(file: &str) -> Result<Config, Vec<Problem>> {
    read_document(file, |root| {
        let mut config = Config::default();
        placement(root, &mut config);
        databases::read(root, &mut config);
        handlers(root, &mut config);
        edges(root, &mut config);
        policies::read(root, &mut config.policies);
        interfaces(root, &mut config);
        super::services::read(root, &mut config);
        super::grpc::read_public(root, &mut config);
        listeners(root, &mut config);
        super::websocket::read(root, &mut config.websocket);
        otlp(root, &mut config);
        if let Some(mut section) = root.section("traces") {
            let traces = &mut config.traces;
            section.set("sampling", &mut traces.sampling, text(str::parse));
            section.set("arguments", &mut traces.arguments, boolean);
            section.set(
                "retention",
                &mut traces.retention.bytes,
                text(quantity::bytes(RETENTION_BYTES)),
            );
            section.set(
                "retention_age",
                &mut traces.retention.age,
                text(quantity::duration(MINUTE..=YEAR)),
            );
            if let Some(mut section) = section.section("keep") {
                traces.retention.tail_sampling = tail_sampling_policy(&mut section);
                section.report_unknown_keys();
            }
            section.report_unknown_keys();
        }
        if let Some(mut section) = root.section("logs") {
            let retention = &mut config.logs.retention;
            section.set("retention", retention, text(quantity::bytes(LOG_RETENTION_BYTES)));
            section.report_unknown_keys();
        }
        queues::read(root, &mut config);
        if let Some(mut section) = root.section("state") {
            let words = [("normal", Synchronous::Normal), ("full", Synchronous::Full)];
            section.set("synchronous", &mut config.state.synchronous, choice(&words));
            section.report_unknown_keys();
        }
        if let Some(mut section) = root.section("blobs") {
            let max_bytes = &mut config.blobs.max_bytes;
            section.set("max_bytes", max_bytes, text(quantity::bytes(BLOB_BYTES)));
            section.report_unknown_keys();
        }
        if let Some(mut section) = root.section("code") {
            let former = &mut config.code.former_versions;
            section.set("former_versions", former, integer(0..=1_000));
            section.report_unknown_keys();
        }
        cluster::read(root, &mut config);
        store::read(root, &mut config);
        settings::read_tls(root, &mut config);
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
            root.report("the file has no placement; write `[placement]` with a `mode`".to_owned());
        }
        let mut config = Config::default();
        placement(root, &mut config);
        for (name, mut section) in root.sections("edge") {
            let options = transport_settings(&mut section);
            section.report_unknown_keys();
            match edge_name(&name.value) {
                Ok(edge) => _ = config.placement.edges.insert(edge, options),
                Err(reason) => section.report_at(&name, reason),
            }
        }
        config.placement
    })
}

/// Returns the key of an edge as `Problem` shows it.
pub(super) fn edge_key(edge: &EdgeName) -> String {
    format!("edge.\"{edge}\"")
}

fn placement(root: &mut Section<'_, '_>, config: &mut Config) {
    let Some(mut section) = root.section("placement") else {
        return;
    };
    let words = [
        ("together", Mode::Together),
        ("apart", Mode::Apart),
        ("groups", Mode::Groups),
    ];
    let mode = section.find("mode", choice(&words));
    let groups = section.nested_lists("groups", text(handler_name));
    let mut first_lines = BTreeMap::new();
    for member in groups.iter().flatten() {
        if let Some(line) = first_lines.insert(member.value.clone(), member.line) {
            let reason = format!("already in a group on line {line}; a handler is in one group");
            section.report_at(member, reason);
        }
        add_handler_ref(config, member, member.value.clone());
    }
    config.placement.groups = groups
        .into_iter()
        .map(|group| group.into_iter().map(|member| member.value).collect())
        .collect();
    let options = transport_settings(&mut section);
    config.placement = std::mem::take(&mut config.placement).with_transport_options(options);
    if let Some(mode) = mode {
        config.placement.mode = mode.value;
        let filled = config.placement.groups.iter().any(|group| !group.is_empty());
        if mode.value == Mode::Groups && !filled {
            section.report_at(&mode, "needs `groups` with at least one handler".to_owned());
        }
    }
    section.report_unknown_keys();
}

/// Reads the transport options of a placement or of an edge.
fn transport_settings(section: &mut Section<'_, '_>) -> TransportOptions {
    let value = |found: Option<Located<Delay>>| found.map(|found| found.value);
    TransportOptions {
        transport: section
            .find("transport", text(TransportSetting::parse))
            .map(|found| found.value),
        delay: value(section.find("delay", text(str::parse))),
        jitter: value(section.find("jitter", text(str::parse))),
        loss: section.find("loss", text(str::parse)).map(|found| found.value),
        bandwidth: section
            .find("bandwidth", text(str::parse))
            .map(|found| found.value),
    }
}

fn handlers(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("handler") {
        let replicas = section.find("replicas", integer(1..=REPLICAS_MAX));
        let affinity = section.find("affinity", text(parameter));
        let machines = section.names("machines", text(machine_name));
        let limits = limits(&mut section);
        let keep_prefix = section
            .find("keep_prefix", boolean)
            .is_some_and(|found| found.value);
        let grants = grants(&mut section, config);
        let settings = settings::read_handler(&mut section);
        let files = folders::read_only(&mut section);
        let wit = section.find("wit", text(|folder| Ok(folder.to_owned())));
        section.report_unknown_keys();
        match handler_name(&name.value) {
            Ok(handler) => {
                add_handler_ref(config, &name, handler.clone());
                if let Some(replicas) = replicas.filter(|found| found.value > 1) {
                    config.placement.replicas.insert(handler.clone(), replicas.value);
                }
                if let Some(Located { value, line, .. }) = affinity {
                    config.affinities.insert(
                        handler.clone(),
                        Affinity {
                            parameter: value,
                            line,
                        },
                    );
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
                if !files.is_empty() {
                    config.files.insert(handler.clone(), files);
                }
                if let Some(folder) = wit.filter(|found| !found.value.is_empty()) {
                    config.wit_folders.insert(handler.clone(), folder.value.into());
                }
                if keep_prefix {
                    config.ingress.keep_prefix.insert(handler.clone());
                }
                config.handlers.insert(handler, limits);
            }
            Err(reason) => section.report_at(&name, reason),
        }
    }
}

fn limits(section: &mut Section<'_, '_>) -> Limits {
    let mut limits = Limits::default();
    section.set(
        "memory",
        &mut limits.memory_bytes_max,
        text(quantity::bytes(MEMORY_BYTES)),
    );
    section.set("tables", &mut limits.table_elements_max, integer(TABLES));
    section.set(
        "host_call_bytes",
        &mut limits.host_call_bytes_max,
        text(quantity::bytes(HOST_CALL_BYTES)),
    );
    section.set("instances", &mut limits.instances_max, integer(INSTANCES));
    section.set("concurrency", &mut limits.calls_max, integer(CONCURRENCY));
    let policies = [
        ("pooled", InstancePolicy::Pooled),
        ("fresh", InstancePolicy::Fresh),
        ("shared", InstancePolicy::Shared),
    ];
    limits.policy = section.find("policy", choice(&policies)).map(|found| found.value);
    section.set(
        "instance_calls",
        &mut limits.instance_calls_max,
        integer(INSTANCE_CALLS),
    );
    section.set("warm", &mut limits.warm, integer(WARM));
    if let Some(timeout) = section.find("timeout", text(quantity::duration(MILLISECOND..=HOUR))) {
        limits.timeout_ms = Some(timeout.value.as_millis() as u64);
    }
    let wait_max = section.find("max_wait", text(quantity::duration(MILLISECOND..=HOUR)));
    limits.wait_ms_max = wait_max.map(|found| found.value.as_millis() as u64);
    limits
}

fn grants(section: &mut Section<'_, '_>, config: &Config) -> Grants {
    let interface = |name: &str| InterfaceName::parse(name).map_err(|error| error.to_string());
    let host = |name: &str| HostGrant::parse(name).map_err(|error| error.to_string());
    // An invalid entry is reported and left out of the list, so that no mistake grants more access.
    let is_restricted = section.has("interfaces");
    let interfaces = section.names("interfaces", text(interface));
    Grants {
        interfaces: is_restricted.then_some(interfaces),
        queues: section.names("queues", text(queues::queue_name)),
        topics: section.names("topics", text(queues::queue_name)),
        hosts: section.names("hosts", text(host)),
        temp_folder: folders::writable(section, "temp_folder", "/tmp"),
        data_folder: folders::writable(section, "data_folder", "/data"),
        sockets: section.names("sockets", text(socket)),
        databases: databases::granted(section, config),
        ..Grants::default()
    }
}

/// Parses an entry of `sockets`.
fn socket(address: &str) -> Result<HostGrant, String> {
    let grant = HostGrant::parse(address)
        .ok()
        .filter(|grant| grant.port().is_some());
    grant.ok_or_else(|| {
        "not a host with a port; write \"db.example.org:5432\", \"*.example.org:5432\" or \"127.0.0.1:6379\"".to_owned()
    })
}

fn edges(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("edge") {
        let mut rule = EdgeRule::default();
        let words = [("call", Via::Call), ("queue", Via::Queue)];
        let via = section.find("via", choice(&words));
        rule.via = via.as_ref().map_or(rule.via, |found| found.value);
        let tries = section.find("tries", integer(1..=100));
        let backoff = section.find("backoff", text(quantity::duration(MILLISECOND..=DAY)));
        let timeout = section.find("timeout", text(quantity::duration(MILLISECOND..=HOUR)));
        // If the value of `via` is invalid, it was perhaps meant as `queue`.
        if rule.via == Via::Call && (via.is_some() || !section.has("via")) {
            let without_effect = "has an effect only with `via = \"queue\"`; add that or remove the key";
            tries
                .iter()
                .for_each(|found| section.report_at(found, without_effect.to_owned()));
            backoff
                .iter()
                .for_each(|found| section.report_at(found, without_effect.to_owned()));
        }
        rule.tries = tries.map_or(rule.tries, |found| found.value);
        rule.backoff = backoff.map_or(rule.backoff, |found| found.value);
        rule.timeout = timeout.map(|found| found.value);
        let options = transport_settings(&mut section);
        rule.policy = policies::read_edge(&mut section, config);
        section.report_unknown_keys();
        if rule.via == Via::Queue {
            let reason = "has no effect with `via = \"queue\"`, which has `tries` and `backoff`; remove one of the two";
            let items = policies::EDGE_KEYS.iter().filter_map(|key| section.item(key));
            items.for_each(|item| item.report(reason));
        }
        let edge = match name.value.parse::<EdgeName>() {
            Ok(edge) if edge.caller != HandlerName::ingress() => edge_name(&name.value),
            Ok(_) if rule.via == Via::Queue || !options.is_empty() => {
                Err("the calls of `ingress` can have only policies and a `timeout`".to_owned())
            }
            other => other,
        };
        match edge {
            Ok(edge) => {
                config.handler_refs.push(HandlerRef {
                    line: name.line,
                    key: edge_key(&edge),
                    value: None,
                    handler: edge.caller.clone(),
                });
                if !options.is_empty() {
                    config.placement.edges.insert(edge.clone(), options);
                }
                if config.edges.insert(edge, rule).is_some() {
                    section.report_at(&name, "this edge is already defined".to_owned());
                }
            }
            Err(reason) => section.report_at(&name, reason),
        }
    }
}

fn interfaces(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("interface") {
        let handler = section.find("handler", text(handler_name));
        section.report_unknown_keys();
        match InterfaceName::parse(&name.value) {
            Ok(interface) => {
                if let Some(handler) = handler {
                    add_handler_ref(config, &handler, handler.value.clone());
                    config.interfaces.insert(interface, handler.value);
                }
            }
            Err(error) => section.report_at(&name, error.to_string()),
        }
    }
}

fn listeners(root: &mut Section<'_, '_>, config: &mut Config) {
    let ingress = ingress::read(root, config);
    if let Some(mut section) = root.section("ui") {
        let ui = section.find("listen", text(listeners::address));
        config.ui.listen = ui.as_ref().map_or(config.ui.listen, |found| found.value);
        config.ui.certificate = listeners::certificate(&mut section);
        listeners::ui_proxies(&mut section, &mut config.ui);
        section.report_unknown_keys();
        if let Some(found) = ui.as_ref().or(ingress.as_ref()) {
            refuse_one_port(&section, found, config);
        }
    } else if let Some(found) = &ingress {
        refuse_one_port(root, found, config);
    }
}

fn otlp(root: &mut Section<'_, '_>, config: &mut Config) {
    let Some(mut section) = root.section("otlp") else {
        return;
    };
    let taken = [config.ui.listen, config.ingress.listen];
    let mut addresses = Vec::new();
    for key in ["listen", "grpc"] {
        let found = section.find(key, text(listeners::loopback_address));
        let mut others = taken.iter().chain(&addresses);
        if let Some(found) = &found
            && others.any(|other| listeners::collide(*other, found.value))
        {
            section.report_at(
                found,
                "another listener has this address; give each its own port".to_owned(),
            );
        }
        addresses.extend(found.map(|found| found.value));
        match key {
            "listen" => config.otlp.listen = addresses.last().copied(),
            _ => config.otlp.grpc = addresses.get(usize::from(config.otlp.listen.is_some())).copied(),
        }
    }
    if let Some(found) = section.find("export", text(parse_endpoint)) {
        let port = found.value.port_u16();
        if config
            .otlp
            .listen
            .is_some_and(|own| Some(own.port()) == port && is_local(&found.value))
        {
            section.report_at(
                &found,
                "this is the address on which Cleave receives spans; set another collector".to_owned(),
            );
        }
        config.otlp.export = Some(found.value);
    }
    section.report_unknown_keys();
}

fn is_local(uri: &http::Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Reports an address that both listeners use. Otherwise, binding the second one would fail with a less helpful
/// message.
fn refuse_one_port(section: &Section<'_, '_>, found: &Located<SocketAddr>, config: &Config) {
    if listeners::collide(config.ui.listen, config.ingress.listen) {
        let reason = "`ui` and `ingress` cannot share an address; give each its own port";
        section.report_at(found, reason.to_owned());
    }
}

pub(super) fn add_handler_ref<T>(config: &mut Config, found: &Located<T>, handler: HandlerName) {
    config.handler_refs.push(HandlerRef {
        line: found.line,
        key: found.key.clone(),
        value: found.written.clone(),
        handler,
    });
}

pub(super) fn handler_name(name: &str) -> Result<HandlerName, String> {
    let handler = HandlerName::parse(name).map_err(|error| error.to_string())?;
    if handler.is_reserved() {
        return Err(format!(
            "`{name}` is a reserved name; choose another name for the handler"
        ));
    }
    Ok(handler)
}

fn machine_name(name: &str) -> Result<MachineName, String> {
    MachineName::parse(name).map_err(|error| error.to_string())
}

/// Parses a parameter name, as in a WIT file.
fn parameter(name: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(plain) {
        Ok(name.to_owned())
    } else {
        Err("not a parameter name; write it as in the WIT file, e.g. \"user-id\"".to_owned())
    }
}

fn edge_name(name: &str) -> Result<EdgeName, String> {
    let edge: EdgeName = name.parse()?;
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
        None if message.contains("boolean") => format!("not TOML: {message}; text goes in quotes"),
        None => format!("not TOML: {message}"),
    }
}
