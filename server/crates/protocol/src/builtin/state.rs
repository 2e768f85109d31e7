//! `cleave:state/store`: requests, replies and errors, with their encoding.

mod write;

use bytes::Bytes;

use crate::error::CallError;
use crate::value::{Reader, Value, ValueError};
use crate::{builtin_functions, impl_value};

pub use write::{Change, WriteKind, WriteOutcome};

/// Name of the interface.
pub const INTERFACE: &str = "cleave:state/store@0.1.0";
/// Maximum length of a bucket name or a key.
pub const KEY_BYTES_MAX: usize = 512;
/// Maximum size of a value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys per page.
pub const KEYS_MAX: usize = 1_000;

/// An operation on a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub bucket: String,
    pub operation: Operation,
}

builtin_functions! {
    /// Function with its arguments.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub enum Operation {
        /// Reads the value of a key.
        "get" => Get { key: String },
        /// Writes the value of a key.
        "set" => Set { key: String, value: Bytes },
        /// Deletes a key.
        "delete" => Delete { key: String },
        /// Checks if a key exists.
        "exists" => Exists { key: String },
        /// Lists the keys of a bucket, page by page.
        "list-keys" => ListKeys {
            /// Cursor of the previous page.
            cursor: Option<String>,
        },
        /// Adds to a number.
        "increment" => Increment {
            key: String,
            /// Number to add.
            delta: i64,
        },
        /// Writes a value if the key still has the expected version (compare and swap).
        "swap" => Swap {
            key: String,
            /// Expected version, `None` if the key must not exist.
            expected: Option<u64>,
            value: Bytes,
        },
    }
}

/// A value with its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub value: Bytes,
    /// Version, which changes with every write and is never reused.
    pub version: u64,
}

impl_value!(record Entry { value, version });

/// A page of keys in byte order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPage {
    pub keys: Vec<String>,
    /// Cursor of the next page, `None` at the end.
    pub cursor: Option<String>,
}

impl_value!(record KeyPage { keys, cursor });

/// Result of [`Function::Swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasResult {
    /// The value was written with this version.
    Stored(u64),
    /// The key had another version. Contains its current value, `None` if it does not exist.
    Conflict(Option<Entry>),
}

impl_value!(variant CasResult {
    0 => Stored(version),
    1 => Conflict(entry),
});

/// Result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// Result of `get`.
    Entry(Option<Entry>),
    /// Result of `set` and `delete`.
    Nothing,
    /// Result of `exists`.
    Exists(bool),
    /// Result of `list-keys`.
    Keys(KeyPage),
    /// Result of `increment`.
    Sum(i64),
    /// Result of `swap`.
    Swapped(CasResult),
}

/// Reason why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateFault {
    /// The bucket name, the key or the value is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The value to increment is not a number.
    #[error("{0}")]
    NotANumber(String),
    /// The database failed.
    #[error("{0}")]
    Storage(String),
    /// The call to the state service failed.
    #[error(transparent)]
    CallFailed(CallError),
}

impl_value!(variant StateFault {
    0 => Invalid(reason),
    1 => NotANumber(reason),
    2 => Storage(reason),
    3 => CallFailed(error),
});

impl Request {
    pub fn function(&self) -> Function {
        self.operation.function()
    }

    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.bucket.write(&mut out);
        self.operation.write(&mut out);
        out.into()
    }

    /// Decodes the arguments of a call to this function.
    pub fn decode(function: Function, args: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(args);
        let bucket = reader.value()?;
        let operation = Operation::read(function, &mut reader)?;
        reader.finish()?;
        Ok(Self { bucket, operation })
    }
}

/// Encodes a reply as `result<…, fault>`.
pub fn encode_reply(reply: &Result<Response, StateFault>) -> Bytes {
    let mut out = Vec::new();
    reply.is_err().write(&mut out);
    match reply {
        Ok(Response::Entry(entry)) => entry.write(&mut out),
        Ok(Response::Nothing) => {}
        Ok(Response::Exists(exists)) => exists.write(&mut out),
        Ok(Response::Keys(page)) => page.write(&mut out),
        Ok(Response::Sum(sum)) => sum.write(&mut out),
        Ok(Response::Swapped(result)) => result.write(&mut out),
        Err(fault) => fault.write(&mut out),
    }
    out.into()
}

