//! `cleave:state/blobs`: objects of handlers, in containers: requests and replies, with their encoding.
//!
//! The content of an object is the streamed body of a call or a reply. A guest can choose the object while it already
//! sends the content, so the trailers of a written body name it.

use bytes::Bytes;

use cleave_protocol::value::{Reader, Value, ValueError};
use cleave_protocol::{builtin_functions, impl_value, url};

/// Name of the interface.
pub const INTERFACE: &str = "cleave:state/blobs@0.1.0";
/// Maximum number of names per page.
pub const NAMES_MAX: usize = 1_000;
/// The trailer of a written body that names its object, see [`ObjectId::to_trailer`].
pub const OBJECT_TRAILER: &str = "cleave-object";

/// An object in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectId {
    pub container: String,
    pub name: String,
}

impl_value!(record ObjectId { container, name });

impl ObjectId {
    /// Returns the value of [`OBJECT_TRAILER`]: both names, encoded as segments of a path.
    pub fn to_trailer(&self) -> String {
        format!("{}/{}", url::encode(&self.container), url::encode(&self.name))
    }

    /// Parses the value of [`OBJECT_TRAILER`].
    pub fn from_trailer(value: &str) -> Option<Self> {
        let (container, name) = value.split_once('/')?;
        Some(Self {
            container: url::decode(container),
            name: url::decode(name),
        })
    }
}

builtin_functions! {
    /// A function with its arguments.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub enum Request {
        /// Creates a container, unless it exists.
        "create-container" => CreateContainer { container: String },
        /// Returns when a container was created.
        "get-container" => GetContainer { container: String },
        /// Deletes a container with its objects.
        "delete-container" => DeleteContainer { container: String },
        /// Deletes the objects of a container.
        "clear-container" => ClearContainer { container: String },
        /// Lists the names of objects, page by page.
        "list-objects" => ListObjects {
            container: String,
            /// The last name of the previous page.
            after: Option<String>,
        },
        /// Deletes objects.
        "delete-objects" => DeleteObjects { container: String, names: Vec<String> },
        /// Returns size and time of an object.
        "get-object" => GetObject { object: ObjectId },
        /// Copies an object.
        "copy-object" => CopyObject { from: ObjectId, to: ObjectId },
        /// Renames an object.
        "move-object" => MoveObject { from: ObjectId, to: ObjectId },
        /// Returns the content of an object as a body.
        "read" => Read {
            object: ObjectId,
            /// Position of the first byte.
            start: u64,
            /// Position of the last byte. It can be behind the end of the object.
            end: u64,
        },
        /// Creates or replaces an object. Its content is the body of the call.
        "write" => Write,
    }
}

/// Size and time of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Time of its creation in seconds since 1970.
    pub created_at: u64,
    /// Size in bytes.
    pub size: u64,
}

impl_value!(record ObjectInfo { created_at, size });

/// A page of names in byte order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamePage {
    pub names: Vec<String>,
    /// True if further names follow.
    pub has_more: bool,
}

impl_value!(record NamePage { names, has_more });

/// The result of a successful request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The result of functions that only change something.
    Nothing,
    /// The time at which a container was created in seconds since 1970. `None` if it does not exist.
    Container(Option<u64>),
    /// The result of `get-object`. `None` if it does not exist.
    Object(Option<ObjectInfo>),
    /// The result of `list-objects`.
    Names(NamePage),
    /// The result of `read`: the size of the body in bytes.
    Content(u64),
}

impl Request {
    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.write(&mut out);
        out.into()
    }

    /// Decodes the arguments of a call to this function.
    pub fn decode(function: Function, args: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(args);
        let request = Self::read(function, &mut reader)?;
        reader.finish()?;
        Ok(request)
    }
}

