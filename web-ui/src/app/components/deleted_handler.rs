//! Notice for a view of handlers, such as the two ends of an edge, of which one is no longer deployed.

use cleave_protocol::HandlerName;
use leptos::prelude::*;

use super::async_state;
use crate::app::live::Live;
use crate::app::optional::OptionalSignal;

/// Returns the notice while one of the handlers does not exist. Other names, such as those of databases, are ignored.
pub fn deleted_handler(live: Live, mut names: Vec<HandlerName>) -> AnyView {
    names.retain(|name| !name.is_reserved() && !name.is_external());
    let deleted = Memo::new(move |_| {
        live.handlers.and_then(|all| {
            let is_deployed = |name: &HandlerName| all.iter().any(|handler| handler.name == *name);
            names.iter().find(|name| !is_deployed(name)).cloned()
        })
    });

    let notice = move || {
        deleted.map(|name| {
            async_state::gone(format!(
                "The handler {name} is not deployed. These figures are from the past."
            ))
        })
    };
    notice.into_any()
}
