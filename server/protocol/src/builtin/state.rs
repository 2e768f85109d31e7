//! `cleave:state/store`: requests, replies and errors, with their encoding.

mod write;

use bytes::Bytes;

use super::{decode_call_error, encode_call_error};
use crate::error::CallError;
use crate::value::{Reader, ValueError, put_bytes, put_leb, put_option, put_sleb, put_str};

pub use write::{Change, WriteKind, WriteOutcome};

/// Name of the interface.
pub const INTERFACE: &str = "cleave:state/store@0.1.0";
/// Maximum length of a bucket name or a key.
pub const KEY_BYTES_MAX: usize = 512;
/// Maximum size of a value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys per page.
pub const KEYS_MAX: usize = 1_000;

/// A function of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Reads the value of a key.
    Get,
    /// Writes the value of a key.
    Set,
    /// Deletes a key.
    Delete,
    /// Checks if a key exists.
    Exists,
    /// Lists the keys of a bucket, page by page.
    ListKeys,
    /// Adds to a number.
    Increment,
    /// Writes a value if the key still has the expected version (compare and swap).
    Swap,
}

impl Function {
    /// All functions.
    pub const ALL: [Self; 7] = [
        Self::Get,
        Self::Set,
        Self::Delete,
        Self::Exists,
        Self::ListKeys,
        Self::Increment,
        Self::Swap,
    ];

    /// Returns the name in WIT.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Delete => "delete",
            Self::Exists => "exists",
            Self::ListKeys => "list-keys",
            Self::Increment => "increment",
            Self::Swap => "swap",
        }
    }

    /// Parses a name in WIT.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|function| function.as_str() == name)
    }
}

/// An operation on a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub bucket: String,
    pub operation: Operation,
}

/// Function with its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// See [`Function::Get`].
    Get { key: String },
    /// See [`Function::Set`].
    Set { key: String, value: Bytes },
    /// See [`Function::Delete`].
    Delete { key: String },
    /// See [`Function::Exists`].
    Exists { key: String },
    /// See [`Function::ListKeys`].
    ListKeys {
        /// Cursor of the previous page.
        cursor: Option<String>,
    },
    /// See [`Function::Increment`].
    Increment {
        key: String,
        /// Number to add.
        delta: i64,
    },
    /// See [`Function::Swap`].
    Swap {
        key: String,
        /// Expected version, `None` if the key must not exist.
        expected: Option<u64>,
        value: Bytes,
    },
}

/// A value with its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub value: Bytes,
    /// Version, which changes with every write and is never reused.
    pub version: u64,
}

/// A page of keys in byte order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPage {
    pub keys: Vec<String>,
    /// Cursor of the next page, `None` at the end.
    pub cursor: Option<String>,
}

/// Result of [`Function::Swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasResult {
    /// The value was written with this version.
    Stored(u64),
    /// The key had another version. Contains its current value, `None` if it does not exist.
    Conflict(Option<Entry>),
}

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

impl Request {
    pub fn function(&self) -> Function {
        match &self.operation {
            Operation::Get { .. } => Function::Get,
            Operation::Set { .. } => Function::Set,
            Operation::Delete { .. } => Function::Delete,
            Operation::Exists { .. } => Function::Exists,
            Operation::ListKeys { .. } => Function::ListKeys,
            Operation::Increment { .. } => Function::Increment,
            Operation::Swap { .. } => Function::Swap,
        }
    }

    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_str(out, &self.bucket);
        match &self.operation {
            Operation::Get { key } | Operation::Delete { key } | Operation::Exists { key } => {
                put_str(out, key)
            }
            Operation::Set { key, value } => {
                put_str(out, key);
                put_bytes(out, value);
            }
            Operation::ListKeys { cursor } => put_option(out, cursor.as_deref(), put_str),
            Operation::Increment { key, delta } => {
                put_str(out, key);
                put_sleb(out, *delta);
            }
            Operation::Swap { key, expected, value } => {
                put_str(out, key);
                put_option(out, *expected, put_leb);
                put_bytes(out, value);
            }
        }
        bytes.into()
    }

    /// Decodes the arguments of a call to this function.
    pub fn decode(function: Function, args: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(args);
        let bucket = reader.string()?;
        let operation = match function {
            Function::Get => Operation::Get {
                key: reader.string()?,
            },
            Function::Delete => Operation::Delete {
                key: reader.string()?,
            },
            Function::Exists => Operation::Exists {
                key: reader.string()?,
            },
            Function::Set => Operation::Set {
                key: reader.string()?,
                value: Bytes::copy_from_slice(reader.bytes()?),
            },
            Function::ListKeys => Operation::ListKeys {
                cursor: reader.option(Reader::string)?,
            },
            Function::Increment => Operation::Increment {
                key: reader.string()?,
                delta: reader.sleb()?,
            },
            Function::Swap => Operation::Swap {
                key: reader.string()?,
                expected: reader.option(Reader::leb)?,
                value: Bytes::copy_from_slice(reader.bytes()?),
            },
        };
        reader.finish()?;
        Ok(Self { bucket, operation })
    }
}

