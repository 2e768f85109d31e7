//! The service on home, `BlobDispatch`: stores objects of handlers, for `wasi:blobstore`. Each handler sees only its own.
//!
//! - Containers are folders and objects are files, so any program can copy them.
//! - An object appears completely or not at all, also after a power failure. A reader keeps the content with which it
//!   began.
//! - The objects of a handler have a maximum size in all.
//! - Changes take effect at once. They do not belong to the attempt of a queue, unlike those of the key-value store.
//!
//! Not here: the functions that guests call (`cleave-runtime`), which send these [`messages`].

mod folder;
pub mod messages;
mod names;
mod snapshot;
mod temporary_file;
#[cfg(test)]
mod test_replies;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::messages::{Function, OBJECT_TRAILER, ObjectId, Request, Response, encode_reply};
use cleave_call::dispatch::{
    BodyError, BodyStream, BoxedBody, Call, Dispatch, Progress, Reply, ReplyFuture, ServerSpan,
};
use cleave_call::telemetry::{Recorder, new_span_id};
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use futures_util::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use tokio::time::{timeout, timeout_at};
use tokio_util::io::ReaderStream;

use folder::{Folder, TRANSFERS_MAX};
pub use messages::INTERFACE;
pub use snapshot::ObjectSnapshot;
use temporary_file::TemporaryFile;

/// Default maximum size of a handler's objects, in bytes.
pub const BYTES_DEFAULT: u64 = 10 << 30;
/// Number of bytes that are read or written at once.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum time that an object waits until others are read or written.
const TRANSFER_WAIT: Duration = Duration::from_secs(10);

/// Error of a request.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// The request cannot be fulfilled. The text explains that to its handler.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The object store of home.
#[derive(Debug)]
pub struct BlobDispatch {
    path: PathBuf,
    /// Maximum size of the objects of one handler, in bytes.
    bytes_max: u64,
    recorder: Arc<Recorder>,
    /// The folders of the handlers that have used the store.
    folders: Arc<Mutex<HashMap<HandlerName, LazyFolder>>>,
}

type LazyFolder = Arc<OnceCell<Arc<Folder>>>;

/// The reply to a request, with the content that follows it.
type Served = (Result<Response, Error>, Option<BodyStream>);

impl BlobDispatch {
    /// Stores objects in the folder `path`, up to `bytes_max` bytes per handler.
    pub fn new(path: PathBuf, bytes_max: u64, recorder: Arc<Recorder>) -> Self {
        Self {
            path,
            bytes_max,
            recorder,
            folders: Arc::default(),
        }
    }

    /// Returns a dispatcher for the same objects whose spans go to another recorder.
    #[must_use]
    pub fn with_recorder(&self, recorder: Arc<Recorder>) -> Self {
        Self {
            path: self.path.clone(),
            bytes_max: self.bytes_max,
            recorder,
            folders: Arc::clone(&self.folders),
        }
    }

    async fn serve(&self, call: &Call) -> Result<Served, CallError> {
        let Some(function) = Function::parse(&call.function.function) else {
            let message = format!("there is no function `{}`", call.function);
            return Err(CallError::new(ErrorCode::NotFound, message));
        };
        let request = Request::decode(function, &call.args).map_err(|error| {
            let message = format!("arguments of `{}`: {error}", call.function);
            CallError::new(ErrorCode::Invalid, message)
        })?;
        let folder = match self.folder(&call.caller).await {
            Ok(folder) => folder,
            Err(error) => return Ok((Err(error), None)),
        };
        Ok(match request {
            Request::Read { object, start, end } => {
                match read(folder, object, (start, end), call.deadline).await {
                    Ok((size, content)) => (Ok(Response::Content(size)), Some(content)),
                    Err(error) => (Err(error), None),
                }
            }
            Request::Write => {
                let content = call.body.as_ref().and_then(BodyStream::take);
                (write(folder, content).await, None)
            }
            request => (blocking(move || folder.execute(request)).await, None),
        })
    }

    /// Returns the folder of a handler. The first call opens it.
    async fn folder(&self, handler: &HandlerName) -> Result<Arc<Folder>, Error> {
        let folder = Arc::clone(self.folders.lock().entry(handler.clone()).or_default());
        let opened = folder.get_or_try_init(|| {
            let path = self.path.join(handler.as_str());
            let bytes_max = self.bytes_max;
            blocking(move || Folder::open(path, bytes_max).map(Arc::new))
        });
        opened.await.cloned()
    }
}

