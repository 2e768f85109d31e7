//! The component: Cleave calls it for each event of a WebSocket connection. Everybody is told the greeting for each name
//! that a client sends.

mod panic;

wit_bindgen::generate!({ path: "wit", world: "handler", generate_all });

use cleave::websocket::connections::{self, Message};
use exports::cleave::websocket::events::{Acceptance, Guest, Refusal, Request};

const GROUP: &str = "everybody";

struct Component;

impl Guest for Component {
    fn on_open(connection: String, _request: Request) -> Result<Acceptance, Refusal> {
        panic::log_panics();
        connections::join(&connection, GROUP).map_err(|error| Refusal {
            status: 503,
            reason: error.to_string(),
        })?;
        // The further events get `data`. Variables do not last from one event to the next.
        Ok(Acceptance {
            protocol: None,
            data: String::new(),
        })
    }

    fn on_message(
        _connection: String,
        _data: String,
        message: Message,
    ) -> Result<Option<String>, String> {
        panic::log_panics();
        if let Message::Text(name) = message {
            let greeting = Message::Text(crate::greet(&name));
            connections::broadcast(GROUP, &greeting, None).map_err(|error| error.to_string())?;
        }
        Ok(None)
    }

    fn on_close(_connection: String, _data: String, _code: u16, _reason: String) {}
}

export!(Component);