/// Encodes a reply as `result<…, fault>`.
pub fn encode_reply(reply: &Result<Response, StateFault>) -> Bytes {
    let mut bytes = Vec::new();
    let out = &mut bytes;
    match reply {
        Ok(response) => {
            out.push(0);
            encode_response(out, response);
        }
        Err(fault) => {
            out.push(1);
            encode_fault(out, fault);
        }
    }
    bytes.into()
}

/// Decodes a reply of this function.
pub fn decode_reply(function: Function, value: &[u8]) -> Result<Result<Response, StateFault>, ValueError> {
    let mut reader = Reader::new(value);
    let reply = match reader.discriminant(2)? {
        0 => Ok(decode_response(&mut reader, function)?),
        _ => Err(decode_fault(&mut reader)?),
    };
    reader.finish()?;
    Ok(reply)
}

fn encode_response(out: &mut Vec<u8>, response: &Response) {
    match response {
        Response::Entry(entry) => put_option(out, entry.as_ref(), encode_entry),
        Response::Nothing => {}
        Response::Exists(exists) => out.push(u8::from(*exists)),
        Response::Keys(page) => {
            put_leb(out, page.keys.len() as u64);
            for key in &page.keys {
                put_str(out, key);
            }
            put_option(out, page.cursor.as_deref(), put_str);
        }
        Response::Sum(sum) => put_sleb(out, *sum),
        Response::Swapped(CasResult::Stored(version)) => {
            out.push(0);
            put_leb(out, *version);
        }
        Response::Swapped(CasResult::Conflict(entry)) => {
            out.push(1);
            put_option(out, entry.as_ref(), encode_entry);
        }
    }
}

fn decode_response(reader: &mut Reader<'_>, function: Function) -> Result<Response, ValueError> {
    Ok(match function {
        Function::Get => Response::Entry(reader.option(decode_entry)?),
        Function::Set | Function::Delete => Response::Nothing,
        Function::Exists => Response::Exists(reader.bool()?),
        Function::ListKeys => Response::Keys(KeyPage {
            keys: reader.list(Reader::string)?,
            cursor: reader.option(Reader::string)?,
        }),
        Function::Increment => Response::Sum(reader.sleb()?),
        Function::Swap => Response::Swapped(match reader.discriminant(2)? {
            0 => CasResult::Stored(reader.leb()?),
            _ => CasResult::Conflict(reader.option(decode_entry)?),
        }),
    })
}

fn encode_entry(out: &mut Vec<u8>, entry: &Entry) {
    put_bytes(out, &entry.value);
    put_leb(out, entry.version);
}

fn decode_entry(reader: &mut Reader<'_>) -> Result<Entry, ValueError> {
    Ok(Entry {
        value: Bytes::copy_from_slice(reader.bytes()?),
        version: reader.leb()?,
    })
}

fn encode_fault(out: &mut Vec<u8>, fault: &StateFault) {
    let (case, text) = match fault {
        StateFault::Invalid(text) => (0, text),
        StateFault::NotANumber(text) => (1, text),
        StateFault::Storage(text) => (2, text),
        StateFault::CallFailed(error) => {
            out.push(3);
            return encode_call_error(out, error);
        }
    };
    out.push(case);
    put_str(out, text);
}

fn decode_fault(reader: &mut Reader<'_>) -> Result<StateFault, ValueError> {
    Ok(match reader.discriminant(4)? {
        0 => StateFault::Invalid(reader.string()?),
        1 => StateFault::NotANumber(reader.string()?),
        2 => StateFault::Storage(reader.string()?),
        _ => StateFault::CallFailed(decode_call_error(reader)?),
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
}
