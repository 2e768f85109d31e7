//! `cleave call`: calls one function.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use cleave_common::text;
use cleave_protocol::api::calls::CallRequest;
use cleave_protocol::api::endpoints;
use cleave_protocol::span::STACKTRACE;
use cleave_protocol::{ErrorCode, HandlerName, InterfaceName, TraceId};
use serde_json::Value;

use super::client::Client;
use super::error::{Error, usage};
use super::output::{duration, eprint_line, print_json};
use super::{Remote, input, to_ms};

/// Maximum length of the arguments in bytes. It is the API's limit.
const JSON_BYTES_MAX: u64 = 32 << 20;
/// How long the span of another process may take to arrive, and how often it is looked for.
const SPAN_WAIT: Duration = Duration::from_secs(2);
const SPAN_POLL: Duration = Duration::from_millis(100);

/// Arguments of `cleave call`.
#[derive(Debug, Args)]
#[command(after_help = "\
Pass the arguments as a JSON array, or as an object with the parameter names as keys. A single argument can also stand
alone. A record is an object, a variant \"case\" or {\"case\": value}, an option null or the value, list<u8>
{\"base64\": \"…\"}.

EXAMPLES:
  cleave call shop:catalog/catalog list-products
  cleave call shop:catalog/catalog get-product '[\"harbour-mug\"]'
  cleave call shop:cart/cart add-item \\
  '{\"user-id\": \"ann\", \"item\": {\"product-id\": \"harbour-mug\", \"quantity\": 2}}'
  cleave call shop:cart/cart add-item @item.json
  cleave call greeter greet '[\"Ada\"]'                                       any function of one handler
  cleave call audit@shop:email/email send-confirmation - < order.json      a specific handler when several export it")]
pub(super) struct CallArgs {
    /// `package:name/interface`, with or without a version; HANDLER@INTERFACE, or only HANDLER
    #[arg(value_parser = interface)]
    interface: String,

    /// Function name, as in the WIT file
    #[arg(value_parser = function)]
    function: String,

    /// Arguments; `@FILE` reads them from a file, `-` from standard input
    #[arg(value_name = "JSON")]
    arguments: Option<String>,

    /// Timeout
    #[arg(long, value_name = "D", default_value = "5s", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &CallArgs) -> Result<(), Error> {
    let request = CallRequest {
        args: arguments(args.arguments.as_deref())?,
        timeout_ms: Some(to_ms(args.timeout)),
        sampled: None,
        trace_id: None,
    };
    let call = endpoints::call(&args.interface, &args.function);
    let client = args.remote.client().waiting(args.timeout);
    let mut reply = client.send(&call, &request).await;
    if let Err(cleave_client::Error::Refused(problem)) = &mut reply
        && let Some(trace) = problem.trace_id
        && problem.stack.is_none()
        && problem.code == ErrorCode::Deadline.as_str()
    {
        problem.stack = tokio::time::timeout(SPAN_WAIT, stack_in_trace(&client, trace))
            .await
            .ok();
    }

    let reply = reply?;
    if args.remote.json {
        return print_json(&reply);
    }
    print_json(&reply.result)?;
    eprint_line(&format!(
        "{} · cleave trace {}",
        duration(reply.duration_ns),
        reply.trace_id
    ));
    Ok(())
}

/// Waits for the stack of a call that has missed its deadline. Apart, the caller gives up before the callee can send it.
async fn stack_in_trace(client: &Client, trace: TraceId) -> String {
    loop {
        let detail = client.fetch(&endpoints::TRACE.at(trace)).await;
        let rows = detail.iter().flat_map(|detail| &detail.spans);
        if let Some(stack) = rows.rev().find_map(|row| row.span.text_attribute(STACKTRACE)) {
            return stack.to_string();
        }
        tokio::time::sleep(SPAN_POLL).await;
    }
}

fn arguments(argument: Option<&str>) -> Result<Value, Error> {
    let Some(argument) = argument else {
        return Ok(Value::Null);
    };
    let unreadable =
        |from: &str, error: text::Error| usage!("cannot read the arguments from {from}: {error}");
    let (text, remedy) = match argument.strip_prefix('@') {
        // Valid JSON never starts with `@`.
        Some(path) => {
            let text = input::read_text(path, JSON_BYTES_MAX);
            (text.map_err(|error| unreadable(&format!("`{path}`"), error))?, "")
        }
        None if argument == "-" => {
            let text = text::read(std::io::stdin().lock(), JSON_BYTES_MAX);
            (text.map_err(|error| unreadable("standard input", error))?, "")
        }
        None => {
            let text = argument.trim_start_matches('\u{feff}').to_owned();
            (text, "; quote them for the shell, e.g. '[\"text\", 1]'")
        }
    };
    serde_json::from_str(&text).map_err(|error| {
        let line = text
            .lines()
            .nth(error.line().saturating_sub(1))
            .unwrap_or_default();
        let remedy = text::lookalike(line).map_or_else(|| remedy.to_owned(), |hint| format!("; {hint}"));
        usage!("the arguments are not valid JSON: {error}{remedy}")
    })
}

fn interface(text: &str) -> anyhow::Result<String> {
    if HandlerName::parse(text).is_ok() {
        return Ok(text.to_owned());
    }
    let slash = text.find('/').unwrap_or(text.len());
    let interface = match text[..slash].split_once('@') {
        Some((handler, _)) => {
            HandlerName::parse(handler)?;
            &text[handler.len() + 1..]
        }
        None => text,
    };
    InterfaceName::parse(interface)?;
    Ok(text.to_owned())
}

fn function(text: &str) -> anyhow::Result<String> {
    let is_name = !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    ensure!(
        is_name,
        "a function name consists of letters, digits and `-`; write `add-two` for `add_two`"
    );
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_interface_handler_or_both() {
        for good in [
            "shop:email/email",
            "shop:email/email@0.1.0",
            "audit@shop:email/email",
            "a@b:c/d@1.0.0",
            "email",
        ] {
            assert_eq!(interface(good).unwrap(), good);
        }
        for bad in [
            "",
            "shop:email",
            "Audit@shop:email/email",
            "@shop:email/email",
            "a/b/c",
        ] {
            assert!(interface(bad).is_err(), "{bad}");
        }
        assert!(function("list-products").is_ok());
        assert!(function("a/b").is_err() && function("").is_err());
    }

    #[test]
    fn invalid_json_arguments_are_usage_errors() {
        assert_eq!(arguments(None).unwrap(), Value::Null);
        assert_eq!(arguments(Some("[1]")).unwrap(), serde_json::json!([1]));
        assert_eq!(arguments(Some("lamp")).unwrap_err().exit_code(), 2);
        assert_eq!(arguments(Some("\u{feff}[1]")).unwrap(), serde_json::json!([1]));
        assert_eq!(arguments(Some("@/no/such/file")).unwrap_err().exit_code(), 2);
    }

    #[test]
    fn reads_arguments_file_in_any_encoding() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("item.json");
        let argument = format!("@{}", path.display());
        let marked: Vec<u8> = "\u{feff}[\"Käse\"]\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [marked, "\u{feff}[\"Käse\"]".into(), "[\"Käse\"]".into()] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(arguments(Some(&argument)).unwrap(), serde_json::json!(["Käse"]));
        }
        std::fs::write(&path, b"[\"K\xe4se\"]").unwrap();
        let error = arguments(Some(&argument)).unwrap_err().to_string();
        assert!(
            error.contains("item.json") && error.contains("not UTF-8"),
            "{error}"
        );
    }
}
