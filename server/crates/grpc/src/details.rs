//! `Details`: what a status says besides its code and its text.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::prost_types::Any;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value, json};
use tonic::Status;

use crate::decode_limits::is_within_limits;
use crate::proto_file;

/// Servers send these details without importing their file.
static STANDARD_DETAILS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    proto_file::compile("details.proto", include_str!("details.proto")).expect("the file is valid")
});

/// `google.rpc.Status`, the standard form of the details of a status.
#[derive(prost::Message)]
pub(crate) struct Details {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) details: Vec<Any>,
}

/// Returns the details of a status, or none if they are malformed or nested too deeply for prost.
pub(crate) fn read(status: &Status) -> Vec<Any> {
    let bytes = Some(status.details()).filter(|bytes| is_within_limits(bytes, 0, &mut { usize::MAX }));
    Details::decode(bytes.unwrap_or_default())
        .unwrap_or_default()
        .details
}

/// Returns the text of a status. Its details follow on a line of their own, as a JSON array.
pub(crate) fn full_text(status: &Status, descriptors: &DescriptorPool) -> String {
    let details = read(status);
    if details.is_empty() {
        return status.message().to_owned();
    }
    let described = details.iter().map(|any| {
        let known = to_json(any, descriptors).filter(Value::is_object);
        let mut json = known.unwrap_or_else(|| json!({ "value": STANDARD.encode(&any.value) }));
        json["@type"] = any.type_url.clone().into();
        json
    });
    format!("{}\n{}", status.message(), Value::from_iter(described))
}

/// [`read`] has checked the nesting of the value too.
fn to_json(Any { type_url, value }: &Any, descriptors: &DescriptorPool) -> Option<Value> {
    let name = type_url.rsplit('/').next()?;
    let ty = descriptors
        .get_message_by_name(name)
        .or_else(|| STANDARD_DETAILS.get_message_by_name(name));
    serde_json::to_value(DynamicMessage::decode(ty?, &value[..]).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deeply_nested_details_are_left_out() {
        let status = Status::with_details(tonic::Code::NotFound, "no", vec![0x23; 700_000].into());
        assert_eq!(full_text(&status, &DescriptorPool::new()), "no");
    }
}
