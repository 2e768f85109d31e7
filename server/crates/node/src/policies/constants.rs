//! Encodes the constant results of a fallback, for functions and for HTTP requests.

use std::collections::BTreeMap;

use cleave_call::json::{self, JsonError};
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::http_call::{self, HEADERS_MAX};
use cleave_protocol::policy::ConstantResult;
use cleave_protocol::{InvalidInput, TypeHash, invalid};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::Value;

/// The constant for an HTTP request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConstantResponse {
    status: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: String,
}

/// Encodes the result of a function. TOML has no `null`, so a string can also be the JSON of the result. That meaning
/// comes first if both fit the type.
pub(super) fn result(
    function: &str,
    ty: &FunctionType,
    hash: TypeHash,
    value: &Value,
) -> Result<ConstantResult, InvalidInput> {
    let encode = |value: &Value| {
        Ok(ConstantResult {
            function: function.to_owned(),
            type_hash: Some(hash),
            value: json::encode_result(ty, value)?,
            is_err: matches!(ty.result, Some(WitType::Result(..))) && value.get("err").is_some(),
        })
    };
    let encoded = match value.as_str().and_then(|text| serde_json::from_str(text).ok()) {
        Some(parsed) => encode(&parsed).or_else(|error| encode(value).map_err(|_| error)),
        None => encode(value),
    };
    encoded.map_err(|JsonError { pointer, message }| match pointer.as_str() {
        "" => message.into(),
        _ => invalid!("at `{pointer}`: {message}"),
    })
}

/// Encodes the response to the requests with a method.
pub(super) fn response(method: &str, value: &Value) -> Result<ConstantResult, InvalidInput> {
    let example = r#"write it as { status = 200, headers = { content-type = "text/plain" }, body = "…" }"#;
    if !value.is_object() {
        return Err(invalid!("not a response; {example}"));
    }
    let constant = ConstantResponse::deserialize(value).map_err(|error| invalid!("{error}; {example}"))?;
    let status = constant.status.unwrap_or(200);
    if !(200..600).contains(&status) {
        return Err(invalid!("`status` is {status}; write 200 to 599"));
    }
    if constant.headers.len() > HEADERS_MAX {
        return Err(invalid!("a response has at most {HEADERS_MAX} headers"));
    }
    let mut headers = Vec::new();
    for (name, value) in constant.headers {
        match (
            HeaderName::try_from(&name),
            HeaderValue::from_bytes(value.as_bytes()),
        ) {
            (Ok(name), _) if [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name) => {
                return Err(invalid!("Cleave sets the header `{name}` itself; remove it"));
            }
            (Ok(name), Ok(_)) => headers.push((name.to_string(), value.into())),
            _ => {
                return Err(invalid!(
                    "the header {name:?} has a character that HTTP does not allow"
                ));
            }
        }
    }
    let response = http_call::Response {
        status,
        headers,
        body: constant.body.into(),
    };
    Ok(ConstantResult {
        function: method.to_owned(),
        type_hash: None,
        value: response.encode().into(),
        is_err: false,
    })
}
