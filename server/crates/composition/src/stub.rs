//! Recognizes a stub by its code, so that no toolchain needs to be known by name.

use wasmparser::{Operator, Parser, Payload};

/// Returns true if each function of a component traps at once, except for empty ones, which free nothing after a call.
pub(crate) fn is_stub(component: &[u8]) -> bool {
    let mut traps = false;
    for payload in Parser::new(0).parse_all(component) {
        let first = match payload {
            Ok(Payload::CodeSectionEntry(body)) => {
                body.get_operators_reader().and_then(|mut code| code.read())
            }
            Ok(_) => continue,
            Err(_) => return false,
        };
        match first {
            Ok(Operator::Unreachable) => traps = true,
            Ok(Operator::End) => {}
            _ => return false,
        }
    }
    traps
}