/// Encodes a reply as `result<…, string>`.
pub fn encode_reply(reply: &Result<Response, String>) -> Bytes {
    let mut out = Vec::new();
    reply.is_err().write(&mut out);
    match reply {
        Ok(Response::Nothing) => {}
        Ok(Response::Container(created_at)) => created_at.write(&mut out),
        Ok(Response::Object(info)) => info.write(&mut out),
        Ok(Response::Names(page)) => page.write(&mut out),
        Ok(Response::Content(size)) => size.write(&mut out),
        Err(reason) => reason.write(&mut out),
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_replies::decode_reply;

    fn object(name: &str) -> ObjectId {
        ObjectId {
            container: "photos".to_owned(),
            name: name.to_owned(),
        }
    }

    #[test]
    fn requests_round_trip() {
        let container = || "photos".to_owned();
        let requests = [
            Request::CreateContainer {
                container: container(),
            },
            Request::GetContainer {
                container: container(),
            },
            Request::DeleteContainer {
                container: container(),
            },
            Request::ClearContainer {
                container: container(),
            },
            Request::ListObjects {
                container: container(),
                after: Some("a".to_owned()),
            },
            Request::DeleteObjects {
                container: container(),
                names: vec!["a".to_owned(), String::new()],
            },
            Request::GetObject { object: object("a") },
            Request::CopyObject {
                from: object("a"),
                to: object("b"),
            },
            Request::MoveObject {
                from: object("a"),
                to: object("b"),
            },
            Request::Read {
                object: object("a"),
                start: 300,
                end: u64::MAX,
            },
            Request::Write,
        ];
        assert_eq!(requests.each_ref().map(Request::function), Function::ALL);
        for request in requests {
            let function = request.function();
            let bytes = request.encode();
            assert_eq!(Request::decode(function, &bytes), Ok(request));
            assert_eq!(Function::parse(function.as_str()), Some(function));
            for cut in 0..bytes.len() {
                let decoded = Request::decode(function, &bytes[..cut]);
                assert!(decoded.is_err(), "{function:?} cut at {cut}");
            }
        }
    }

    #[test]
    fn replies_round_trip() {
        let info = ObjectInfo {
            created_at: 1_700_000_000,
            size: 0,
        };
        let page = NamePage {
            names: vec!["a".to_owned(), "b".to_owned()],
            has_more: true,
        };
        for (function, reply) in [
            (Function::Write, Ok(Response::Nothing)),
            (Function::GetContainer, Ok(Response::Container(Some(7)))),
            (Function::GetObject, Ok(Response::Object(Some(info)))),
            (Function::GetObject, Ok(Response::Object(None))),
            (Function::ListObjects, Ok(Response::Names(page))),
            (Function::Read, Ok(Response::Content(300))),
            (Function::Read, Err("no object `a`".to_owned())),
        ] {
            let bytes = encode_reply(&reply);
            assert_eq!(decode_reply(function, &bytes), Ok(reply));
            for cut in 0..bytes.len() {
                let decoded = decode_reply(function, &bytes[..cut]);
                assert!(decoded.is_err(), "{function:?} cut at {cut}");
            }
        }
        let page = Ok(Response::Names(NamePage::default()));
        assert_eq!(&encode_reply(&page)[..], b"\x00\x00\x00");
    }

    #[test]
    fn trailer_names_any_object() {
        let object = object("2026/Ä b+%.jpg");
        let trailer = object.to_trailer();
        assert_eq!(trailer, "photos/2026%2F%C3%84%20b%2B%25.jpg");
        assert_eq!(ObjectId::from_trailer(&trailer), Some(object));
        assert_eq!(ObjectId::from_trailer("photos"), None);
    }

    #[test]
    fn golden_bytes() {
        let container = || "c".to_owned();
        let requests: [(_, &[u8]); 7] = [
            (
                Request::CreateContainer {
                    container: container(),
                },
                b"\x01c",
            ),
            (
                Request::ListObjects {
                    container: container(),
                    after: Some("a".into()),
                },
                b"\x01c\x01\x01a",
            ),
            (
                Request::DeleteObjects {
                    container: container(),
                    names: vec!["a".into()],
                },
                b"\x01c\x01\x01a",
            ),
            (Request::GetObject { object: object("a") }, b"\x06photos\x01a"),
            (
                Request::MoveObject {
                    from: object("a"),
                    to: object("b"),
                },
                b"\x06photos\x01a\x06photos\x01b",
            ),
            (
                Request::Read {
                    object: object("a"),
                    start: 1,
                    end: 300,
                },
                b"\x06photos\x01a\x01\xac\x02",
            ),
            (Request::Write, b""),
        ];
        for (request, bytes) in requests {
            assert_eq!(request.encode(), bytes);
        }
        let info = ObjectInfo {
            created_at: 7,
            size: 8,
        };
        let page = NamePage {
            names: vec!["a".into()],
            has_more: false,
        };
        let replies: [(_, &[u8]); 6] = [
            (Ok(Response::Nothing), b"\x00"),
            (Ok(Response::Container(Some(7))), b"\x00\x01\x07"),
            (Ok(Response::Object(Some(info))), b"\x00\x01\x07\x08"),
            (Ok(Response::Names(page)), b"\x00\x01\x01a\x00"),
            (Ok(Response::Content(300)), b"\x00\xac\x02"),
            (Err("x".to_owned()), b"\x01\x01x"),
        ];
        for (reply, bytes) in replies {
            assert_eq!(encode_reply(&reply), bytes);
        }
    }
}
