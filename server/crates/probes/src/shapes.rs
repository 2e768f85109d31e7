//! Recognizes code that gets no probe: what compilers generate, and bodies that a probe would change.

use std::collections::HashSet;

use oxc_ast::ast::{
    Argument, CallExpression, Expression, Function, FunctionBody, ObjectPropertyKind, Statement,
    VariableDeclaration, VariableDeclarationKind,
};
use oxc_ast_visit::Visit;
use oxc_syntax::scope::ScopeFlags;

/// Helpers of esbuild, TypeScript, SWC and Vite, whose getters run whenever another file reads an export.
const EXPORT_HELPERS: [&str; 7] = [
    "__copyProps",
    "__createBinding",
    "__export",
    "__vite_ssr_exportName__",
    "_export",
    "_export_star",
    "_getRequireWildcardCache",
];
/// Istanbul's function that returns the counters of a file.
const COVERAGE_PREFIX: &str = "cov_";
const EXPORT_OBJECTS: [&str; 3] = ["exports", "_exports", "__vite_ssr_exports__"];

/// Returns true for the name of a function that a compiler has added.
pub(crate) fn is_generated(name: &str) -> bool {
    let is_hash = |rest: &str| rest.len() >= 8 && !rest.contains('_');
    EXPORT_HELPERS.contains(&name) || name.strip_prefix(COVERAGE_PREFIX).is_some_and(is_hash)
}

/// Returns true if a call defines the getters of exports. Reading an export is no call of its file.
pub(crate) fn defines_exports(call: &CallExpression<'_>) -> bool {
    if let Expression::Identifier(callee) = &call.callee {
        return EXPORT_HELPERS.contains(&callee.name.as_str());
    }
    let [
        Argument::Identifier(target),
        _,
        Argument::ObjectExpression(descriptor),
    ] = &call.arguments[..]
    else {
        return false;
    };
    let is_getter = |property: &ObjectPropertyKind<'_>| match property {
        ObjectPropertyKind::ObjectProperty(property) => property.key.is_specific_static_name("get"),
        ObjectPropertyKind::MethodProperty(method) => method.key.is_specific_static_name("get"),
        ObjectPropertyKind::SpreadProperty(_) => false,
    };
    call.callee.is_specific_member_access("Object", "defineProperty")
        && EXPORT_OBJECTS.contains(&target.name.as_str())
        && descriptor.properties.iter().any(is_getter)
}

/// Returns why a body cannot have a probe.
pub(crate) fn obstacle(body: &FunctionBody<'_>) -> Option<&'static str> {
    let mut declarations = Declarations::default();
    declarations.visit_function_body(body);
    if declarations.has_await_using {
        // It suspends the function where no probe can stand.
        return Some("has `await using`");
    }

    // A function may have the name of another or of a `var` at the top of a body, but not within `try`.
    let mut functions = body.statements.iter().filter_map(|statement| match statement {
        Statement::FunctionDeclaration(function) if function.body.is_some() => function.id.as_ref(),
        _ => None,
    });
    functions
        .any(|id| !declarations.hoisted.insert(id.name.as_str()))
        .then_some("declares a name twice")
}

/// Returns true for a module of asm.js, which must stay as it is, with all its functions.
pub(crate) fn is_asm(body: &FunctionBody<'_>) -> bool {
    body.directives
        .iter()
        .any(|directive| directive.directive == "use asm")
}

/// The declarations of one function, without those of the functions within it.
#[derive(Default)]
struct Declarations<'a> {
    hoisted: HashSet<&'a str>,
    has_await_using: bool,
}

impl<'a> Visit<'a> for Declarations<'a> {
    fn visit_variable_declaration(&mut self, declaration: &VariableDeclaration<'a>) {
        self.has_await_using |= declaration.kind == VariableDeclarationKind::AwaitUsing;
        if declaration.kind == VariableDeclarationKind::Var {
            let patterns = declaration.declarations.iter().map(|declarator| &declarator.id);
            let ids = patterns.flat_map(|pattern| pattern.get_binding_identifiers());
            self.hoisted.extend(ids.map(|id| id.name.as_str()));
        }
    }

    fn visit_function(&mut self, _: &Function<'a>, _: ScopeFlags) {}

    fn visit_expression(&mut self, _: &Expression<'a>) {}
}
