//! Small modules that stand for those of a user. Each caller asks its callee a known number of times.

use std::path::{Path, PathBuf};

use super::{componentize, contracts};

/// Responds with the status 200 and no body.
const WEB_HANDLER: &str = r#"
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $headers (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
        (func $respond (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[resource-drop]incoming-request" (func $drop (param i32)))
    (memory (export "memory") 1)
    (func (export "wasi:http/incoming-handler@0.2.12#handle") (param $request i32) (param $out i32)
        (drop (call $sum (i32.const 1)))
        (call $drop (local.get $request))
        (call $respond (local.get $out) (i32.const 0) (call $response (call $headers))
            (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))"#;

/// A caller and its callee, whose function `times-ten` multiplies a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UserModules {
    /// The web handler `kiosk` calls `pricing`.
    Web,
    /// The function `total` of `billing` adds up the results of `tax`.
    Functions,
}

impl UserModules {
    /// Returns the names of caller and callee.
    pub(crate) fn names(self) -> [&'static str; 2] {
        match self {
            Self::Web => ["kiosk", "pricing"],
            Self::Functions => ["billing", "tax"],
        }
    }

    /// Writes both files, with a caller that makes so many calls for each request.
    pub(crate) fn write(self, folder: &Path, calls: usize) -> [PathBuf; 2] {
        let [caller, callee] = self.names();
        let package = format!(
            "package user:{caller}; interface {callee} {{ times-ten: func(n: u32) -> u32; }}
            interface bills {{ total: func(amount: u32) -> u32; }}"
        );
        let (export, entry) = match self {
            Self::Web => ("wasi:http/incoming-handler@0.2.12", WEB_HANDLER),
            Self::Functions => ("bills", r#"(export "user:billing/bills#total" (func $sum))"#),
        };

        let of_caller = format!(
            r#"(import "user:{caller}/{callee}" "times-ten" (func $ask (param i32) (result i32))) {entry}
            (func $sum (param i32) (result i32) (i32.const 0) {})"#,
            "(i32.add (call $ask (local.get 0)))".repeat(calls)
        );
        let of_callee = format!(
            r#"(func (export "user:{caller}/{callee}#times-ten") (param i32) (result i32) (i32.mul (local.get 0) (i32.const 10)))"#
        );

        let write = |name: &str, code: &str, world: &str| {
            let file = folder.join(format!("{name}.wasm"));
            let component = componentize(
                &format!("(module {code})"),
                contracts(),
                &format!("{package} world module {{ {world} }}"),
            );
            std::fs::write(&file, component).expect("the folder is writable");
            file
        };
        [
            write(caller, &of_caller, &format!("import {callee}; export {export};")),
            write(callee, &of_callee, &format!("export {callee};")),
        ]
    }
}
