//! Tests of planning: nodes for valid placements, errors for invalid ones.

use cleave_protocol::InterfaceName;
use cleave_protocol::api::handlers::HandlerStats;

use super::*;

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

fn members(names: &[&str]) -> Vec<Member> {
    let member = |name: &&str| Member {
        name: handler(name),
        bound_to: Vec::new(),
        machines: Vec::new(),
    };
    names.iter().map(member).collect()
}

/// Plans for one machine.
fn plan(placement: &Placement, members: &[Member]) -> Result<Plan, Vec<PlanError>> {
    super::plan(placement, members, CHILDREN_MAX)
}

/// Adds a call from `caller` to `callee` that cannot leave the process.
fn bind_locally(members: &mut [Member], caller: &str, callee: &str) {
    let member = members
        .iter_mut()
        .find(|member| member.name == handler(caller))
        .unwrap();
    let interface = InterfaceName::parse(&format!("shop:{callee}/{callee}@0.1.0")).unwrap();
    member.bound_to.push(LocalEdge {
        callee: handler(callee),
        function: FunctionPath::new(interface, "open"),
    });
}

fn together() -> Placement {
    Placement::default()
}

fn apart() -> Placement {
    Placement {
        mode: Mode::Apart,
        ..Placement::default()
    }
}

fn groups(groups: &[&[&str]]) -> Placement {
    let group = |group: &&[&str]| group.iter().map(|name| handler(name)).collect();
    Placement {
        mode: Mode::Groups,
        groups: groups.iter().map(group).collect(),
        ..Placement::default()
    }
}

/// Formats a plan as one line: `home: a b | c: c`.
fn plan_summary(plan: &Plan) -> String {
    let node = |node: &NodeSpec| {
        let handlers: Vec<&str> = node.handlers.iter().map(HandlerName::as_str).collect();
        format!("{}: {}", node.name, handlers.join(" "))
    };
    plan.nodes.iter().map(node).collect::<Vec<_>>().join(" | ")
}

fn error_messages(placement: &Placement, members: &[Member]) -> Vec<String> {
    plan(placement, members)
        .unwrap_err()
        .iter()
        .map(PlanError::to_string)
        .collect()
}

#[test]
fn plans_nodes_for_each_mode() {
    let shop = members(&["frontend", "cart", "checkout", "ad"]);
    for (placement, nodes) in [
        (together(), "home: ad cart checkout frontend"),
        (
            apart(),
            "home:  | ad: ad | cart: cart | checkout: checkout | frontend: frontend",
        ),
        (
            groups(&[&["checkout", "cart"]]),
            "home: ad frontend | checkout-cart: cart checkout",
        ),
        (
            groups(&[&["cart"], &["ad", "checkout"]]),
            "home: frontend | ad-checkout: ad checkout | cart: cart",
        ),
    ] {
        assert_eq!(
            plan_summary(&plan(&placement, &shop).unwrap()),
            nodes,
            "{placement:?}"
        );
    }
    assert_eq!(plan_summary(&plan(&apart(), &[]).unwrap()), "home: ");
}

#[test]
fn ignores_groups_in_other_modes() {
    let placement = Placement {
        mode: Mode::Together,
        ..groups(&[&["nobody"], &["cart"], &["cart"]])
    };
    assert_eq!(
        plan_summary(&plan(&placement, &members(&["cart"])).unwrap()),
        "home: cart"
    );
}

#[test]
fn numbers_long_or_taken_node_names() {
    let long = ["a".repeat(40), "b".repeat(40)];
    let shop = members(&["a", "b-c", "a-b", "c", &long[0], &long[1]]);
    let placement = groups(&[&["a", "b-c"], &["a-b", "c"], &[&long[0], &long[1]]]);
    let plan = plan(&placement, &shop).unwrap();
    let names: Vec<&str> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["home", "a-b-c", "group-1", "group-2"]);
}

#[test]
fn single_handler_keeps_its_node_name() {
    let shop = members(&["a", "b", "a-b"]);
    let plan = plan(&groups(&[&["a", "b"], &["a-b"]]), &shop).unwrap();
    assert_eq!(plan_summary(&plan), "home:  | a-b: a-b | group-1: a b");
}

#[test]
fn avoids_names_of_running_nodes() {
    let shop = members(&["a", "b-c", "a-b", "c"]);
    let before = plan(&groups(&[&["a", "b-c"]]), &shop).unwrap();
    let after = plan(&groups(&[&["a-b", "c"]]), &shop).unwrap();
    assert_eq!(
        plan_summary(&after.clone().avoid_name_clashes(before.children())),
        "home: a b-c | group-1: a-b c"
    );
    assert_eq!(after.clone().avoid_name_clashes(after.children()), after);
}

fn with_replicas(placement: Placement, replicas: &[(&str, u32)]) -> Placement {
    let replicas = replicas
        .iter()
        .map(|(name, wanted)| (handler(name), *wanted))
        .collect();
    Placement {
        replicas,
        ..placement
    }
}

