//! Walks the syntax tree, and collects the probes: where a function begins, suspends, resumes, returns and ends.

use std::collections::HashMap;

use oxc_ast::ast::{
    ArrowFunctionExpression, AssignmentExpression, AwaitExpression, CallExpression, Class, Expression,
    ForOfStatement, FormalParameters, Function, FunctionBody, LabeledStatement, MethodDefinition,
    ObjectMethodProperty, ObjectProperty, Program, PropertyDefinition, PropertyKey, ReturnStatement,
    Statement, TryStatement, VariableDeclarator, YieldExpression,
};
use oxc_ast_visit::{Visit, walk};
use oxc_span::{GetSpan, Span};
use oxc_syntax::scope::ScopeFlags;

use crate::probe::{AWAITING_EXIT, BEFORE_VALUE, Definition, Event, Form};
use crate::source_map::Origins;
use crate::{Insertion, shapes};

/// Maximum length of the name of a function.
const NAME_BYTES_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct Found {
    /// Sorted by their offsets.
    pub insertions: Vec<Insertion>,
    pub skipped: Vec<String>,
}

pub(crate) fn find(program: &Program<'_>, origins: &Origins<'_>, is_rehearsal: bool) -> Found {
    let mut visitor = Visitor {
        origins,
        source: program.source_text,
        found: Found::default(),
        scopes: Vec::new(),
        uses: HashMap::new(),
        labels: HashMap::new(),
        class: None,
        is_rehearsal,
    };
    visitor.visit_program(program);

    // Insertions at one offset stay in the order of the walk, in which they nest.
    visitor.found.insertions.sort_by_key(|insertion| insertion.offset);
    visitor.found
}

struct Visitor<'a, 'o> {
    origins: &'o Origins<'o>,
    source: &'a str,
    found: Found,
    /// The functions around the current node.
    scopes: Vec<Scope<'a>>,
    /// By the span of a function or a class that is still to be visited.
    uses: HashMap<Span, Use>,
    /// The offset of the first label of each labelled statement.
    labels: HashMap<Span, u32>,
    class: Option<String>,
    is_rehearsal: bool,
}

struct Scope<'a> {
    parameters: Vec<&'a str>,
    has_probe: bool,
    suspension: Suspension,
    /// True if it calls a function that it has from the function around it.
    delegates: bool,
}

#[derive(Clone, Copy)]
struct Suspension {
    is_async: bool,
    is_generator: bool,
}

/// What the code around a function does with it.
#[derive(Default)]
struct Use {
    name: Option<String>,
    is_argument: bool,
    /// True if it is returned, or replaces the value of a descriptor.
    is_replacement: bool,
}

#[derive(Clone, Copy)]
enum Body<'n, 'a> {
    Block(&'n FunctionBody<'a>),
    Value(&'n Expression<'a>),
}

