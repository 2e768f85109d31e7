//! Box around the nodes of one machine, if they run on several.

use cleave_protocol::MachineName;
use leptos::prelude::*;

use super::super::MapState;
use super::placed;
use crate::app::optional::OptionalSignal;

pub fn machine_box(view: MapState, name: MachineName) -> AnyView {
    let wanted = name.clone();
    let rect = Memo::new(move |_| {
        view.layout.map_or_default(|layout| {
            let found = layout.machines.iter().find(|machine| machine.name == wanted);
            found.map(|machine| machine.rect).unwrap_or_default()
        })
    });
    view! {
        <div
            {..placed(rect)}
            class="map-machine"
            data-machine=name.to_string()
        >
            <p class="map-node-head"><span>{format!("machine {name}")}</span></p>
        </div>
    }
    .into_any()
}