#[test]
fn replicas_get_their_own_nodes() {
    let shop = members(&["cart", "catalog", "cart-2"]);
    let plan_of =
        |placement, replicas: &[(&str, u32)]| plan(&with_replicas(placement, replicas), &shop).unwrap();
    assert_eq!(
        plan_summary(&plan_of(apart(), &[("catalog", 3)])),
        "home:  | cart: cart | cart-2: cart-2 | catalog: catalog | catalog-2: catalog | catalog-3: catalog"
    );
    assert_eq!(
        plan_summary(&plan_of(apart(), &[("cart", 2)])),
        "home:  | cart: cart | cart-2: cart-2 | catalog: catalog | replica-1: cart"
    );
    assert_eq!(
        plan_summary(&plan_of(groups(&[&["cart"]]), &[("cart", 2), ("catalog", 2)])),
        "home: cart-2 catalog | cart: cart | cart-2: cart"
    );
    let long = "a".repeat(63);
    let placement = with_replicas(apart(), &[(&long, 2)]);
    assert_eq!(
        plan_summary(&plan(&placement, &members(&[&long])).unwrap()),
        format!("home:  | {long}: {long} | replica-1: {long}")
    );
}

#[test]
fn replicas_need_a_dedicated_node() {
    let shop = members(&["cart", "catalog"]);
    let two = [(handler("cart"), 2)].into();
    for (placement, node) in [
        (together(), "home"),
        (groups(&[&["cart", "catalog"]]), "cart-catalog"),
    ] {
        let placement = with_replicas(placement, &[("cart", 2)]);
        let plan = plan(&placement, &shop).unwrap();
        assert_eq!(plan.nodes_of(&handler("cart")).count(), 1);
        let notes = warnings(&placement, &plan);
        assert!(
            notes[0].starts_with(&format!(
                "`cart` has one replica instead of 2, because `{node}` is a shared node"
            )),
            "{notes:?}"
        );
        let refusals = plan_scaled(&placement, &two, &shop, CHILDREN_MAX).unwrap_err();
        assert!(
            matches!(&refusals[..], [PlanError::ReplicaNotAlone { .. }]),
            "{refusals:?}"
        );
        assert!(plan_scaled(&placement, &[(handler("cart"), 1)].into(), &shop, CHILDREN_MAX).is_ok());
    }
    let placement = with_replicas(apart(), &[("cart", 2)]);
    assert!(plan_scaled(&placement, &two, &shop, CHILDREN_MAX).is_ok());
    assert_eq!(
        warnings(&placement, &plan(&placement, &shop).unwrap()),
        Vec::<String>::new()
    );
    let unknown = plan_scaled(&apart(), &[(handler("crt"), 2)].into(), &shop, CHILDREN_MAX).unwrap_err();
    assert_eq!(
        unknown[0].to_string(),
        "no handler is called `crt`; did you mean `cart`?"
    );
    for wanted in [0, 17] {
        assert_eq!(
            error_messages(&with_replicas(apart(), &[("cart", wanted)]), &shop),
            [format!("`cart` cannot have {wanted} replicas; write 1 to 16")]
        );
    }
}

#[test]
fn home_runs_no_handler_of_a_side() {
    let node = |name: &str, handlers: &[&str]| NodeSpec {
        name: name.parse().unwrap(),
        handlers: handlers.iter().map(|name| name.parse().unwrap()).collect(),
    };
    let in_side = |nodes: Vec<NodeSpec>| Plan { nodes }.in_side(Some(SideId(7))).nodes;

    assert_eq!(
        in_side(vec![node("home", &["ad"]), node("mail@b", &["mail"])]),
        [
            node("home", &[]),
            node("side-7.home", &["ad"]),
            node("side-7.mail@b", &["mail"])
        ]
    );
    assert_eq!(
        in_side(vec![node("home", &[]), node("ad", &["ad"])]),
        [
            node("home", &[]),
            node("side-7.ad", &["ad"]),
            node("side-7.home", &[])
        ]
    );
}

#[test]
fn home_covers_for_nodes_that_are_down() {
    let shop = members(&["cart", "catalog", "email"]);
    let plan = plan(&with_replicas(apart(), &[("cart", 2)]), &shop).unwrap();
    let down = ["cart-2", "email"].map(|name| NodeName::parse(name).unwrap());
    assert_eq!(
        plan_summary(&plan.with_nodes_down(&down.into())),
        "home: email | cart: cart | catalog: catalog"
    );
}

