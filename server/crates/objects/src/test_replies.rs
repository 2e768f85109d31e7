//! A decoder of replies for the tests of the store.

use cleave_protocol::value::{Value as _, ValueError};

use super::messages::{Function, Response};

/// Decodes a reply by the result type of its function.
pub(super) fn decode_reply(function: Function, value: &[u8]) -> Result<Result<Response, String>, ValueError> {
    Ok(match function {
        Function::GetContainer => Result::from_bytes(value)?.map(Response::Container),
        Function::GetObject => Result::from_bytes(value)?.map(Response::Object),
        Function::ListObjects => Result::from_bytes(value)?.map(Response::Names),
        Function::Read => Result::from_bytes(value)?.map(Response::Content),
        _ => Result::from_bytes(value)?.map(|()| Response::Nothing),
    })
}
