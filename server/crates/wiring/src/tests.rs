//! Tests of import resolution, with components from WebAssembly text.

use std::fmt::Write as _;

use cleave_runtime::engine::EngineKind;
use wasmtime::Engine;
use wasmtime::component::Component;

use super::*;

const CART: &str = "shop:cart/cart@0.1.0";
const EMAIL: &str = "shop:email/email@0.1.0";
/// The signature of a function that returns a constant.
const U32_SIGNATURE: &str = r#"(param "x" u32) (result u32)"#;
/// The same with another parameter type.
const U64_SIGNATURE: &str = r#"(param "x" u64) (result u32)"#;

/// Returns a component that imports and exports a function `f` with the given signature in each interface.
fn component(imports: &[(&str, &str)], exports: &[(&str, &str)]) -> Vec<u8> {
    let mut text = String::from("(component ");
    for (interface, signature) in imports {
        let _ = write!(
            text,
            r#"(import "{interface}" (instance (export "f" (func {signature}))))"#
        );
    }
    for (index, (interface, signature)) in exports.iter().enumerate() {
        let core = if *signature == U64_SIGNATURE { "i64 " } else { "i32 " };
        let core = core.repeat(signature.matches("(param").count());
        let _ = write!(
            text,
            r#"(core module $m{index} (func (export "f") (param {core}) (result i32) i32.const 7))
            (core instance $c{index} (instantiate $m{index}))
            (func $f{index} {signature} (canon lift (core func $c{index} "f")))
            (instance $i{index} (export "f" (func $f{index})))
            (export "{interface}" (instance $i{index}))"#
        );
    }
    text.push(')');
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

fn interface(text: &str) -> InterfaceName {
    InterfaceName::parse(text).unwrap()
}

fn artifact(wasm: &[u8]) -> Arc<Artifact> {
    let engine = Engine::default();
    let compiled = Component::from_binary(&engine, wasm).unwrap();
    Arc::new(Artifact::from_component(
        &engine,
        EngineKind::Sync,
        compiled,
        String::new(),
    ))
}

fn exports(interfaces: &[&str]) -> Arc<Artifact> {
    let interfaces: Vec<_> = interfaces
        .iter()
        .map(|interface| (*interface, U32_SIGNATURE))
        .collect();
    artifact(&component(&[], &interfaces))
}

fn needs(imports: &[&str], interfaces: &[&str]) -> Arc<Artifact> {
    let imports: Vec<_> = imports
        .iter()
        .map(|interface| (*interface, U32_SIGNATURE))
        .collect();
    let interfaces: Vec<_> = interfaces
        .iter()
        .map(|interface| (*interface, U32_SIGNATURE))
        .collect();
    artifact(&component(&imports, &interfaces))
}

fn known<const N: usize>(handlers: [(&str, Arc<Artifact>); N]) -> Artifacts {
    handlers
        .into_iter()
        .map(|(handler, artifact)| (name(handler), artifact))
        .collect()
}

fn preferring(interfaces: [(InterfaceName, HandlerName); 1]) -> Wiring {
    Wiring {
        interfaces: interfaces.into(),
        ..Wiring::default()
    }
}

fn served_by(resolution: &Resolution, importer: &str, import: &str) -> Option<String> {
    let callee = resolution.served_by.get(&(name(importer), interface(import)))?;
    Some(callee.to_string())
}

/// Returns the handlers with missing imports.
fn affected(resolution: &Resolution) -> Vec<&str> {
    resolution.missing.keys().map(HandlerName::as_str).collect()
}

fn warnings(resolution: &Resolution, handler: &str) -> String {
    resolution
        .warnings
        .get(&name(handler))
        .map(|lines| lines.join("\n"))
        .unwrap_or_default()
}

#[test]
fn prefers_configured_then_first_provider() {
    let handlers = known([
        ("checkout", needs(&[CART], &[])),
        ("basket", exports(&[CART])),
        ("cart", exports(&[CART])),
    ]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert_eq!(
        served_by(&resolution, "checkout", CART).as_deref(),
        Some("basket")
    );
    assert_eq!(
        resolution.shadowed_by[&(name("cart"), interface(CART))],
        name("basket")
    );
    assert!(warnings(&resolution, "cart").is_empty());
    assert_eq!(resolution.interfaces.len(), 1);
    assert_eq!(resolution.interfaces[0].providers, [name("basket"), name("cart")]);

    for wanted in ["shop:cart/cart", "shop:cart/cart@0.1.9"] {
        let preferred = preferring([(interface(wanted), name("cart"))]);
        let resolution = resolve(&handlers, &preferred);
        assert_eq!(
            served_by(&resolution, "checkout", CART).as_deref(),
            Some("cart"),
            "{wanted}"
        );
        assert_eq!(
            resolution.shadowed_by[&(name("basket"), interface(CART))],
            name("cart")
        );
    }
    let other_track = preferring([(interface("shop:cart/cart@0.2.0"), name("cart"))]);
    assert_eq!(resolve(&handlers, &other_track), resolution);
}

#[test]
fn handlers_that_are_called_by_name_need_no_warning() {
    let handlers = known([
        ("checkout", needs(&["cleave:handler/names@0.1.0", CART], &[])),
        ("basket", exports(&[CART])),
        ("cart", exports(&[CART])),
    ]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert_eq!(
        resolution.shadowed_by[&(name("cart"), interface(CART))],
        name("basket")
    );
    assert_eq!(warnings(&resolution, "cart"), "");
}

#[test]
fn compatible_versions_serve_each_other() {
    let handlers = known([
        ("checkout", needs(&["shop:cart/cart@0.1.5"], &[])),
        ("later", needs(&["shop:cart/cart@0.2.0"], &[])),
        ("cart", exports(&[CART, "shop:cart/cart@0.1.2"])),
    ]);
    let preferred = preferring([(interface("shop:cart/cart"), name("cart"))]);
    let resolution = resolve(&handlers, &preferred);
    assert_eq!(
        served_by(&resolution, "checkout", "shop:cart/cart@0.1.5").as_deref(),
        Some("cart")
    );
    assert_eq!(affected(&resolution), ["later"]);
    assert_eq!(resolution.interfaces[0].providers, [name("cart")]);
}

#[test]
fn handler_never_serves_itself() {
    let itself = needs(&[CART], &[CART]);
    let alone = resolve(&known([("audit", Arc::clone(&itself))]), &Wiring::default());
    assert_eq!(affected(&alone), ["audit"]);
    let both = known([("audit", itself), ("cart", exports(&[CART]))]);
    let resolution = resolve(&both, &Wiring::default());
    assert_eq!(served_by(&resolution, "audit", CART).as_deref(), Some("cart"));
    assert!(resolution.missing.is_empty());
}

#[test]
fn reports_only_unserved_functions() {
    let mut handlers = known([
        ("frontend", needs(&["shop:checkout/checkout@0.1.0"], &[])),
        (
            "checkout",
            needs(&[CART, EMAIL], &["shop:checkout/checkout@0.1.0"]),
        ),
        ("email", exports(&[EMAIL])),
    ]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert_eq!(affected(&resolution), ["checkout"]);
    let [missing] = resolution.missing[&name("checkout")].as_slice() else {
        panic!("expected one missing import: {resolution:?}")
    };
    assert_eq!(
        (&missing.interface, missing.functions.as_slice()),
        (&interface(CART), &["f".to_owned()][..])
    );
    assert_eq!(missing.reason, "no handler serves `shop:cart/cart@0.1.0`");
    assert_eq!(
        resolution.interfaces.len(),
        2,
        "a handler with missing imports still serves others"
    );
    assert_eq!(
        served_by(&resolution, "frontend", "shop:checkout/checkout@0.1.0").as_deref(),
        Some("checkout")
    );
    assert_eq!(
        served_by(&resolution, "checkout", EMAIL).as_deref(),
        Some("email")
    );
    handlers.insert(name("cart"), exports(&[CART]));
    assert!(resolve(&handlers, &Wiring::default()).missing.is_empty());
}

#[test]
fn serves_cyclic_imports() {
    let handlers = known([
        ("cart", needs(&[EMAIL], &[CART])),
        ("email", needs(&[CART], &[EMAIL])),
    ]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert!(resolution.missing.is_empty());
    assert_eq!(served_by(&resolution, "cart", EMAIL).as_deref(), Some("email"));
    assert_eq!(served_by(&resolution, "email", CART).as_deref(), Some("cart"));
}

#[test]
fn callers_include_those_of_a_stopped_provider() {
    let handlers = known([
        ("cart", needs(&[EMAIL], &[CART])),
        ("checkout", needs(&[CART], &[])),
    ]);
    let wiring = Wiring {
        absent: [name("email")].into(),
        stopped: [(name("email"), vec![interface(EMAIL)])].into(),
        ..Wiring::default()
    };
    let resolution = resolve(&handlers, &wiring);

    for (callee, expected) in [
        ("cart", Some("checkout")),
        ("email", Some("cart")),
        ("checkout", None),
    ] {
        let callers = describe::callers_of(&BTreeSet::from([&name(callee)]), &resolution);
        let callers = Vec::from_iter(callers.into_iter().map(HandlerName::as_str));
        assert_eq!(callers, Vec::from_iter(expected), "{callee}");
    }
}

#[test]
fn type_mismatch_shows_both_signatures() {
    let wide = artifact(&component(&[], &[(CART, U64_SIGNATURE)]));
    let handlers = known([("checkout", needs(&[CART], &[])), ("cart", wide)]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert_eq!(affected(&resolution), ["checkout"]);
    assert_eq!(served_by(&resolution, "checkout", CART), None);
    let reason = &resolution.missing[&name("checkout")][0].reason;
    assert!(
        reason.contains("func(x: u64) -> u32") && reason.contains("func(x: u32) -> u32"),
        "{reason}"
    );
}

#[test]
fn picks_first_compatible_provider() {
    // `basket` comes first but exports another type than `checkout` was built against.
    let unfit = artifact(&component(
        &[("shop:gone/gone@0.1.0", U32_SIGNATURE)],
        &[(CART, U64_SIGNATURE)],
    ));
    let handlers = known([
        ("basket", unfit),
        ("cart", exports(&[CART])),
        ("checkout", needs(&[CART], &[])),
        ("wide", needs_wide_type(&[CART], &[])),
    ]);
    let resolution = resolve(&handlers, &Wiring::default());
    assert_eq!(affected(&resolution), ["basket"]);
    assert_eq!(served_by(&resolution, "checkout", CART).as_deref(), Some("cart"));
    assert_eq!(served_by(&resolution, "wide", CART).as_deref(), Some("basket"));
    let edges = resolution.edge_providers.iter();
    let named: Vec<_> = edges
        .map(|edge| (edge.caller.as_str(), edge.provider.as_str()))
        .collect();
    assert_eq!(named, [("checkout", "cart"), ("wide", "basket")]);
}

/// Returns the rejected newer versions with their reasons.
fn rejected_versions<const N: usize>(
    serving: &Artifacts,
    newer: [(&str, Arc<Artifact>); N],
) -> Vec<(String, String)> {
    let refusals =
        compat::incompatible_versions(serving, &known(newer), &Wiring::default(), &name("frontend"));
    refusals
        .into_iter()
        .map(|(name, rejection)| (name.to_string(), rejection.to_string()))
        .collect()
}

fn needs_wide_type(imports: &[&str], interfaces: &[&str]) -> Arc<Artifact> {
    let imports: Vec<_> = imports
        .iter()
        .map(|interface| (*interface, U64_SIGNATURE))
        .collect();
    let interfaces: Vec<_> = interfaces
        .iter()
        .map(|interface| (*interface, U64_SIGNATURE))
        .collect();
    artifact(&component(&imports, &interfaces))
}

#[test]
fn accepts_version_compatible_with_callers() {
    let serving = known([
        ("checkout", needs(&[CART], &[])),
        ("cart", exports(&[CART])),
        ("later", needs(&["shop:cart/cart@0.2.0"], &[])),
    ]);
    assert_eq!(
        rejected_versions(&serving, [("cart", exports(&["shop:cart/cart@0.1.7", EMAIL]))]),
        []
    );
    // No handler calls `checkout`, and `later` has no provider yet.
    assert_eq!(rejected_versions(&serving, [("checkout", exports(&[EMAIL]))]), []);
    assert_eq!(rejected_versions(&serving, [("later", exports(&[EMAIL]))]), []);
    let changed = rejected_versions(&serving, [("cart", needs_wide_type(&[], &[CART]))]);
    assert_eq!(changed.len(), 1);
    assert_eq!(changed[0].0, "cart");
    let expected =
        "`shop:cart/cart.f` is func(x: u64) -> u32 instead of func(x: u32) -> u32, and `checkout` uses it";
    assert!(changed[0].1.starts_with(expected), "{}", changed[0].1);
    let gone = rejected_versions(&serving, [("cart", exports(&[EMAIL]))]);
    assert!(
        gone[0]
            .1
            .starts_with("`shop:cart/cart.f` is gone, and `checkout` uses it; keep"),
        "{gone:?}"
    );
    // An import that is already missing does not prevent an update, but a further missing one does.
    let lonely = known([("checkout", needs(&[CART], &[]))]);
    assert_eq!(
        rejected_versions(&lonely, [("checkout", needs(&[CART], &[EMAIL]))]),
        []
    );
    assert_eq!(
        rejected_versions(&lonely, [("checkout", needs(&[EMAIL], &[]))]).len(),
        1
    );
    let alone = rejected_versions(&serving, [("checkout", needs(&[CART, EMAIL], &[]))]);
    assert!(
        alone[0]
            .1
            .starts_with("it imports `shop:email/email@0.1.0`, which no handler serves; build it"),
        "{alone:?}"
    );
}

#[test]
fn changes_contract_with_all_its_users() {
    let serving = known([
        ("checkout", needs(&[CART], &[])),
        ("audit", needs(&[CART], &[])),
        ("cart", exports(&[CART])),
    ]);
    let names =
        |refused: Vec<(String, String)>| refused.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
    let cart = || ("cart", needs_wide_type(&[], &[CART]));
    let checkout = || ("checkout", needs_wide_type(&[CART], &[]));
    assert_eq!(names(rejected_versions(&serving, [checkout()])), ["checkout"]);
    assert_eq!(
        names(rejected_versions(&serving, [cart(), checkout()])),
        ["cart", "checkout"]
    );
    assert_eq!(
        names(rejected_versions(
            &serving,
            [cart(), checkout(), ("audit", needs_wide_type(&[CART], &[]))]
        )),
        Vec::<String>::new()
    );
    // A third newer version that is unrelated to the contract does not help.
    let newer = [cart(), checkout(), ("audit", needs(&[CART], &[EMAIL]))];
    assert_eq!(names(rejected_versions(&serving, newer)), ["cart", "checkout"]);
}

#[test]
fn rejects_version_that_breaks_shadowed_imports() {
    let serving = known([
        ("checkout", needs(&[CART], &[])),
        ("basket", exports(&[EMAIL])),
        ("cart", exports(&[CART])),
    ]);
    // It would become the preferred provider by name, but has an incompatible type.
    let refused = rejected_versions(&serving, [("basket", needs_wide_type(&[], &[CART, EMAIL]))]);
    assert_eq!(refused.len(), 1);
    assert!(refused[0].1.contains("`checkout` uses it"), "{refused:?}");
}

#[test]
fn parameters_may_be_renamed_but_not_exchanged() {
    let signature =
        |[first, second]: [&str; 2]| format!(r#"(param "{first}" u32) (param "{second}" u32) (result u32)"#);
    let caller = |names| artifact(&component(&[(CART, &signature(names))], &[]));
    let callee = |names| artifact(&component(&[], &[(CART, &signature(names))]));
    let serving = known([
        ("checkout", caller(["from", "to"])),
        ("cart", callee(["from", "to"])),
    ]);

    assert_eq!(
        rejected_versions(&serving, [("cart", callee(["payer", "to"]))]),
        []
    );

    let exchanged = [
        ("checkout", caller(["to", "from"])),
        ("cart", callee(["to", "from"])),
    ];
    for alone in exchanged.clone() {
        let refused = rejected_versions(&serving, [alone]);
        assert_eq!(refused.len(), 1);
        assert!(refused[0].1.contains("func(to: u32, from: u32)"), "{refused:?}");
    }
    assert_eq!(rejected_versions(&serving, exchanged), []);
}

#[test]
fn root_handler_must_keep_http() {
    let http = |is_http| {
        let mut frontend = Arc::into_inner(exports(&[EMAIL])).unwrap();
        frontend.http = is_http;
        Arc::new(frontend)
    };
    let serving = known([("frontend", http(true)), ("admin", http(true))]);
    assert_eq!(
        rejected_versions(&serving, [("frontend", http(true)), ("admin", http(false))]),
        []
    );
    let refused = rejected_versions(&serving, [("frontend", http(false))]);
    assert!(
        refused[0]
            .1
            .starts_with("it does not serve HTTP, but `/` is routed to it"),
        "{refused:?}"
    );
}

#[test]
fn import_is_unsupported_only_if_it_is_a_platforms_and_nobody_has_it() {
    let own = "wasmcloud:hello/greet@0.1.0";
    let platforms = "wasmcloud:messaging/consumer@0.2.0";
    let kinds = |handlers: &Artifacts| {
        let app = name("app");
        let imports = describe::imports(&app, &handlers[&app], &resolve(handlers, &Wiring::default()));
        Vec::from_iter(imports.iter().map(|import| import.kind))
    };

    let mut handlers = known([("app", needs(&[own, platforms], &[CART]))]);
    let resolution = resolve(&handlers, &Wiring::default());
    let missing = resolution.missing[&name("app")].iter();
    assert_eq!(
        Vec::from_iter(missing.map(|missing| missing.interface.as_str())),
        [own]
    );
    assert_eq!(kinds(&handlers), [ImportKind::Handler, ImportKind::Unsupported]);

    handlers.insert(name("provider"), exports(&[own, platforms]));
    let resolution = resolve(&handlers, &Wiring::default());
    for import in [own, platforms] {
        assert_eq!(served_by(&resolution, "app", import).as_deref(), Some("provider"));
    }
    assert_eq!(kinds(&handlers), [ImportKind::Handler; 2]);
}

#[test]
fn new_version_may_add_an_unsupported_import_but_not_take_a_provider() {
    let platforms = "wasi:nn/graph@0.2.0";
    let rejected = |serving: &Artifacts, newer: Artifacts| {
        let rejected = compat::incompatible_versions(serving, &newer, &Wiring::default(), &name("root"));
        Vec::from_iter(rejected.into_keys())
    };
    let importer = || ("app", needs(&[platforms], &[CART]));

    assert_eq!(
        rejected(&known([("app", exports(&[CART]))]), known([importer()])),
        []
    );
    let serving = known([importer(), ("models", exports(&[platforms]))]);
    assert_eq!(
        rejected(&serving, known([("models", exports(&[EMAIL]))])),
        [name("models")]
    );
}

#[test]
fn export_that_cannot_be_served_is_left_out_with_a_warning() {
    let old_http = "wasi:http/incoming-handler@0.2.0-rc-2023-10-18";
    let app = exports(&[old_http, "fermyon:spin/inbound-http", "greeter", CART]);
    assert!(!app.http);
    let served = app.exports.iter().map(|export| export.name.as_str());
    assert_eq!(Vec::from_iter(served), ["cleave:handler/greeter", CART]);

    let handlers = known([("app", app), ("other", exports(&["greeter"]))]);
    let resolution = resolve(&handlers, &Wiring::default());
    let warned = warnings(&resolution, "app");
    assert!(
        warned.contains(old_http) && warned.contains("Spin's old HTTP"),
        "{warned}"
    );
    assert_eq!(warnings(&resolution, "other"), "");
}

#[test]
fn unsupported_import_with_resources_gets_the_command_that_composes_it() {
    let text = r#"(component (import "wasmcloud:hello/sessions" (instance
        (export "session" (type $session (sub resource)))
        (export "open" (func (result (own $session)))))))"#;
    let app = artifact(&wat::parse_str(text).unwrap());

    let resolution = resolve(&known([("app", app)]), &Wiring::default());
    assert!(warnings(&resolution, "app").contains("wac plug"));
}
