//! `Interpreter`: recognizes a handler whose code is data for an interpreter, so that no frame names its functions.

/// The language of an interpreter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interpreter(&'static str);

/// Functions that only the interpreter of a language has all of. Stripped builds are known by their exports.
const SIGNS: [(&str, &[&str]); 9] = [
    ("Python", &["_PyEval_EvalFrameDefault"]),
    ("JavaScript", &["check_init"]),
    ("JavaScript", &["JS_CallInternal"]),
    ("JavaScript", &["cabi_post_init", "wit_dylib_export_call"]),
    ("Ruby", &["vm_exec_core"]),
    ("Ruby", &["rb_vm_exec"]),
    ("Lua", &["luaV_execute"]),
    ("PHP", &["execute_ex"]),
    (".NET", &["mono_interp_exec_method"]),
];

impl Interpreter {
    /// `has_function` says if a function is on the stack, or is exported by a module that is.
    pub fn find(has_function: impl Fn(&str) -> bool) -> Option<Self> {
        let mut known = SIGNS.into_iter();
        let (language, _) = known.find(|(_, functions)| functions.iter().all(|name| has_function(name)))?;
        Some(Self(language))
    }

    pub(crate) fn note(self) -> String {
        format!(
            "The handler runs in an interpreter for {}, so Cleave sees only the interpreter's functions.",
            self.0
        )
    }
}