impl Dispatch for BlobDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let serving = ServerSpan::of_function(&self.recorder, &call, &HandlerName::state());
            let served = match &call.body {
                None => timeout_at(call.deadline.into(), self.serve(&call)).await.ok(),
                Some(body) => tokio::select! {
                    biased;
                    served = self.serve(&call) => Some(served),
                    () = body.progress().stalled() => None,
                },
            };
            let (outcome, content) = match served {
                Some(Ok((reply, content))) => {
                    let reply = reply.map_err(|error| explain(&call.caller, error));
                    (Ok((encode_reply(&reply), reply.is_err())), content)
                }
                Some(Err(error)) => (Err(error), None),
                None => (Err(call.deadline_error()), None),
            };
            let reply = serving.end(outcome)?;
            Ok(Reply {
                body: content,
                ..reply
            })
        })
    }
}

/// Converts an error for the guest. Internal errors are only logged; the guest gets their id.
fn explain(caller: &HandlerName, error: Error) -> String {
    match error {
        Error::Refused(reason) => reason,
        Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
            "the disk of the home node is full".to_owned()
        }
        Error::Io(source) => {
            let id = new_span_id();
            tracing::error!(handler.name = %caller, error.id = %id, error = %source, "objects of `{caller}` failed");
            format!("the object could not be read or written; see the log for {id}")
        }
    }
}

/// Opens an object for reading. Returns the size of the selected range and its content.
async fn read(
    folder: Arc<Folder>,
    object: ObjectId,
    range: (u64, u64),
    deadline: Instant,
) -> Result<(u64, BodyStream), Error> {
    let transfer = begin_transfer(&folder).await?;
    let (file, size) = blocking(move || folder.open_object(&object, range)).await?;
    let range = File::from_std(file).take(size);
    let chunks = ReaderStream::with_capacity(range, CHUNK_BYTES).map(move |chunk| {
        let _until_the_end = &transfer;
        let failed = |error: io::Error| BodyError::Incomplete(error.to_string().into());
        chunk.map(Frame::data).map_err(failed)
    });
    let progress = Progress::new(deadline);
    Ok((size, BodyStream::for_reply(StreamBody::new(chunks), progress)))
}

/// Stores the content of an object. The trailers at its end name the object.
async fn write(folder: Arc<Folder>, content: Option<BoxedBody>) -> Result<Response, Error> {
    let refused = |reason: &str| Error::Refused(reason.to_owned());
    let mut content = content.ok_or_else(|| refused("an object needs its content as a streamed body"))?;
    let _transfer = begin_transfer(&folder).await?;
    let (mut temporary, file) = blocking(move || TemporaryFile::create(folder)).await?;
    let mut file = BufWriter::with_capacity(CHUNK_BYTES, File::from_std(file));
    while let Some(frame) = content.frame().await {
        let frame = frame.map_err(|error| Error::Refused(error.to_string()))?;
        let trailers = match frame.into_data() {
            Ok(data) => {
                temporary.reserve(data.len() as u64)?;
                file.write_all(&data).await?;
                continue;
            }
            Err(frame) => frame.into_trailers().unwrap_or_default(),
        };
        let object = trailers
            .get(OBJECT_TRAILER)
            .and_then(|value| value.to_str().ok())
            .and_then(ObjectId::from_trailer)
            .ok_or_else(|| refused("the name of the object is missing"))?;
        file.flush().await?;
        let file = file.into_inner().into_std().await;
        return blocking(move || temporary.store(&file, &object)).await;
    }
    Err(refused("the content ended before it was finished"))
}

async fn begin_transfer(folder: &Folder) -> Result<OwnedSemaphorePermit, Error> {
    let permit = Arc::clone(&folder.transfers).acquire_owned();
    match timeout(TRANSFER_WAIT, permit).await {
        Ok(Ok(permit)) => Ok(permit),
        _ => Err(Error::Refused(format!(
            "{TRANSFERS_MAX} objects of this handler are being read or written; finish or drop some of them first"
        ))),
    }
}

/// Runs file operations on a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