/// Decodes a reply of this function.
pub fn decode_reply(function: Function, value: &[u8]) -> Result<Result<Response, StateFault>, ValueError> {
    Ok(match function {
        Function::Get => Result::from_bytes(value)?.map(Response::Entry),
        Function::Set | Function::Delete => Result::from_bytes(value)?.map(|()| Response::Nothing),
        Function::Exists => Result::from_bytes(value)?.map(Response::Exists),
        Function::ListKeys => Result::from_bytes(value)?.map(Response::Keys),
        Function::Increment => Result::from_bytes(value)?.map(Response::Sum),
        Function::Swap => Result::from_bytes(value)?.map(Response::Swapped),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn request(operation: Operation) -> Request {
        Request {
            bucket: "carts".into(),
            operation,
        }
    }

    #[test]
    fn requests_round_trip() {
        let key = || "anna".to_owned();
        let operations = [
            Operation::Get { key: key() },
            Operation::Set {
                key: key(),
                value: Bytes::from_static(b"\x00\xff"),
            },
            Operation::Delete { key: key() },
            Operation::Exists { key: key() },
            Operation::ListKeys { cursor: None },
            Operation::ListKeys { cursor: Some(key()) },
            Operation::Increment {
                key: key(),
                delta: -7,
            },
            Operation::Swap {
                key: key(),
                expected: None,
                value: Bytes::new(),
            },
            Operation::Swap {
                key: key(),
                expected: Some(300),
                value: Bytes::from_static(b"2"),
            },
        ];
        for operation in operations {
            let request = request(operation);
            let function = request.function();
            let bytes = request.encode();
            assert_eq!(Request::decode(function, &bytes), Ok(request));
            assert_eq!(Function::parse(function.as_str()), Some(function));
            for cut in 0..bytes.len() {
                assert!(
                    Request::decode(function, &bytes[..cut]).is_err(),
                    "{function:?} cut at {cut}"
                );
            }
        }
    }

    #[test]
    fn golden_swap() {
        let swap = request(Operation::Swap {
            key: "k".into(),
            expected: Some(300),
            value: Bytes::from_static(b"v"),
        });
        assert_eq!(&swap.encode()[..], b"\x05carts\x01k\x01\xac\x02\x01v");
        let conflict = Ok(Response::Swapped(CasResult::Conflict(Some(Entry {
            value: Bytes::from_static(b"w"),
            version: 2,
        }))));
        assert_eq!(&encode_reply(&conflict)[..], b"\x00\x01\x01\x01w\x02");
    }

    #[test]
    fn replies_round_trip() {
        let entry = || Entry {
            value: Bytes::from_static(b"two"),
            version: u64::MAX,
        };
        let page = KeyPage {
            keys: vec!["a".into(), String::new()],
            cursor: Some("a".into()),
        };
        let responses = [
            (Function::Get, Ok(Response::Entry(Some(entry())))),
            (Function::Get, Ok(Response::Entry(None))),
            (Function::Set, Ok(Response::Nothing)),
            (Function::Exists, Ok(Response::Exists(true))),
            (Function::ListKeys, Ok(Response::Keys(page))),
            (Function::Increment, Ok(Response::Sum(i64::MIN))),
            (Function::Swap, Ok(Response::Swapped(CasResult::Stored(9)))),
            (
                Function::Swap,
                Ok(Response::Swapped(CasResult::Conflict(Some(entry())))),
            ),
            (Function::Set, Err(StateFault::Invalid("key".into()))),
            (Function::Increment, Err(StateFault::NotANumber("x".into()))),
            (Function::Get, Err(StateFault::Storage("disk".into()))),
            (
                Function::Get,
                Err(StateFault::CallFailed(CallError::new(
                    ErrorCode::Unreachable,
                    "gone",
                ))),
            ),
        ];
        for (function, reply) in responses {
            let bytes = encode_reply(&reply);
            assert_eq!(decode_reply(function, &bytes), Ok(reply));
            for cut in 0..bytes.len() {
                assert!(
                    decode_reply(function, &bytes[..cut]).is_err(),
                    "{function:?} cut at {cut}"
                );
            }
        }
    }

    #[test]
    fn golden_requests_and_replies() {
        let key = || "k".to_owned();
        let value = Bytes::from_static(b"v");
        let operations: [(_, &[u8]); 6] = [
            (Operation::Get { key: key() }, b"\x01k"),
            (Operation::Set { key: key(), value }, b"\x01k\x01v"),
            (Operation::Delete { key: key() }, b"\x01k"),
            (Operation::Exists { key: key() }, b"\x01k"),
            (Operation::ListKeys { cursor: Some(key()) }, b"\x01\x01k"),
            (
                Operation::Increment {
                    key: key(),
                    delta: -7,
                },
                b"\x01k\x79",
            ),
        ];
        for (operation, bytes) in operations {
            assert_eq!(request(operation).encode(), [b"\x05carts", bytes].concat());
        }
        let page = KeyPage {
            keys: vec![key()],
            cursor: None,
        };
        let error = CallError::new(ErrorCode::Trapped, "k");
        let replies: [(_, &[u8]); 10] = [
            (Ok(Response::Entry(None)), b"\x00\x00"),
            (Ok(Response::Nothing), b"\x00"),
            (Ok(Response::Exists(true)), b"\x00\x01"),
            (Ok(Response::Keys(page)), b"\x00\x01\x01k\x00"),
            (Ok(Response::Sum(64)), b"\x00\xc0\x00"),
            (Ok(Response::Swapped(CasResult::Stored(9))), b"\x00\x00\x09"),
            (Err(StateFault::Invalid(key())), b"\x01\x00\x01k"),
            (Err(StateFault::NotANumber(key())), b"\x01\x01\x01k"),
            (Err(StateFault::Storage(key())), b"\x01\x02\x01k"),
            (Err(StateFault::CallFailed(error)), b"\x01\x03\x04\x01k\x00"),
        ];
        for (reply, bytes) in replies {
            assert_eq!(encode_reply(&reply), bytes);
        }
    }
}
