//! `cleave:state/blobs`: objects of handlers, in containers: requests and replies, with their encoding.
//!
//! The content of an object is the streamed body of a call or a reply. A guest can choose the object while it already
//! sends the content, so the trailers of a written body name it.

use bytes::Bytes;

use protocol::url;
use protocol::value::{Reader, ValueError, put_leb, put_option, put_str};

/// Name of the interface.
pub const INTERFACE: &str = "cleave:state/blobs@0.1.0";
/// Maximum number of names per page.
pub const NAMES_MAX: usize = 1_000;
/// The trailer of a written body that names its object, see [`ObjectId::to_trailer`].
pub const OBJECT_TRAILER: &str = "cleave-object";

/// A function of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Creates a container, unless it exists.
    CreateContainer,
    /// Returns when a container was created.
    GetContainer,
    /// Deletes a container with its objects.
    DeleteContainer,
    /// Deletes the objects of a container.
    ClearContainer,
    /// Lists the names of objects, page by page.
    ListObjects,
    /// Deletes objects.
    DeleteObjects,
    /// Returns size and time of an object.
    GetObject,
    /// Copies an object.
    CopyObject,
    /// Renames an object.
    MoveObject,
    /// Returns the content of an object as a body.
    Read,
    /// Creates or replaces an object. Its content is the body of the call.
    Write,
}

impl Function {
    /// All functions.
    pub const ALL: [Self; 11] = [
        Self::CreateContainer,
        Self::GetContainer,
        Self::DeleteContainer,
        Self::ClearContainer,
        Self::ListObjects,
        Self::DeleteObjects,
        Self::GetObject,
        Self::CopyObject,
        Self::MoveObject,
        Self::Read,
        Self::Write,
    ];

    /// Returns the name in calls.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::CreateContainer => "create-container",
            Self::GetContainer => "get-container",
            Self::DeleteContainer => "delete-container",
            Self::ClearContainer => "clear-container",
            Self::ListObjects => "list-objects",
            Self::DeleteObjects => "delete-objects",
            Self::GetObject => "get-object",
            Self::CopyObject => "copy-object",
            Self::MoveObject => "move-object",
            Self::Read => "read",
            Self::Write => "write",
        }
    }

    /// Parses a name in calls.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|function| function.as_str() == name)
    }
}

/// An object in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectId {
    pub container: String,
    pub name: String,
}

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

/// A function with its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// See [`Function::CreateContainer`].
    CreateContainer { container: String },
    /// See [`Function::GetContainer`].
    GetContainer { container: String },
    /// See [`Function::DeleteContainer`].
    DeleteContainer { container: String },
    /// See [`Function::ClearContainer`].
    ClearContainer { container: String },
    /// See [`Function::ListObjects`].
    ListObjects {
        container: String,
        /// The last name of the previous page.
        after: Option<String>,
    },
    /// See [`Function::DeleteObjects`].
    DeleteObjects { container: String, names: Vec<String> },
    /// See [`Function::GetObject`].
    GetObject(ObjectId),
    /// See [`Function::CopyObject`].
    CopyObject { from: ObjectId, to: ObjectId },
    /// See [`Function::MoveObject`].
    MoveObject { from: ObjectId, to: ObjectId },
    /// See [`Function::Read`].
    Read {
        object: ObjectId,
        /// Position of the first byte.
        start: u64,
        /// Position of the last byte. It can be behind the end of the object.
        end: u64,
    },
    /// See [`Function::Write`].
    Write,
}

/// Size and time of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Time of its creation in seconds since 1970.
    pub created_at: u64,
    /// Size in bytes.
    pub size: u64,
}

