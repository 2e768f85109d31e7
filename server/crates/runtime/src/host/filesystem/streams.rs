//! The functions of `wasi:filesystem` with streams, which differ between the versions of WASI.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::sync::oneshot;
use wasmtime::component::{
    Destination, FutureReader, LinkerInstance, Source, StreamConsumer, StreamProducer, StreamReader,
    StreamResult,
};
use wasmtime::{StoreContextMut, ensure};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::filesystem::WasiFilesystemView as _;
use wasmtime_wasi::p2::bindings::filesystem::types::{self, HostDescriptor as _};
use wasmtime_wasi::p2::{DynOutputStream, FsResult, OutputStream, Pollable, ReaddirIterator, StreamError};
use wasmtime_wasi::p3::bindings::filesystem::types::{DescriptorType, DirectoryEntry, ErrorCode};

use super::{Handle, Pending, Target, Types, async_error, mounts};
use crate::store_state::StoreState;

/// The maximum size of one write to a stream in bytes.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of folders that an instance lists at a time. Their entries are in the memory of the host.
const LISTINGS_MAX: usize = 64;

type Store<'s> = StoreContextMut<'s, StoreState>;

/// Defines the functions of WASI 0.2.
#[inline]
pub(super) fn define(types: &mut Types<'_>) -> wasmtime::Result<()> {
    types.define(
        "write",
        |guest, (file, bytes, offset): (Handle, Vec<u8>, u64)| {
            let write = move |all: &mut mounts::Mounts, file: &_| {
                all.write(file, &bytes, Some(offset))?;
                Ok(bytes.len() as u64)
            };
            Ok(Target::new(guest, &file)?.start(write))
        },
        |_, written| Ok(written),
    )?;
    let stream = |mut store: Store<'_>, file: Handle, offset| {
        let writer: DynOutputStream = Box::new(Writer::new(Target::new(store.data(), &file)?, offset));
        Ok((Ok::<_, types::ErrorCode>(store.data_mut().table.push(writer)?),))
    };
    let types = &mut types.instance;
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        move |store, (file, offset)| stream(store, file, Some(offset)),
    )?;
    types.func_wrap("[method]descriptor.append-via-stream", move |store, (file,)| {
        stream(store, file, None)
    })?;
    types.func_wrap_async("[method]descriptor.read-directory", |mut store, (folder,)| {
        Box::new(async move {
            let guest = store.data_mut();
            check_listings(
                guest
                    .table
                    .iter()
                    .filter(|(_, entry)| entry.entry().is::<ReaddirIterator>())
                    .count(),
            )?;
            match guest.filesystem().read_directory(folder).await {
                Ok(entries) => Ok((Ok(entries),)),
                Err(error) => Ok((Err(error.downcast()?),)),
            }
        })
    })
}

/// Defines the functions of WASI 0.3.
#[inline]
pub(super) fn define_async(types: &mut LinkerInstance<'_, StoreState>) -> wasmtime::Result<()> {
    let stream = |mut store: Store<'_>, file: Handle, data: StreamReader<u8>, offset| {
        let (failed, result) = result(&mut store)?;
        let writer = Writer::new(Target::new(store.data(), &file)?, offset);
        data.pipe(store, Consumer { writer, failed })?;
        Ok((result,))
    };
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        move |store, (file, data, offset)| stream(store, file, data, Some(offset)),
    )?;
    types.func_wrap(
        "[method]descriptor.append-via-stream",
        move |store, (file, data)| stream(store, file, data, None),
    )?;
    // Wasmtime's function occupies a blocking thread until the guest has read the last entry.
    types.func_wrap(
        "[method]descriptor.read-directory",
        |mut store, (folder,): (Handle,)| {
            let (failed, result) = result(&mut store)?;
            let target = Target::new(store.data(), &folder)?;
            let counted = Arc::clone(store.data_mut().folders.listings.get_or_insert_default());
            check_listings(Arc::strong_count(&counted) - 2)?;
            let listing = Listing {
                pending: Some(target.start(|_, folder| mounts::list(folder))),
                entries: Vec::new(),
                failed,
                _counted: counted,
            };
            Ok(((StreamReader::new(store, listing)?, result),))
        },
    )
}

fn check_listings(count: usize) -> wasmtime::Result<()> {
    ensure!(
        count < LISTINGS_MAX,
        "an instance can list only {LISTINGS_MAX} folders at a time"
    );
    Ok(())
}

/// Sends the error of a stream. Dropping it means success.
struct Failure(Option<oneshot::Sender<ErrorCode>>);