impl<'a> Visitor<'a, '_> {
    fn insert(&mut self, offset: u32, text: impl Into<String>) {
        if self.scopes.last().is_some_and(|scope| scope.has_probe) {
            let text = text.into();
            self.found.insertions.push(Insertion { offset, text });
        }
    }

    /// Visits an expression, and passes its value through a probe.
    fn probe_value(&mut self, value: &Expression<'a>, event: Event) {
        self.insert(value.span().start, BEFORE_VALUE);
        self.visit_expression(value);
        self.insert(value.span().end, event.after_value());
    }

    /// Returns the use of the function or class that a value is, also within a wrapper such as `memoize(…)`.
    fn use_of(&mut self, value: &Expression<'a>) -> Option<&mut Use> {
        let mut value = value.get_inner_expression();
        if let Expression::CallExpression(call) = value
            && !call.callee.is_member_expression()
        {
            value = call.arguments.first()?.as_expression()?.get_inner_expression();
        }
        (value.is_function() || matches!(value, Expression::ClassExpression(_)))
            .then(|| self.uses.entry(value.span()).or_default())
    }

    fn name(&mut self, value: &Expression<'a>, name: &str) {
        if let Some(used) = self.use_of(value) {
            used.name = Some(shortened(name));
        }
    }

    fn member_name(&self, key: &PropertyKey<'a>) -> String {
        let name = key.name().and_then(|name| name.into_cow_str());
        let name = name.unwrap_or_else(|| "[computed]".into());
        self.class
            .as_ref()
            .map_or_else(|| name.to_string(), |class| format!("{class}.{name}"))
    }

    fn returned(&mut self, value: &Expression<'a>) {
        if let Some(used) = self.use_of(value) {
            used.is_replacement = true;
        }
        // An asynchronous generator awaits what it returns.
        let awaits = |scope: &Scope<'_>| scope.suspension.is_async && scope.suspension.is_generator;
        let event = if self.scopes.last().is_some_and(awaits) {
            Event::Await
        } else {
            Event::Return
        };
        self.probe_value(value, event);
    }

    fn function(
        &mut self,
        span: Span,
        parameters: &FormalParameters<'a>,
        body: Body<'_, 'a>,
        suspension: Suspension,
    ) {
        let used = self.uses.remove(&span).unwrap_or_default();
        let name = used.name.as_deref().unwrap_or("(anonymous)");
        let mut origin = self.origins.of(span);
        if let Body::Block(block) = body
            && let Some(reason) = shapes::obstacle(block)
            && let Some(origin) = origin.take()
        {
            self.found
                .skipped
                .push(format!("`{name}` in line {} {reason}", origin.line));
        }

        self.visit_formal_parameters(parameters);
        let ids = parameters
            .iter_bindings()
            .flat_map(|pattern| pattern.get_binding_identifiers());
        self.scopes.push(Scope {
            parameters: ids.map(|id| id.name.as_str()).collect(),
            has_probe: origin.is_some(),
            suspension,
            delegates: false,
        });
        let prologue = self.body(body);

        let (Some(scope), Some(origin)) = (self.scopes.pop(), origin) else {
            return;
        };
        let form = if used.is_replacement && scope.delegates {
            Some(Form::Decorator)
        } else {
            (used.is_argument && !self.scopes.is_empty()).then_some(Form::Closure)
        };
        let definition = Definition {
            file: origin.file,
            line: origin.line,
            name,
            parameters: &scope.parameters,
            form,
        };
        self.found.insertions[prologue].text += &definition.prologue();
    }

    /// Returns the index of the insertion that awaits the prologue, which depends on the body.
    fn body(&mut self, body: Body<'_, 'a>) -> usize {
        let can_wait = |scope: &Scope<'_>| scope.suspension.is_async && !scope.suspension.is_generator;
        let exit = if self.is_rehearsal && self.scopes.last().is_some_and(can_wait) {
            AWAITING_EXIT.to_owned()
        } else {
            Event::Exit.finally()
        };

        let prologue = self.found.insertions.len();
        match body {
            Body::Block(block) => {
                let directive = block.directives.last();
                self.insert(directive.map_or(block.span.start + 1, |last| last.span.end), "");
                self.visit_function_body(block);
                self.insert(block.span.end - 1, exit);
            }
            Body::Value(value) => {
                self.insert(value.span().start, "{");
                self.insert(value.span().start, "return");
                self.returned(value);
                self.insert(value.span().end, exit + "}");
            }
        }
        prologue
    }

    fn note_delegation(&mut self, call: &CallExpression<'a>) {
        let [.., outer, scope] = &mut self.scopes[..] else {
            return;
        };
        scope.delegates |= match &call.callee {
            Expression::Identifier(callee) => outer.parameters.contains(&callee.name.as_str()),
            Expression::StaticMemberExpression(member) => member.property.name == "apply",
            _ => false,
        };
    }
}

impl<'a> Visit<'a> for Visitor<'a, '_> {
    fn visit_function(&mut self, function: &Function<'a>, _: ScopeFlags) {
        let Some(body) = function.body.as_deref().filter(|body| !shapes::is_asm(body)) else {
            return;
        };
        if let Some(id) = &function.id {
            if shapes::is_generated(&id.name) {
                return;
            }
            self.uses.entry(function.span).or_default().name = Some(id.name.to_string());
        }
        let suspension = Suspension {
            is_async: function.r#async,
            is_generator: function.generator,
        };
        self.function(function.span, &function.params, Body::Block(body), suspension);
    }

    fn visit_arrow_function_expression(&mut self, arrow: &ArrowFunctionExpression<'a>) {
        let block = arrow.get_function_body().map(Body::Block);
        let suspension = Suspension {
            is_async: arrow.r#async,
            is_generator: false,
        };
        if let Some(body) = block.or_else(|| arrow.get_expression().map(Body::Value)) {
            self.function(arrow.span, &arrow.params, body, suspension);
        }
    }

    fn visit_statement(&mut self, statement: &Statement<'a>) {
        walk::walk_statement(self, statement);

        // Without a semicolon, a next line that begins with `(` or `[` would continue the probe's call.
        if let Some(last) = self.found.insertions.last_mut()
            && last.offset == statement.span().end
            && last.text.ends_with(')')
        {
            last.text.push(';');
        }
    }

    fn visit_return_statement(&mut self, statement: &ReturnStatement<'a>) {
        if let Some(value) = &statement.argument {
            self.returned(value);
        }
    }

    fn visit_await_expression(&mut self, expression: &AwaitExpression<'a>) {
        self.insert(expression.span.start, BEFORE_VALUE);
        self.probe_value(&expression.argument, Event::Await);
        self.insert(expression.span.end, Event::Resume.after_value());
    }