#[test]
fn reports_all_plan_errors_at_once() {
    let mut shop = members(&["cart", "checkout", "ad", "email"]);
    bind_locally(&mut shop, "checkout", "cart");
    bind_locally(&mut shop, "ad", "email");
    assert_eq!(
        error_messages(&groups(&[&["cart", "chekout"], &["cart"], &[]]), &shop),
        [
            "mode `groups` needs `groups` with at least one handler in each",
            "no handler is called `chekout`; did you mean `checkout`?",
            "`cart` is in group 1 and again in group 2; a handler is in one group",
            "`checkout` calls `shop:cart/cart.open` of `cart`, which passes resources or streams and cannot leave the \
             process; put both in one group, or use `together`",
        ]
    );
    assert_eq!(error_messages(&apart(), &shop).len(), 2);
    assert_eq!(
        error_messages(&groups(&[]), &shop),
        ["mode `groups` needs `groups` with at least one handler in each"]
    );
    assert_eq!(
        error_messages(&groups(&[&["warehouse"]]), &shop),
        ["no handler is called `warehouse`"]
    );
}

#[test]
fn allows_local_edges_within_a_node() {
    let mut shop = members(&["cart", "checkout", "ad"]);
    bind_locally(&mut shop, "checkout", "cart");
    assert!(plan(&together(), &shop).is_ok());
    assert!(plan(&groups(&[&["cart", "checkout"]]), &shop).is_ok());
    assert!(plan(&groups(&[&["ad"]]), &shop).is_ok());
    assert!(plan(&groups(&[&["cart"]]), &shop).is_err());
}

#[test]
fn best_effort_plan_drops_split_callers() {
    let mut shop = members(&["cart", "checkout", "frontend"]);
    bind_locally(&mut shop, "checkout", "cart");
    bind_locally(&mut shop, "frontend", "checkout");
    let (plan, omitted) = plan_best_effort(&apart(), &shop, CHILDREN_MAX);
    assert_eq!(plan_summary(&plan), "home:  | cart: cart");
    assert_eq!(omitted.len(), 2);
    let (plan, omitted) = plan_best_effort(
        &groups(&[&["cart", "checkout", "email"]]),
        &members(&["cart"]),
        CHILDREN_MAX,
    );
    assert_eq!(plan_summary(&plan), "home:  | cart: cart");
    assert_eq!(omitted, []);
}

#[test]
fn limits_number_of_children() {
    let names: Vec<String> = (0..=CHILDREN_MAX).map(|n| format!("h{n:03}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let many = members(&names);
    assert!(plan(&apart(), &many[1..]).is_ok());
    assert_eq!(
        error_messages(&apart(), &many),
        ["65 child nodes exceed the maximum of 64; put handlers in groups"]
    );
    let (plan, _) = plan_best_effort(&apart(), &many, CHILDREN_MAX);
    assert_eq!(plan.children().len(), CHILDREN_MAX);
    assert_eq!(plan.home().handlers, [handler("h064")]);
    let replicas: Vec<(&str, u32)> = names[..8].iter().map(|name| (*name, 16)).collect();
    let (plan, omitted) = plan_best_effort(&with_replicas(apart(), &replicas), &many[..8], CHILDREN_MAX);
    assert_eq!(
        (plan.children().len(), plan.home().handlers.len(), omitted.len()),
        (CHILDREN_MAX, 0, 1)
    );
}

#[test]
fn only_imported_local_functions_bind_callers() {
    let handlers: Vec<Handler> = serde_json::from_value(serde_json::json!([
        api_handler("cart", &[("open", "local-only"), ("add", "routable")], None),
        api_handler("checkout", &[], Some(&["open", "add"])),
        api_handler("frontend", &[], Some(&["add"])),
    ]))
    .unwrap();
    let members = super::members(&handlers);
    let bound: Vec<usize> = members.iter().map(|member| member.bound_to.len()).collect();
    assert_eq!(bound, [0, 1, 0]);
    assert_eq!(members[1].bound_to[0].callee, handler("cart"));
    assert_eq!(members[1].bound_to[0].function.to_string(), "shop:cart/cart.open");
}

/// Returns a handler in the API's format, with functions of the interface `cart` that it exports or imports.
fn api_handler(name: &str, exports: &[(&str, &str)], imports: Option<&[&str]>) -> serde_json::Value {
    let function = |(name, reach): &(&str, &str)| serde_json::json!({"name": name, "signature": "func()", "reach": reach, "reports_failed_calls": false});
    let functions: Vec<_> = exports.iter().map(function).collect();
    let export = serde_json::json!({"interface": "shop:cart/cart@0.1.2", "functions": functions});
    let import = imports.map(|functions| {
        serde_json::json!({
            "interface": "shop:cart/cart@0.1.0", "kind": "handler", "functions": functions, "served_by": "cart",
        })
    });
    serde_json::json!({
        "name": name, "state": "serving", "version": "0", "size_bytes": 1, "compile_ms": 0, "http": false,
        "exports": if exports.is_empty() { vec![] } else { vec![export] },
        "imports": import.into_iter().collect::<Vec<_>>(),
        "nodes": [], "warnings": [],
        "figures": HandlerStats::default(),
    })
}
