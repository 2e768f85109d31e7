//! Describes the error that a function has returned, for the span of its call.

use cleave_call::json;
use cleave_call::telemetry::{OpenSpan, redact_json};
use cleave_protocol::outcome::RETURNED_ERROR;
use cleave_protocol::span::Value;

use super::deployed::{Deployed, FunctionIndex};

/// Maximum length of the text. Longer ones are truncated.
const TEXT_BYTES_MAX: usize = 256;
/// Maximum size of an error that is decoded, because that delays the reply.
const DECODED_BYTES_MAX: usize = 16 << 10;

/// Adds the error in the encoded `result` of a function to its span. An error without a value adds nothing.
pub(super) fn describe(span: &mut OpenSpan, deployed: &Deployed, function: FunctionIndex, result: &[u8]) {
    let text = if result.len() > DECODED_BYTES_MAX {
        Some(format!("{} bytes", result.len()))
    } else {
        to_text(span, deployed, function, result)
    };

    let attribute = text.map(|text| (RETURNED_ERROR.into(), Value::Text(text.into())));
    span.span_mut().attributes.extend(attribute);
}

fn to_text(span: &OpenSpan, deployed: &Deployed, function: FunctionIndex, result: &[u8]) -> Option<String> {
    let mut result = json::decode_result(&deployed.function(function)?.ty, result).ok()?;
    let error = result.get_mut("err").filter(|error| !error.is_null())?;
    // A secret could not be found after its characters were escaped, or after it was cut.
    redact_json(span.secrets().or(deployed.settings.secrets()), error);

    let mut text = error.as_str().map_or_else(|| error.to_string(), str::to_owned);
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push('…');
    }
    Some(text)
}