    fn visit_yield_expression(&mut self, expression: &YieldExpression<'a>) {
        let end = expression.span.end;
        self.insert(expression.span.start, BEFORE_VALUE);
        match &expression.argument {
            Some(value) => self.probe_value(value, Event::Yield),
            None => self.insert(end, format!("{BEFORE_VALUE}void 0{}", Event::Yield.after_value())),
        }
        self.insert(end, Event::Resume.after_value());
    }

    /// An exception resumes a function too.
    fn visit_try_statement(&mut self, statement: &TryStatement<'a>) {
        let suspends = |scope: &Scope<'_>| scope.suspension.is_async || scope.suspension.is_generator;
        if self.scopes.last().is_some_and(suspends) {
            let handler = statement.handler.iter().map(|handler| &handler.body);
            for block in handler.chain(&statement.finalizer) {
                self.insert(block.span.start + 1, Event::Resume.statement());
            }
        }
        walk::walk_try_statement(self, statement);
    }

    fn visit_labeled_statement(&mut self, statement: &LabeledStatement<'a>) {
        let first = self
            .labels
            .remove(&statement.span)
            .unwrap_or(statement.span.start);
        self.labels.insert(statement.body.span(), first);
        self.visit_statement(&statement.body);
    }

    fn visit_for_of_statement(&mut self, statement: &ForOfStatement<'a>) {
        if !statement.r#await {
            return walk::walk_for_of_statement(self, statement);
        }

        // `continue` needs its label directly before the loop.
        let start = self
            .labels
            .remove(&statement.span)
            .unwrap_or(statement.span.start);
        self.insert(start, " try{");
        self.visit_for_statement_left(&statement.left);
        self.probe_value(&statement.right, Event::Iterate);

        self.insert(
            statement.body.span().start,
            format!("{{{}", Event::Resume.statement()),
        );
        self.visit_statement(&statement.body);
        self.insert(statement.span.end, format!("}}{}", Event::Resume.finally()));
    }

    fn visit_call_expression(&mut self, call: &CallExpression<'a>) {
        if shapes::defines_exports(call) {
            return;
        }
        self.note_delegation(call);
        // esbuild passes each function to `__name`, to keep its name.
        if !call.callee.is_specific_id("__name") {
            for argument in call
                .arguments
                .iter()
                .filter_map(|argument| argument.as_expression())
            {
                if let Some(used) = self.use_of(argument) {
                    used.is_argument = used.name.is_none();
                }
            }
        }
        walk::walk_call_expression(self, call);
    }

    fn visit_variable_declarator(&mut self, declarator: &VariableDeclarator<'a>) {
        if let (Some(name), Some(value)) = (declarator.id.get_identifier_name(), &declarator.init) {
            if shapes::is_generated(&name) {
                return;
            }
            self.name(value, &name);
        }
        walk::walk_variable_declarator(self, declarator);
    }

    fn visit_assignment_expression(&mut self, assignment: &AssignmentExpression<'a>) {
        let target = assignment.left.span().source_text(self.source);
        if let Some(used) = self.use_of(&assignment.right) {
            used.is_replacement = target.ends_with(".value");
            let parts = target.split('.').map(str::trim);
            let parts = Vec::from_iter(
                parts.filter(|part| !["module", "exports", "this", "prototype"].contains(part)),
            );
            if !parts.is_empty() {
                self.name(&assignment.right, &parts.join("."));
            }
        }
        walk::walk_assignment_expression(self, assignment);
    }

    fn visit_object_property(&mut self, property: &ObjectProperty<'a>) {
        if let Some(name) = property.key.name().and_then(|name| name.into_cow_str()) {
            self.name(&property.value, &name);
        }
        walk::walk_object_property(self, property);
    }

    fn visit_object_method_property(&mut self, method: &ObjectMethodProperty<'a>) {
        if let Some(name) = method.key.name().and_then(|name| name.into_cow_str()) {
            self.uses.entry(method.value.span).or_default().name = Some(shortened(&name));
        }
        walk::walk_object_method_property(self, method);
    }

    fn visit_class(&mut self, class: &Class<'a>) {
        let given = self.uses.remove(&class.span).and_then(|used| used.name);
        let name = class.id.as_ref().map(|id| id.name.to_string()).or(given);

        let outer = std::mem::replace(&mut self.class, name);
        walk::walk_class(self, class);
        self.class = outer;
    }

    fn visit_method_definition(&mut self, method: &MethodDefinition<'a>) {
        self.uses.entry(method.value.span).or_default().name = Some(self.member_name(&method.key));
        walk::walk_method_definition(self, method);
    }

    fn visit_property_definition(&mut self, property: &PropertyDefinition<'a>) {
        if let Some(value) = &property.value {
            self.name(value, &self.member_name(&property.key));
        }
        walk::walk_property_definition(self, property);
    }
}

fn shortened(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}
