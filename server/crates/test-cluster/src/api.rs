//! `Api`: blocking requests to the API server. `Objects`: copies of its objects, which stay while it is away.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use cleave_common::shutdown::Tasks;
use futures_util::StreamExt as _;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher;
use kube::{Client, Config, Resource};
use serde_json::Value;
use tokio::runtime::Handle;

/// Timeout of each request, also of a probe. A busy machine must not fail a test.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Pause after an error of a watch.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

/// All objects of one kind, in all namespaces.
pub(crate) type Store = kube::runtime::reflector::Store<DynamicObject>;

/// A client of one server. Probes use it too, because it speaks HTTP and HTTPS.
pub(crate) struct Api {
    client: Client,
    runtime: Handle,
}

impl Api {
    pub(crate) fn new(runtime: &Handle, mut config: Config) -> Result<Self> {
        config.default_retry = false;

        let _context = runtime.enter();
        Ok(Self {
            client: Client::try_from(config)?,
            runtime: runtime.clone(),
        })
    }

    /// Returns the body of a successful response.
    pub(crate) fn request(&self, request: Request<Vec<u8>>) -> Result<String> {
        let what = format!("{} {}", request.method(), request.uri());
        let response = async { tokio::time::timeout(TIMEOUT, self.client.request_text(request)).await };
        let response = self.runtime.block_on(response).context(what.clone())?;
        response.context(what)
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        let body = self.request(Request::get(path).body(Vec::new())?)?;
        Ok(serde_json::from_str(&body)?)
    }

    pub(crate) fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let media_type = if method == Method::PATCH {
            "application/strategic-merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder().method(method).uri(path);
        let request = request.header(CONTENT_TYPE, media_type);

        let body = self.request(request.body(serde_json::to_vec(body)?)?)?;
        Ok(serde_json::from_str(&body)?)
    }

    fn watch(&self, tasks: &Tasks, kind: ApiResource) -> Store {
        let objects = kube::Api::<DynamicObject>::all_with(self.client.clone(), &kind);
        let events = watcher(objects, watcher::Config::default());
        let mut writer = Writer::<DynamicObject>::new(kind);
        let store = writer.as_reader();

        let _context = self.runtime.enter();
        tasks.spawn("watch", async move {
            let mut events = pin!(events);
            while let Some(event) = events.next().await {
                match event {
                    Ok(event) => writer.apply_watcher_event(&event),
                    Err(_) => tokio::time::sleep(WATCH_PAUSE).await,
                }
            }
        });
        store
    }
}

/// The objects that the stand-ins read.
pub(crate) struct Objects {
    pub(crate) pods: Store,
    pub(crate) endpoint_slices: Store,
    pub(crate) config_maps: Store,
    pub(crate) secrets: Store,
    pub(crate) claims: Store,
}

impl Objects {
    /// Starts the watches. They end with the runtime of `api`.
    pub(crate) fn watch(api: &Api, tasks: &Tasks) -> Self {
        Self {
            pods: api.watch(tasks, kind::<Pod>()),
            endpoint_slices: api.watch(tasks, kind::<EndpointSlice>()),
            config_maps: api.watch(tasks, kind::<ConfigMap>()),
            secrets: api.watch(tasks, kind::<Secret>()),
            claims: api.watch(tasks, kind::<PersistentVolumeClaim>()),
        }
    }
}

fn kind<K: Resource<DynamicType = ()>>() -> ApiResource {
    ApiResource::erase::<K>(&())
}

pub(crate) fn find(store: &Store, namespace: &str, name: &str) -> Option<Arc<DynamicObject>> {
    store.find(|object| {
        let metadata = &object.metadata;
        metadata.namespace.as_deref() == Some(namespace) && metadata.name.as_deref() == Some(name)
    })
}