impl Failure {
    fn end(&mut self, code: ErrorCode) -> Poll<wasmtime::Result<StreamResult>> {
        // The guest may have dropped the future.
        let _ = self.0.take().map(|sender| sender.send(code));
        Poll::Ready(Ok(StreamResult::Dropped))
    }
}

/// Creates the future with the result of a stream.
fn result(store: &mut Store<'_>) -> wasmtime::Result<(Failure, FutureReader<Result<(), ErrorCode>>)> {
    let (sender, failure) = oneshot::channel();
    let result = failure.map(|failure| wasmtime::error::Ok(failure.map_or(Ok(()), Err)));
    Ok((Failure(Some(sender)), FutureReader::new(store, result)?))
}

/// Writes to a file, one part at a time.
struct Writer {
    file: Target,
    /// The position of the next part, or `None` for the end of the file.
    offset: Option<u64>,
    /// The write in progress, with its number of bytes as the result.
    pending: Option<Pending<io::Result<usize>>>,
    failure: Option<StreamError>,
}

impl Writer {
    fn new(file: Target, offset: Option<u64>) -> Self {
        Self {
            file,
            offset,
            pending: None,
            failure: None,
        }
    }

    fn start(&mut self, bytes: Bytes) -> Pending<io::Result<usize>> {
        let offset = self.offset;
        self.offset = offset.map(|offset| offset.saturating_add(bytes.len() as u64));
        let file = self.file.clone();
        file.start(move |all, file| all.write(file, &bytes, offset).map(|()| bytes.len()))
    }
}

#[async_trait]
impl Pollable for Writer {
    async fn ready(&mut self) {
        if let Some(pending) = &mut self.pending {
            let failure = pending.await.err();
            self.failure = failure.map(|error| StreamError::LastOperationFailed(error.into()));
            self.pending = None;
        }
    }
}

#[async_trait]
impl OutputStream for Writer {
    fn write(&mut self, bytes: Bytes) -> Result<(), StreamError> {
        if bytes.len() > self.check_write()? || self.pending.is_some() {
            return Err(StreamError::trap("more was written than `check-write` allowed"));
        }
        self.pending = Some(self.start(bytes));
        Ok(())
    }

    /// Each write begins at once, and `check_write` waits for it.
    fn flush(&mut self) -> Result<(), StreamError> {
        self.check_write().map(drop)
    }

    fn check_write(&mut self) -> Result<usize, StreamError> {
        match &mut self.failure {
            Some(failure) => Err(std::mem::replace(failure, StreamError::Closed)),
            None => Ok(if self.pending.is_some() { 0 } else { WRITE_BYTES_MAX }),
        }
    }

    async fn cancel(&mut self) {
        self.ready().await;
    }
}

struct Consumer {
    writer: Writer,
    failed: Failure,
}

impl StreamConsumer<StoreState> for Consumer {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: Store<'_>,
        source: Source<'_, u8>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let mut source = source.as_direct(store);
        let writer = &mut self.writer;
        let pending = match writer.pending.take() {
            Some(pending) => pending,
            None => {
                let part = source.remaining()?.chunks(WRITE_BYTES_MAX).next();
                writer.start(Bytes::copy_from_slice(part.unwrap_or_default()))
            }
        };
        let written = ready!(writer.pending.insert(pending).poll_unpin(context));
        writer.pending = None;
        match written {
            Ok(count) => source.mark_read(count),
            Err(error) => return self.failed.end(error.into()),
        }
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

/// The entries of a folder.
struct Listing {
    pending: Option<Pending<FsResult<Vec<types::DirectoryEntry>>>>,
    entries: Vec<types::DirectoryEntry>,
    failed: Failure,
    _counted: Arc<()>,
}

impl StreamProducer<StoreState> for Listing {
    type Item = DirectoryEntry;
    type Buffer = Option<DirectoryEntry>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        _: Store<'a>,
        mut destination: Destination<'a, DirectoryEntry, Self::Buffer>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if let Some(pending) = &mut self.pending {
            let listed = ready!(pending.poll_unpin(context));
            self.pending = None;
            match listed {
                Ok(entries) => self.entries = entries,
                Err(error) => return self.failed.end(async_error(error.downcast()?)),
            }
        }
        let Some(types::DirectoryEntry { type_, name }) = self.entries.pop() else {
            return Poll::Ready(Ok(StreamResult::Dropped));
        };
        let type_ = match type_ {
            types::DescriptorType::Directory => DescriptorType::Directory,
            types::DescriptorType::RegularFile => DescriptorType::RegularFile,
            _ => DescriptorType::Other(None),
        };
        destination.set_buffer(Some(DirectoryEntry { type_, name }));
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
