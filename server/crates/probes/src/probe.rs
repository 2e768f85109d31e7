//! The text of probes. With line breaks added, `async function total(cart) { return await sum(cart); }` gets this body:
//!
//! ```js
//! const { __cleave = IDENTITY } = globalThis, __cleaveCall = __cleave(0, "enter", DEFINITION, [cart]);
//! try {
//!   return __cleave(__cleave(await __cleave(sum(cart), "await", __cleaveCall), "resume", __cleaveCall), "return", __cleaveCall);
//! } finally { __cleave(0, "exit", __cleaveCall) }
//! ```
//!
//! A probe refers to nothing in its file, so the text of a function still runs in a browser or a worker. It has no
//! branch and no function, which V8's coverage would report as not covered.

use serde::Serialize;

/// A built-in function that returns its first argument: the initial value of a reduction of nothing.
const IDENTITY: &str = "[].reduce.bind([],[].map)";

/// Begins a probe around an expression.
pub(crate) const BEFORE_VALUE: &str = " __cleave((";

/// Ends the `try` block of an asynchronous function that waits for its rehearsed round trip, if it has one.
pub(crate) const AWAITING_EXIT: &str =
    "}finally{const __cleaveTrip=__cleave(0,\"settle\",__cleaveCall);if(__cleaveTrip)await __cleaveTrip}";

/// What a function tells the tracer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Await,
    Yield,
    /// It begins `for await`.
    Iterate,
    /// It may go on after one of the above.
    Resume,
    Return,
    Exit,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Await => "await",
            Self::Yield => "yield",
            Self::Iterate => "iterate",
            Self::Resume => "resume",
            Self::Return => "return",
            Self::Exit => "exit",
        }
    }

    /// Ends a probe around an expression.
    pub(crate) fn after_value(self) -> String {
        format!("),\"{}\",__cleaveCall)", self.name())
    }

    pub(crate) fn statement(self) -> String {
        format!("__cleave(0,\"{}\",__cleaveCall);", self.name())
    }

    /// Ends a `try` block.
    pub(crate) fn finally(self) -> String {
        format!("}}finally{{{}}}", self.statement())
    }
}

/// What the position of a function in the source says about its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Form {
    /// It stands for another function, which it calls.
    Decorator,
    /// It is written as an argument within another function.
    Closure,
}

/// What the tracer knows of a function.
#[derive(Debug, Serialize)]
pub(crate) struct Definition<'d> {
    pub file: &'d str,
    pub line: u32,
    pub name: &'d str,
    pub parameters: &'d [&'d str],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub form: Option<Form>,
}

impl Definition<'_> {
    /// Begins the body. The definition is a string, which costs nothing to pass.
    pub(crate) fn prologue(&self) -> String {
        let json = serde_json::to_string(self).expect("it has only strings and numbers");
        let literal = serde_json::Value::String(json)
            .to_string()
            .replace('\u{2028}', "\\u2028")
            .replace('\u{2029}', "\\u2029");
        let arguments = self.parameters.join(",");
        format!(
            ";const{{__cleave={IDENTITY}}}=globalThis,__cleaveCall=__cleave(0,\"enter\",{literal},[{arguments}]);try{{"
        )
    }
}
