//! `Requests`: runs the tools with requests to the node's API.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::api::calls::CallRequest;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerAction;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{HandlerName, InterfaceName, TraceId};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::tools::Tool;
use crate::cli::Remote;
use crate::cli::client::Client;
use crate::cli::error::{Error, failed, usage};
use crate::cli::predict::predict_stored;
use crate::cli::wait_for_placement::apply_and_wait;

/// Default number of traces and lines.
const LIMIT_DEFAULT: f64 = 20.0;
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
        tool.check(&arguments)?;
        let arguments = Arguments(arguments);
        match tool.name {
            "list_handlers" => self.get(&endpoints::HANDLERS).await,
            "show_handler" => {
                let name: HandlerName = arguments.parsed("handler")?;
                self.get(&endpoints::HANDLER.at(name)).await
            }
            "search_traces" => {
                let keys = [
                    ("q", "query"),
                    ("handler", "handler"),
                    ("status", "status"),
                    ("sort", "sort"),
                ];
                let mut filters = arguments.filters(&keys)?;
                let min_ms = arguments.number("min_ms")?;
                filters.extend(min_ms.map(|ms| ("min_us", ((ms * 1e3).round() as u64).to_string())));
                self.get(&endpoints::TRACES.with_all(&filters)).await
            }
            "show_trace" => {
                let id: TraceId = arguments.parsed("trace")?;
                let mut detail = self.get(&endpoints::TRACE.at(id)).await?;
                let logs = self.get(&endpoints::LOGS.with("trace", id)).await?;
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
                self.get(&endpoints::LOGS.with_all(&arguments.filters(&keys)?))
                    .await
            }
            "list_edges" => self.get(&endpoints::EDGES).await,
            "edge_costs" => {
                let since = arguments.since("since")?;
                self.get(&endpoints::EDGE_COSTS.with_all(since.as_slice())).await
            }
            "compare_placements" => self.compare_placements(&arguments).await,
            "call_function" => self.call(&arguments).await,
            "place" => self.place(&arguments).await,
            "control_handler" => self.control(&arguments).await,
            other => Err(failed!("the tool `{other}` is not implemented")),
        }
    }

    /// Returns a response as it is, so that it keeps the fields of a newer node.
    async fn get<Q, R>(&self, endpoint: &Endpoint<Q, (), R>) -> Result<Value, Error> {
        Ok(self.client.fetch(&endpoint.cast()).await?)
    }

    async fn compare_placements(&self, arguments: &Arguments) -> Result<Value, Error> {
        let runs = self.get(&endpoints::LOAD_RUNS).await?;
        let split: Vec<HandlerName> = arguments.optional("split")?.unwrap_or_default();
        let placement: Option<String> = arguments.optional("placement")?;
        let mut result = json!({ "load_tests": runs["items"] });
        if split.is_empty() && placement.is_none() {
            return Ok(result);
        }
        let since = arguments
            .age_ms()?
            .map_or(REQUEST_AGE_DEFAULT, Duration::from_millis);
        let server = self.remote.server.clone();
        // The replay computes for a while, and must not delay the other tools.
        let predicted = tokio::task::spawn_blocking(move || {
            crate::cli::run_single_threaded(predict_stored(server, split, placement, since))
        });
        let report = predicted
            .await
            .map_err(|error| failed!("the prediction failed: {error}"))??;
        result["prediction"] = serde_json::from_str(&report).map_err(Error::failed)?;
        Ok(result)
    }

    async fn call(&self, arguments: &Arguments) -> Result<Value, Error> {
        let interface: InterfaceName = arguments.parsed("interface")?;
        let function: String = arguments.required("function")?;
        let request = CallRequest {
            args: arguments.0.get("arguments").cloned().unwrap_or_default(),
            ..CallRequest::default()
        };
        let call = endpoints::call(interface.as_ref(), &function).cast();
        Ok(self.client.waiting(CALL_TIMEOUT).send(&call, &request).await?)
    }

    async fn place(&self, arguments: &Arguments) -> Result<Value, Error> {
        let current = self.client.fetch(&endpoints::PLACEMENT).await?;
        let mode: Mode = arguments.required("placement")?;
        let groups: Vec<Vec<HandlerName>> = arguments.optional("groups")?.unwrap_or_default();
        if (mode == Mode::Groups) == groups.is_empty() {
            return Err(usage!(
                "`groups` belongs to the placement `groups`, and only to it"
            ));
        }
        let placement = Placement {
            mode,
            groups,
            ..current.of_operator().clone()
        };
        let status = apply_and_wait(&self.remote, &endpoints::PLACE, &placement, PLACEMENT_TIMEOUT).await?;
        serde_json::to_value(&status).map_err(Error::failed)
    }

    async fn control(&self, arguments: &Arguments) -> Result<Value, Error> {
        let name: HandlerName = arguments.parsed("handler")?;
        let action: HandlerAction = arguments.required("action")?;
        self.client
            .fetch(&endpoints::control_handler(&name, action))
            .await?;
        self.get(&endpoints::HANDLER.at(name)).await
    }
}

impl Arguments {
    /// Returns an argument, or nothing if it is absent or null.
    fn optional<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        let value = self.0.get(name).cloned().unwrap_or_default();
        serde_json::from_value(value).map_err(|error| usage!("`{name}` is invalid: {error}"))
    }

    fn required<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        let value = self.optional(name)?;
        value.ok_or_else(|| usage!("`{name}` is missing"))
    }

    /// Returns a number from 0 on. In JSON Schema, `1.0` is an integer too, so integers are read in the same way.
    fn number(&self, name: &str) -> Result<Option<f64>, Error> {
        match self.optional::<f64>(name)? {
            Some(number) if number < 0.0 => Err(usage!("`{name}` is invalid: it is negative")),
            number => Ok(number),
        }
    }

    /// Returns the argument `since_minutes` in milliseconds.
    fn age_ms(&self) -> Result<Option<u64>, Error> {
        Ok(self
            .number("since_minutes")?
            .map(|minutes| (minutes * 60e3) as u64))
    }

    /// Parses an argument that is a name or an id.
    fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Error> {
        let text: String = self.required(name)?;
        text.parse()
            .map_err(|error| usage!("`{name}` is invalid: {error}"))
    }

    /// Returns the query of a list. `keys` has pairs of a query parameter and its argument.
    fn filters(&self, keys: &[(&'static str, &str)]) -> Result<Vec<(&'static str, String)>, Error> {
        let limit = self.number("limit")?;
        let mut filters = vec![("limit", limit.unwrap_or(LIMIT_DEFAULT).to_string())];
        filters.extend(self.since("from")?);
        for (key, name) in keys {
            match self.0.get(*name) {
                None | Some(Value::Null) => {}
                Some(Value::String(text)) => filters.push((key, text.clone())),
                Some(other) => filters.push((key, other.to_string())),
            }
        }
        Ok(filters)
    }

    /// Returns the query parameter for the argument `since_minutes`, or nothing.
    fn since(&self, key: &'static str) -> Result<Option<(&'static str, String)>, Error> {
        let now_ms = Clock::system().now_ms();
        let since = self.age_ms()?.map(|age_ms| now_ms.saturating_sub(age_ms));
        Ok(since.map(|since| (key, since.to_string())))
    }
}