/// A page of names in byte order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamePage {
    pub names: Vec<String>,
    /// True if further names follow.
    pub has_more: bool,
}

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
    pub fn function(&self) -> Function {
        match self {
            Self::CreateContainer { .. } => Function::CreateContainer,
            Self::GetContainer { .. } => Function::GetContainer,
            Self::DeleteContainer { .. } => Function::DeleteContainer,
            Self::ClearContainer { .. } => Function::ClearContainer,
            Self::ListObjects { .. } => Function::ListObjects,
            Self::DeleteObjects { .. } => Function::DeleteObjects,
            Self::GetObject(_) => Function::GetObject,
            Self::CopyObject { .. } => Function::CopyObject,
            Self::MoveObject { .. } => Function::MoveObject,
            Self::Read { .. } => Function::Read,
            Self::Write => Function::Write,
        }
    }

    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        match self {
            Self::CreateContainer { container }
            | Self::GetContainer { container }
            | Self::DeleteContainer { container }
            | Self::ClearContainer { container } => put_str(out, container),
            Self::ListObjects { container, after } => {
                put_str(out, container);
                put_option(out, after.as_deref(), put_str);
            }
            Self::DeleteObjects { container, names } => {
                put_str(out, container);
                put_names(out, names);
            }
            Self::GetObject(object) => put_object(out, object),
            Self::CopyObject { from, to } | Self::MoveObject { from, to } => {
                put_object(out, from);
                put_object(out, to);
            }
            Self::Read { object, start, end } => {
                put_object(out, object);
                put_leb(out, *start);
                put_leb(out, *end);
            }
            Self::Write => {}
        }
        bytes.into()
    }

    /// Decodes the arguments of a call to this function.
    pub fn decode(function: Function, args: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(args);
        let args = &mut reader;
        let request = match function {
            Function::CreateContainer => Self::CreateContainer {
                container: args.string()?,
            },
            Function::GetContainer => Self::GetContainer {
                container: args.string()?,
            },
            Function::DeleteContainer => Self::DeleteContainer {
                container: args.string()?,
            },
            Function::ClearContainer => Self::ClearContainer {
                container: args.string()?,
            },
            Function::ListObjects => Self::ListObjects {
                container: args.string()?,
                after: args.option(Reader::string)?,
            },
            Function::DeleteObjects => Self::DeleteObjects {
                container: args.string()?,
                names: args.list(Reader::string)?,
            },
            Function::GetObject => Self::GetObject(read_object(args)?),
            Function::CopyObject => Self::CopyObject {
                from: read_object(args)?,
                to: read_object(args)?,
            },
            Function::MoveObject => Self::MoveObject {
                from: read_object(args)?,
                to: read_object(args)?,
            },
            Function::Read => Self::Read {
                object: read_object(args)?,
                start: args.leb()?,
                end: args.leb()?,
            },
            Function::Write => Self::Write,
        };
        reader.finish()?;
        Ok(request)
    }
}

/// Encodes a reply as `result<…, string>`.
pub fn encode_reply(reply: &Result<Response, String>) -> Bytes {
    let mut bytes = Vec::new();
    let out = &mut bytes;
    out.push(u8::from(reply.is_err()));
    match reply {
        Ok(Response::Nothing) => {}
        Ok(Response::Container(created_at)) => put_option(out, *created_at, put_leb),
        Ok(Response::Object(info)) => put_option(out, *info, |out, info| {
            put_leb(out, info.created_at);
            put_leb(out, info.size);
        }),
        Ok(Response::Names(page)) => {
            put_names(out, &page.names);
            out.push(u8::from(page.has_more));
        }
        Ok(Response::Content(size)) => put_leb(out, *size),
        Err(reason) => put_str(out, reason),
    }
    bytes.into()
}

/// Decodes a reply of this function.
pub fn decode_reply(function: Function, value: &[u8]) -> Result<Result<Response, String>, ValueError> {
    let mut reader = Reader::new(value);
    let reply = if reader.bool()? {
        Err(reader.string()?)
    } else {
        Ok(decode_response(&mut reader, function)?)
    };
    reader.finish()?;
    Ok(reply)
}

fn decode_response(reader: &mut Reader<'_>, function: Function) -> Result<Response, ValueError> {
    Ok(match function {
        Function::GetContainer => Response::Container(reader.option(Reader::leb)?),
        Function::GetObject => Response::Object(reader.option(|reader| {
            Ok(ObjectInfo {
                created_at: reader.leb()?,
                size: reader.leb()?,
            })
        })?),
        Function::ListObjects => Response::Names(NamePage {
            names: reader.list(Reader::string)?,
            has_more: reader.bool()?,
        }),
        Function::Read => Response::Content(reader.leb()?),
        Function::CreateContainer
        | Function::DeleteContainer
        | Function::ClearContainer
        | Function::DeleteObjects
        | Function::CopyObject
        | Function::MoveObject
        | Function::Write => Response::Nothing,
    })
}

fn put_object(out: &mut Vec<u8>, object: &ObjectId) {
    put_str(out, &object.container);
    put_str(out, &object.name);
}

fn read_object(reader: &mut Reader<'_>) -> Result<ObjectId, ValueError> {
    Ok(ObjectId {
        container: reader.string()?,
        name: reader.string()?,
    })
}

fn put_names(out: &mut Vec<u8>, names: &[String]) {
    put_leb(out, names.len() as u64);
    for name in names {
        put_str(out, name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            Request::GetObject(object("a")),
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
}
