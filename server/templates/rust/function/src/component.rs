//! The component: one trait for each interface that `wit/world.wit` exports.

mod panic;

wit_bindgen::generate!({ path: "wit", world: "handler", generate_all });

use exports::local::{{snake}}::greeter::{Fault, Guest};

struct Component;

impl Guest for Component {
    fn greet(name: String) -> Result<String, Fault> {
        panic::log_panics();
        Ok(crate::greet(&name))
    }
}

export!(Component);
