//! Tests of the definitions of all tools. `tests/it/mcp.rs` uses them with a node.

use serde_json::{Map, Value, json};

use super::*;

/// Returns arguments that satisfy the schema of a tool.
fn arguments(tool: &Tool) -> Map<String, Value> {
    let schema = tool.describe().schema_as_json_value();
    let required = schema["required"].as_array().unwrap().iter();
    let argument = |name: &Value| {
        let name = name.as_str().unwrap();
        let value = match name {
            "trace" => json!("4bf92f3577b34da6a3ce929d0e0e4736"),
            "interface" => json!("shop:catalog/catalog"),
            _ => match &schema["properties"][name]["enum"][0] {
                Value::Null => json!("cart"),
                first => first.clone(),
            },
        };
        (name.to_owned(), value)
    };
    required.map(argument).collect()
}

#[tokio::test]
async fn every_tool_is_implemented() {
    // A socket that does not listen refuses connections, and no other process can get its port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let server = Server::new(&format!("http://{}", closed.local_addr().unwrap()), true);
    for tool in &tools::ALL {
        let error = server.requests().run(tool, arguments(tool)).await.unwrap_err();
        assert!(
            matches!(error, Error::Api(cleave_client::Error::NotRunning { .. })),
            "{}: {error}",
            tool.name
        );
    }
}

#[tokio::test]
async fn invalid_arguments_are_explained() {
    let server = Server::new(client::LOCAL_SERVER, false);
    let show = server.find("show_handler").unwrap();
    for (arguments, words) in [
        (json!({}), "needs `handler`"),
        (json!({ "handler": "Not A Name" }), "`handler` is invalid"),
        (json!({ "name": "cart" }), "no parameter `name`"),
    ] {
        let arguments = arguments.as_object().unwrap().clone();
        let error = server
            .requests()
            .run(show, arguments)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn writes_need_permission() {
    let reading = Server::new(client::LOCAL_SERVER, false);
    let writing = Server::new(client::LOCAL_SERVER, true);
    for tool in &tools::ALL {
        assert_eq!(reading.find(tool.name).is_ok(), !tool.writes, "{}", tool.name);
        assert!(writing.find(tool.name).is_ok());
    }
    let error = reading.find("place").unwrap_err();
    assert!(error.message.contains("--allow-writes"), "{error:?}");
}
