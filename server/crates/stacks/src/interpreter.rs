//! `Interpreter`: recognizes a handler whose code is data for an interpreter, so that no frame names its functions.

/// The language of an interpreter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interpreter(&'static str);

/// Functions that only the interpreter of a language has. Stripped builds are known by their exports.
const SIGNS: [(&str, &[&str]); 6] = [
    ("Python", &["_PyEval_EvalFrameDefault"]),
    ("JavaScript", &["check_init", "JS_CallInternal"]),
    ("Ruby", &["vm_exec_core", "rb_vm_exec"]),
    ("Lua", &["luaV_execute"]),
    ("PHP", &["execute_ex"]),
    (".NET", &["mono_interp_exec_method"]),
];

impl Interpreter {
    /// `has_function` says if a function is on the stack, or is exported by a module that is.
    pub fn find(has_function: impl Fn(&str) -> bool) -> Option<Self> {
        let mut known = SIGNS.into_iter();
        let (language, _) = known.find(|(_, functions)| functions.iter().any(|name| has_function(name)))?;
        Some(Self(language))
    }

    pub(crate) fn note(self) -> String {
        format!(
            "The handler runs in an interpreter for {}, so Cleave sees only the interpreter's functions.",
            self.0
        )
    }
}
