//! Runs the commands of its WebSocket clients, and tells the group `closes` about each closed connection.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
mod component {
    wit_bindgen::generate!({
        path: ["../../../../../handlers/wit", "wit"],
        world: "test:websocket-async/websocket-async",
        generate_all,
    });

    use cleave::websocket::connections::{Message, broadcast, close, join, leave, send};
    use exports::cleave::websocket::events::{self, Acceptance, Refusal, Request};
    use exports::test::websocket_async::{account, guard, notifier};

    struct Puppet;

    impl events::Guest for Puppet {
        fn on_open(id: String, request: Request) -> Result<Acceptance, Refusal> {
            let mut protocol = request.protocols.last().cloned();
            match request.query.split_once('=') {
                Some(("refuse", status)) => {
                    let status = status.parse().unwrap_or(0);
                    let reason = "<members> only".to_owned();
                    return Err(Refusal { status, reason });
                }
                Some(("protocol", name)) => protocol = Some(name.to_owned()),
                _ => {}
            }
            let token = request
                .headers
                .iter()
                .find(|(name, _)| name == "x-token" || name == "cookie" || name == "cleave-identity");
            let token = token.map_or("-", |(_, value)| value);
            let greeting = format!("{id} {} {} {token}", request.path, request.query);
            let _ = send(&id, &Message::Text(greeting));
            let data = request.query;
            Ok(Acceptance { protocol, data })
        }

        fn on_message(id: String, data: String, message: Message) -> Result<Option<String>, String> {
            let Message::Text(text) = &message else {
                let _ = send(&id, &message);
                return Ok(None);
            };
            let number = |text: &str| text.parse::<usize>().unwrap_or(0);
            let answer = match text.split(' ').collect::<Vec<_>>()[..] {
                ["data"] => data,
                ["data", new] => return Ok(Some(new.to_owned())),
                ["fail", reason] => return Err(reason.to_owned()),
                ["trap"] => std::arch::wasm32::unreachable(),
                ["join", group] => format!("{:?}", join(&id, group)),
                ["leave", group] => format!("{:?}", leave(&id, group)),
                ["send", to, text] => format!("{:?}", send(to, &Message::Text(text.into()))),
                ["close", to, code] => format!("{:?}", close(to, number(code) as u16, "bye")),
                ["fill", group, bytes] => {
                    let message = Message::Text("x".repeat(number(bytes)));
                    format!("{:?}", broadcast(group, &message, Some(&id)))
                }
                _ => text.clone(),
            };
            let _ = send(&id, &Message::Text(answer));
            Ok(None)
        }

        fn on_close(_: String, data: String, code: u16, reason: String) {
            let _ = broadcast("closes", &Message::Text(format!("{data} {code} {reason}")), None);
        }
    }

    impl notifier::Guest for Puppet {
        async fn notify(connection: String, text: String) -> bool {
            send(&connection, &Message::Text(text)).unwrap_or(false)
        }
    }

    impl guard::Guest for Puppet {
        fn check(headers: Vec<(String, String)>) -> Result<String, guard::Refusal> {
            let user = headers.iter().find_map(|(name, value)| match name.as_str() {
                "authorization" => value.strip_prefix("Bearer "),
                ":path" => Some(value.split_once("?user=")?.1),
                _ => None,
            });
            match user.ok_or(guard::Refusal::Denied)? {
                "banned" => Err(guard::Refusal::PermissionDenied),
                "trap" => std::arch::wasm32::unreachable(),
                "function" => Ok(headers[0].1.clone()),
                user => Ok(user.to_owned()),
            }
        }
    }

    impl account::Guest for Puppet {
        fn describe(before: u32, user: String, tenant: Option<String>, after: Vec<String>) -> String {
            format!(
                "{before} {user} {} {}",
                tenant.unwrap_or_default(),
                after.concat()
            )
        }

        fn log_in(user: String) -> String {
            user
        }
    }

    export!(Puppet);
}
