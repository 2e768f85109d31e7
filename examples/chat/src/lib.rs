//! A chat: each path is a room, and each room is a group of WebSocket connections.

use sdk::Outcome as _;
use sdk::http::{self, Request, Response};
use sdk::websocket::{Acceptance, Connections, Events, Message, Refusal, SendError};

use bindings::exports::example::chat::announcer::Fault;

sdk::handler! { path: "wit", world: "chat", handler: Chat(World) }

/// The handler.
pub struct Chat<W>(pub W);

impl<W: Connections> Chat<W> {
    /// Sends a line to the room of a connection. Its data is `ROOM NAME`; a path has no spaces.
    fn say(&self, data: &str, behind_name: &str) -> Result<u32, SendError> {
        let (room, name) = data.split_once(' ').unwrap_or_default();
        self.0
            .broadcast(room, &Message::Text(format!("{name}{behind_name}")), None)
    }
}

impl<W: Connections> Events for Chat<W> {
    fn on_open(&self, connection: &str, request: &Request, _: &[String]) -> Result<Acceptance, Refusal> {
        let query = request.query_fields();
        let name = Some(query.get("name"))
            .filter(|name| (1..=40).contains(&name.len()))
            .ok_or_else(|| Refusal {
                status: 400,
                reason: "add `?name=NAME`, with at most 40 bytes".to_owned(),
            })?;
        let data = format!("{} {name}", request.path);
        self.0.join(connection, &request.path)?;
        self.say(&data, " joined")?;
        Ok(Acceptance { protocol: None, data })
    }

    fn on_message(&self, connection: &str, data: &str, message: Message) -> Result<Option<String>, String> {
        match message {
            Message::Text(text) => _ = self.say(data, &format!(": {text}"))?,
            Message::Binary(_) => self.0.close(connection, 1003, "this chat takes only text")?,
        }
        Ok(None)
    }

    fn on_close(&self, _: &str, data: &str, _: u16, _: &str) {
        // Nobody waits for this line, so nobody can be told that it failed.
        let _ = self.say(data, " left");
    }
}

impl<W: Connections> Announcer for Chat<W> {
    fn announce(&self, room: String, text: String) -> Result<u32, Fault> {
        let receivers = self.0.broadcast(&room, &Message::Text(text), None);
        Ok(receivers.required("the connections")?)
    }
}

impl<W> http::Handler for Chat<W> {
    fn handle(&self, _: Request) -> Response {
        Response::html(200, include_str!("page.html"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_in_their_room() {
        let chat = Chat(sdk::fake::Clients::default());
        let open = |id, path: &str, query: &str| {
            let request = Request {
                path: path.to_owned(),
                query: query.to_owned(),
                ..Request::default()
            };
            chat.on_open(id, &request, &[])
        };
        let ada = open("1", "/maths", "name=Ada").unwrap();
        open("2", "/ships", "name=Grace").unwrap();
        assert_eq!(open("3", "/maths", "").unwrap_err().status, 400);

        let text = |text: &str| Message::Text(text.to_owned());
        chat.on_message("1", &ada.data, text("hello")).unwrap();
        assert_eq!(chat.0.received("1"), [text("Ada joined"), text("Ada: hello")]);
        assert_eq!(chat.0.received("2"), [text("Grace joined")]);

        chat.on_message("1", &ada.data, Message::Binary(vec![1])).unwrap();
        assert_eq!(chat.0.close_code("1"), Some(1003));
    }
}
