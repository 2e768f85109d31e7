//! Tests of `wasi:blobstore`, with the object store of home.

use cleave_call::dispatch::{BodyError, BodyStream, Progress};
use cleave_objects::BlobDispatch;
use cleave_protocol::{CallError, http_call};
use futures_util::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use tempfile::TempDir;

use super::*;

const CONTRACTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../handlers/wit");

/// Imports for `blob_uploader.wat`. It calls neither.
const FINISH_IMPORT: &str =
    r#"(import "wasi:blobstore/types@0.2.0-draft" "[static]outgoing-value.finish" (func (param i32 i32)))"#;
const ASYNC_IMPORT: &str = r#"(import "$root" "[waitable-set-new]" (func (result i32)))"#;
/// Steps for `blob_uploader.wat`.
const UPLOAD: &str = "(call $open) (call $name) (call $copy) (call $close)";

/// A runtime for the handler `gallery`, with an object store.
struct Gallery {
    harness: Harness,
    objects: TempDir,
}

impl Gallery {
    fn new(bytes_max: u64) -> Self {
        let objects = tempfile::tempdir().unwrap();
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
        let store = Arc::new(BlobDispatch::new(objects.path().to_owned(), bytes_max, recorder));
        let harness = Harness::new(move |call| {
            let store = Arc::clone(&store);
            Box::pin(async move { store.dispatch(call).await })
        });
        Self { harness, objects }
    }

    fn serve(&self, module: &str, wit: &str) -> EngineKind {
        let mut contracts = Resolve::default();
        contracts.push_path(CONTRACTS).unwrap();
        self.harness.serve("gallery", &encode(module, wit, contracts))
    }

    fn serve_uploader(&self, imports: &str, steps: &str) -> EngineKind {
        let module = include_str!("blob_uploader.wat")
            .replace("(;IMPORTS;)", imports)
            .replace("(;STEPS;)", steps);
        let wit = include_str!("blob_user.wit")
            .replace("export blobs;", "export wasi:http/incoming-handler@0.2.12;");
        self.serve(&module, &wit)
    }

    /// Sends a request whose body is `content`, followed by `error` if there is one.
    async fn post(&self, content: &str, error: Option<BodyError>) -> Result<Reply, CallError> {
        let request = http_call::Request {
            method: "POST".into(),
            scheme: "http".into(),
            authority: "localhost".into(),
            path: "/".into(),
            headers: Vec::new(),
            body: Bytes::new(),
        };
        let data = Frame::data(Bytes::from(content.to_owned()));
        let frames = stream::iter(std::iter::once(Ok(data)).chain(error.map(Err)));
        let progress = Progress::new(Instant::now() + TIMEOUT);

        let mut call = Call {
            function: Arc::new(http_call::function()),
            args: request.encode(),
            body: Some(BodyStream::new(StreamBody::new(frames), progress)),
            ..call_guest("handle", 0)
        };
        call.trace.sampled = true;
        self.harness.runtime.dispatch(call).await
    }

    /// Returns the content of the object that the guests write.
    fn object(&self) -> Option<String> {
        std::fs::read_to_string(self.objects.path().join("gallery/b/a")).ok()
    }
}

fn call_guest(function: &str, x: u64) -> Call {
    call("gallery", "test:blob-user/blobs@0.1.0", function, x)
}

#[tokio::test]
async fn guest_writes_and_reads_a_large_object() {
    let gallery = Gallery::new(32 << 20);
    gallery.serve(include_str!("blob_user.wat"), include_str!("blob_user.wit"));
    let harness = &gallery.harness;

    // 20 MiB.
    assert_eq!(harness.value(call_guest("store", 5_120)).await, encode_u64(0));
    let sum: u64 = (0..5_120).map(|number| 4_096 * (number % 256)).sum();
    assert_eq!(harness.value(call_guest("sum", 0)).await, encode_u64(sum));
    // Both objects together are too large until the new one is complete, so the former one stays.
    assert_eq!(harness.value(call_guest("store", 5_120)).await, encode_u64(1));
    assert_eq!(harness.value(call_guest("sum", 0)).await, encode_u64(sum));
}

#[tokio::test]
async fn component_without_finish_stores_its_object_before_it_responds() {
    let orders = [
        UPLOAD,
        "(call $name) (call $open) (call $copy) (call $close)",
        "(call $open) (call $copy) (call $name) (call $close)",
        "(call $open) (call $copy) (call $close) (call $name)",
    ];
    let content = "0123456789".repeat(10_000);
    for (imports, engine) in [("", EngineKind::Sync), (ASYNC_IMPORT, EngineKind::Concurrent)] {
        for steps in orders {
            let gallery = Gallery::new(1 << 20);
            assert_eq!(gallery.serve_uploader(imports, steps), engine);

            gallery.post(&content, None).await.unwrap();
            assert!(gallery.object().as_ref() == Some(&content), "{engine:?}: {steps}");
        }
    }
}

#[tokio::test]
async fn component_without_finish_cannot_confirm_a_refused_object() {
    let gallery = Gallery::new(4);
    gallery.serve_uploader("", UPLOAD);

    let error = gallery.post("too large", None).await.unwrap_err();
    assert!(error.message.contains("raise `max_bytes`"), "{error}");
    assert_eq!(gallery.object(), None);
}

#[tokio::test]
async fn incomplete_request_or_trap_keeps_the_former_object() {
    for imports in ["", ASYNC_IMPORT] {
        let gallery = Gallery::new(1 << 20);
        gallery.serve_uploader(imports, UPLOAD);
        gallery.post("former", None).await.unwrap();

        gallery.post("half", Some(BodyError::Disconnected)).await.unwrap();
        assert_eq!(gallery.object().unwrap(), "former");

        gallery.serve_uploader(imports, "(call $open) (call $name) (call $copy) unreachable");
        gallery.post("trapped", None).await.unwrap_err();
        assert_eq!(gallery.object().unwrap(), "former");
    }
}

#[tokio::test]
async fn component_with_finish_abandons_a_value_and_its_name_is_not_logged() {
    let mut gallery = Gallery::new(1 << 20);
    gallery.serve_uploader(FINISH_IMPORT, UPLOAD);

    gallery.post("abandoned", None).await.unwrap();
    assert_eq!(gallery.object(), None);

    let span = gallery.harness.spans.recv().await.unwrap();
    let lines = Vec::from_iter(span.logs.iter().map(|line| line.message.as_str()));
    assert_eq!(
        lines,
        ["an object was not stored, because `finish` was not called"]
    );
}

#[tokio::test]
async fn both_engines_define_every_function() {
    assert_both_engines_define(include_str!("blob_imports.wat"));
}
