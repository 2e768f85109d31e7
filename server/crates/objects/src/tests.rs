//! Tests of the object store with real files.

use crate::messages::{INTERFACE, NamePage, ObjectInfo};
use crate::test_replies::decode_reply;
use bytes::Bytes;
use cleave_call::telemetry::{Propagated, unsampled_context};
use cleave_common::clock::Clock;
use cleave_protocol::{FunctionPath, InterfaceName, NodeName};
use futures_util::stream;
use http::{HeaderMap, HeaderValue};

use super::*;

/// Maximum size of the objects in these tests.
const BYTES_MAX: u64 = 100;

fn open(path: &std::path::Path) -> BlobDispatch {
    let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
    BlobDispatch::new(path.join("blobs"), BYTES_MAX, recorder)
}

fn photo(name: &str) -> ObjectId {
    ObjectId {
        container: "photos".to_owned(),
        name: name.to_owned(),
    }
}

impl BlobDispatch {
    async fn call(
        &self,
        request: &Request,
        content: Option<BodyStream>,
    ) -> (Result<Response, String>, Reply) {
        let interface = InterfaceName::parse(INTERFACE).unwrap();
        let function = request.function();
        let call = Call {
            caller: HandlerName::parse("gallery").unwrap(),
            handler: Some(HandlerName::state()),
            function: Arc::new(FunctionPath::new(interface, function.as_str())),
            type_hash: None,
            args: request.encode(),
            deadline: Instant::now() + Duration::from_secs(60),
            trace: unsampled_context(),
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: content,
        };
        let reply = self.dispatch(call).await.unwrap();
        (decode_reply(function, &reply.value).unwrap(), reply)
    }

    async fn run(&self, request: Request) -> Result<Response, String> {
        self.call(&request, None).await.0
    }

    /// Writes content that ends with the name of its object, or without.
    async fn write(&self, content: &'static [u8], object: Option<&ObjectId>) -> Result<Response, String> {
        let trailers = object.map(|object| {
            let value = HeaderValue::from_str(&object.to_trailer()).unwrap();
            Frame::trailers(HeaderMap::from_iter([(OBJECT_TRAILER.parse().unwrap(), value)]))
        });
        let chunks = content
            .chunks(30)
            .map(|chunk| Frame::data(Bytes::from_static(chunk)));
        let frames: Vec<_> = chunks.chain(trailers).map(Ok).collect();
        let progress = Progress::new(Instant::now() + Duration::from_secs(60));
        let content = BodyStream::new(StreamBody::new(stream::iter(frames)), progress);
        self.call(&Request::Write, Some(content)).await.0
    }

    async fn read(&self, name: &str, start: u64, end: u64) -> Result<Bytes, String> {
        let object = photo(name);
        let (response, reply) = self.call(&Request::Read { object, start, end }, None).await;
        let Some(content) = reply.body else {
            return Err(response.unwrap_err());
        };
        let content = content.collect(1_000).await.unwrap();
        assert_eq!(response, Ok(Response::Content(content.len() as u64)));
        Ok(content)
    }

    async fn names(&self) -> Vec<String> {
        let list = Request::ListObjects {
            container: "photos".to_owned(),
            after: None,
        };
        match self.run(list).await {
            Ok(Response::Names(NamePage { names, .. })) => names,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn objects_are_written_read_and_renamed() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let container = "photos".to_owned();
    let missing = store.write(b"content", Some(&photo("a"))).await.unwrap_err();
    assert!(missing.contains("no container `photos`"), "{missing}");
    let get = || Request::GetContainer {
        container: "photos".to_owned(),
    };
    assert_eq!(store.run(get()).await, Ok(Response::Container(None)));
    for _ in 0..2 {
        let container = container.clone();
        let created = store.run(Request::CreateContainer { container }).await;
        assert_eq!(created, Ok(Response::Nothing));
    }
    assert!(matches!(store.run(get()).await, Ok(Response::Container(Some(_)))));

    for content in [&b"former content"[..], b"content"] {
        let written = store.write(content, Some(&photo("2026/a"))).await;
        assert_eq!(written, Ok(Response::Nothing));
    }
    assert_eq!(store.read("2026/a", 0, u64::MAX).await.unwrap(), "content");
    assert_eq!(store.read("2026/a", 1, 3).await.unwrap(), "ont");
    assert_eq!(store.read("2026/a", 7, 9).await.unwrap(), "");
    assert!(store.read("b", 0, 9).await.unwrap_err().contains("no object `b`"));

    let from = photo("2026/a");
    let to = photo("b");
    let copied = store.run(Request::CopyObject { from, to: to.clone() }).await;
    assert_eq!(copied, Ok(Response::Nothing));
    let moved = store
        .run(Request::MoveObject {
            from: to,
            to: photo("c"),
        })
        .await;
    assert_eq!(moved, Ok(Response::Nothing));
    assert_eq!(store.names().await, ["2026/a", "c"]);
    let info = store.run(Request::GetObject { object: photo("c") }).await;
    assert!(
        matches!(info, Ok(Response::Object(Some(ObjectInfo { size: 7, .. })))),
        "{info:?}"
    );

    let names = vec!["c".to_owned(), "d".to_owned()];
    let deleted = store.run(Request::DeleteObjects { container, names }).await;
    assert_eq!(deleted, Ok(Response::Nothing));
    assert_eq!(store.names().await, ["2026/a"]);
}

#[tokio::test]
async fn size_is_limited_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let container = "photos".to_owned();
    store.run(Request::CreateContainer { container }).await.unwrap();
    store.write(&[0; 60], Some(&photo("a"))).await.unwrap();
    let unfinished = store.write(&[0; 40], None).await.unwrap_err();
    assert!(unfinished.contains("ended before"), "{unfinished}");
    for _ in 0..2 {
        let store = open(directory.path());
        let refused = store.write(&[0; 41], Some(&photo("b"))).await.unwrap_err();
        assert!(refused.contains("more than 100B; delete some"), "{refused}");
        store.write(&[0; 40], Some(&photo("b"))).await.unwrap();
        let from = photo("b");
        let refused = store.run(Request::CopyObject { from, to: photo("c") }).await;
        assert!(refused.is_err());
        assert_eq!(store.names().await, ["a", "b"]);
        let container = "photos".to_owned();
        let names = vec!["b".to_owned()];
        store
            .run(Request::DeleteObjects { container, names })
            .await
            .unwrap();
    }
    let container = "photos".to_owned();
    store.run(Request::DeleteContainer { container }).await.unwrap();
    let files = std::fs::read_dir(directory.path().join("blobs/gallery")).unwrap();
    assert_eq!(files.count(), 1, "only the folder of temporary files is left");
}

#[tokio::test]
async fn only_the_first_page_of_a_list_reads_the_folder() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let photos = directory.path().join("blobs/gallery/photos");
    std::fs::create_dir_all(&photos).unwrap();
    let add = |name: &str| std::fs::write(photos.join(name), "").unwrap();
    (0..1_002).for_each(|number| add(&format!("{number:04}")));
    let rest = async || {
        let list = Request::ListObjects {
            container: "photos".to_owned(),
            after: Some("0999".to_owned()),
        };
        match store.run(list).await {
            Ok(Response::Names(NamePage {
                names,
                has_more: false,
            })) => names,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(store.names().await.len(), 1_000);
    add("new");
    std::fs::remove_file(photos.join("1000")).unwrap();
    assert_eq!(rest().await, ["1001"]);
    // Another list is not as old as one that was abandoned.
    store.names().await;
    add("newer");
    store.names().await;
    assert_eq!(rest().await, ["1001", "new", "newer"]);
}
