//! `Requests`: runs the tools with requests to the node's API.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use cleave_core::clock::Clock;
use http::Method;
use protocol::api::calls::CallRequest;
use protocol::api::handlers::HandlerAction;
use protocol::api::placement::{Mode, Placement, PlacementStatus};
use protocol::{HandlerName, InterfaceName, TraceId, url};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::tools::Tool;
use crate::cli::Remote;
use crate::cli::client::Client;
use crate::cli::error::Error;
use crate::cli::predict::predict_stored;
use crate::cli::wait_for_placement::apply_and_wait;

/// Default number of traces and lines.
const LIMIT_DEFAULT: u64 = 20;
/// Default age of the requests behind a prediction.
const REQUEST_AGE_DEFAULT: Duration = Duration::from_secs(10 * 60);
/// Maximum time until a change of the placement is applied.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Client of the node whose tools are offered.
pub(super) struct Requests {
    client: Client,
    remote: Remote,
}

/// Arguments of a call.
struct Arguments(Map<String, Value>);

impl Requests {
    pub(super) fn new(remote: Remote) -> Self {
        Self {
            client: remote.client(),
            remote,
        }
    }

    /// Runs a tool and returns its result.
    pub(super) async fn run(&self, tool: &Tool, arguments: Map<String, Value>) -> Result<Value, Error> {
        tool.check(&arguments).map_err(Error::Usage)?;
        let arguments = Arguments(arguments);
        match tool.name {
            "list_handlers" => self.get("handlers").await,
            "show_handler" => {
                let name: HandlerName = arguments.parsed("handler")?;
                self.get(&format!("handlers/{name}")).await
            }
            "search_traces" => {
                let keys = [
                    ("q", "query"),
                    ("handler", "handler"),
                    ("status", "status"),
                    ("min_ms", "min_ms"),
                    ("sort", "sort"),
                ];
                self.get(&arguments.path("traces", &keys)?).await
            }
            "show_trace" => {
                let id: TraceId = arguments.parsed("trace")?;
                let mut detail = self.get(&format!("traces/{id}")).await?;
                let logs = self.get(&format!("logs?trace={id}")).await?;
                detail["log_lines"] = logs["items"].clone();
                Ok(detail)
            }
            "search_logs" => {
                let keys = [
                    ("q", "text"),
                    ("handler", "handler"),
                    ("level", "level"),
                    ("trace", "trace"),
                ];
                self.get(&arguments.path("logs", &keys)?).await
            }
            "list_edges" => self.get("edges").await,
            "edge_costs" => {
                let since = arguments.since("since")?;
                self.get(&format!("edges/bill?{since}")).await
            }
            "compare_placements" => self.compare_placements(&arguments).await,
            "call_function" => self.call(&arguments).await,
            "place" => self.place(&arguments).await,
            "control_handler" => self.control(&arguments).await,
            other => Err(Error::Failed(format!("the tool `{other}` is not implemented"))),
        }
    }

    async fn get(&self, path: &str) -> Result<Value, Error> {
        self.client.get(path).await
    }

    async fn compare_placements(&self, arguments: &Arguments) -> Result<Value, Error> {
        let runs = self.get("load-runs").await?;
        let split: Vec<HandlerName> = arguments.optional("split")?.unwrap_or_default();
        let placement: Option<String> = arguments.optional("placement")?;
        let mut result = json!({ "load_tests": runs["items"] });
        if split.is_empty() && placement.is_none() {
            return Ok(result);
        }
        let minutes: Option<u64> = arguments.optional("since_minutes")?;
        let since = minutes.map_or(REQUEST_AGE_DEFAULT, |minutes| {
            Duration::from_secs(minutes.saturating_mul(60))
        });
        let server = self.remote.server.clone();
        // The replay computes for a while, and must not delay the other tools.
        let predicted = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| Error::Failed(error.to_string()))?;
            runtime.block_on(predict_stored(server, split, placement, since))
        });
        let report = predicted
            .await
            .map_err(|error| Error::Failed(format!("the prediction failed: {error}")))??;
        result["prediction"] =
            serde_json::from_str(&report).map_err(|error| Error::Failed(error.to_string()))?;
        Ok(result)
    }

    async fn call(&self, arguments: &Arguments) -> Result<Value, Error> {
        let interface: InterfaceName = arguments.parsed("interface")?;
        let function: String = arguments.required("function")?;
        let request = CallRequest {
            args: arguments.0.get("arguments").cloned().unwrap_or_default(),
            ..CallRequest::default()
        };
        let path = format!("call/{interface}/{}", url::encode(&function));
        self.client
            .send(Method::POST, &path, &request, CALL_TIMEOUT)
            .await
    }

    async fn place(&self, arguments: &Arguments) -> Result<Value, Error> {
        let current: PlacementStatus = self.client.get("placement").await?;
        let mode: Mode = arguments.required("placement")?;
        let groups: Vec<Vec<HandlerName>> = arguments.optional("groups")?.unwrap_or_default();
        if (mode == Mode::Groups) == groups.is_empty() {
            return Err(Error::Usage(
                "`groups` belongs to the placement `groups`, and only to it".to_owned(),
            ));
        }
        let placement = Placement {
            mode,
            groups,
            ..current.desired
        };
        let change = (Method::PUT, "placement");
        let status = apply_and_wait(&self.remote, change, &placement, PLACEMENT_TIMEOUT).await?;
        serde_json::to_value(&status).map_err(|error| Error::Failed(error.to_string()))
    }

    async fn control(&self, arguments: &Arguments) -> Result<Value, Error> {
        let name: HandlerName = arguments.parsed("handler")?;
        let action: HandlerAction = arguments.required("action")?;
        let path = format!("handlers/{name}/{}", action.as_str());
        let () = self
            .client
            .send(Method::POST, &path, &json!({}), Duration::ZERO)
            .await?;
        self.get(&format!("handlers/{name}")).await
    }
}

impl Arguments {
    /// Returns an argument, or nothing if it is absent or null.
    fn optional<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        let value = self.0.get(name).cloned().unwrap_or_default();
        serde_json::from_value(value).map_err(|error| Error::Usage(format!("`{name}` is invalid: {error}")))
    }

    fn required<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        let value = self.optional(name)?;
        value.ok_or_else(|| Error::Usage(format!("`{name}` is missing")))
    }

    /// Parses an argument that is a name or an id.
    fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Error> {
        let text: String = self.required(name)?;
        text.parse()
            .map_err(|error| Error::Usage(format!("`{name}` is invalid: {error}")))
    }

    /// Returns the path of a list. `keys` has pairs of a query parameter and its argument.
    fn path(&self, list: &str, keys: &[(&str, &str)]) -> Result<String, Error> {
        let limit: Option<u64> = self.optional("limit")?;
        let limit = limit.unwrap_or(LIMIT_DEFAULT);
        let mut path = format!("{list}?limit={limit}&{}", self.since("from")?);
        for (key, name) in keys {
            let value = match self.0.get(*name) {
                None | Some(Value::Null) => continue,
                Some(Value::String(text)) => url::encode(text),
                Some(other) => url::encode(&other.to_string()),
            };
            path.push_str(&format!("{key}={value}&"));
        }
        Ok(path)
    }

    /// Returns the query parameter for the argument `since_minutes`, or nothing.
    fn since(&self, key: &str) -> Result<String, Error> {
        let minutes: Option<u64> = self.optional("since_minutes")?;
        let now_ms = Clock::system().now_ms();
        Ok(minutes.map_or_else(String::new, |minutes| {
            format!("{key}={}&", now_ms.saturating_sub(minutes.saturating_mul(60_000)))
        }))
    }
}
