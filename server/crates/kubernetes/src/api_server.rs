//! `ApiServer`: all requests of the home node to Kubernetes.
//!
//! Each activity repeats itself after a failure, with a short pause, and says so once. Meanwhile the controller keeps the
//! last complete lists.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use cleave_common::backoff::Backoff;
use cleave_common::connector::crypto_provider;
use cleave_common::error_chain;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{InvalidInput, invalid};
use futures_util::StreamExt as _;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, UserInfo};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::config::AuthInfo;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Config, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::names;
use crate::objects::{Change, Objects, Pod, Workload, Workloads};
use crate::workloads::{application_labels, group_deployment};

/// Pauses after a failure. They are short, because the routes miss every change of a pod meanwhile.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
/// Timeout of a request, and of each page of a list.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Length of one watch. A connection that has died without a word is noticed soon after.
const WATCH_SECONDS: u32 = 30;
/// Time in which a change should appear in the lists. Then it is repeated.
const CHANGE_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which the ConfigMap is written again, in case that somebody has deleted it.
const AUTHORITY_INTERVAL: Duration = Duration::from_secs(60);

/// The API server, as the service account of this pod reaches it. Clones share the connections.
#[derive(Clone)]
pub struct ApiServer {
    config: Box<Config>,
    client: Client,
    problems: watch::Sender<BTreeMap<&'static str, String>>,
}

impl ApiServer {
    /// Reads the address and the token that every pod has. It needs an async runtime, and sends no request.
    pub fn connect() -> Result<Self, InvalidInput> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            let reason = error_chain::describe(error);
            invalid!(
                "cannot use the API of Kubernetes: {reason}; run this in the home pod of `cleave manifests`"
            )
        };
        // The client takes the default of the process, and there is none if the build has two.
        let _ = crypto_provider().install_default();
        let mut config = Config::incluster().map_err(|error| failed(&error))?;
        // Its pauses would be longer than those here.
        config.default_retry = false;
        Ok(Self {
            client: Client::try_from(config.clone()).map_err(|error| failed(&error))?,
            config: Box::new(config),
            problems: watch::Sender::default(),
        })
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.config.default_namespace
    }

    /// Watches the pods and the Deployments, and makes the changes that the controller wants, until `tasks` end.
    pub fn follow(&self, tasks: &Tasks) -> Objects {
        let (pod_list, pods) = watch::channel(None);
        let (workload_list, workloads) = watch::channel(None);
        let (changes, wanted) = watch::channel(Vec::new());

        let (server, known) = (self.clone(), workloads.clone());
        let following = async move {
            let api = Api::default_namespaced(server.client.clone());
            let pods = server.keep_list("watch the pods", api, Pod::from_object, pod_list);
            let api = Api::default_namespaced(server.client.clone());
            let workloads =
                server.keep_list("watch the Deployments", api, Workload::from_object, workload_list);
            let changes = server.make_changes(wanted, known);
            tokio::join!(Box::pin(pods), Box::pin(workloads), Box::pin(changes));
        };
        tasks.spawn("kubernetes", tasks.token().run_until_cancelled_owned(following));
        Objects {
            pods,
            workloads,
            changes,
            problems: self.problems.subscribe(),
        }
    }

    /// Keeps the hash of home's certificate authority in the ConfigMap that pods mount, until `tasks` end.
    pub fn publish_authority(&self, fingerprint: [u8; 32], tasks: &Tasks) {
        let server = self.clone();
        let map = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": names::AUTHORITY, "labels": application_labels() },
            "data": { (names::AUTHORITY_KEY): blake3::Hash::from_bytes(fingerprint).to_hex().as_str() },
        });
        let publishing = async move {
            let api: Api<ConfigMap> = Api::default_namespaced(server.client.clone());
            let (params, patch) = (PatchParams::apply(names::HOME).force(), Patch::Apply(map));
            let mut pauses = RETRY_PAUSES;
            loop {
                let outcome = request(api.patch(names::AUTHORITY, &params, &patch)).await;
                let pause = if outcome.is_ok() { AUTHORITY_INTERVAL } else { pauses.next_pause() };
                server.set_problem("write the ConfigMap of the authority", outcome.err());
                sleep(pause).await;
            }
        };
        tasks.spawn("authority", tasks.token().run_until_cancelled_owned(publishing));
    }

    /// Asks whose token this is. Returns `None` if the API server does not accept it.
    pub(crate) async fn review(&self, token: &str) -> Result<Option<UserInfo>, String> {
        let mut config = Config::clone(&self.config);
        config.auth_info = AuthInfo::default();
        config.auth_info.token = Some(token.to_owned().into());
        let api: Api<SelfSubjectReview> = Api::all(Client::try_from(config).map_err(describe)?);
        match Box::pin(api.create(&PostParams::default(), &SelfSubjectReview::default())).await {
            Ok(review) => Ok(review.status.and_then(|status| status.user_info)),
            Err(kube::Error::Api(status)) if status.code == 401 => Ok(None),
            Err(error) => Err(describe(error)),
        }
    }

    /// Never returns. After any failure it lists again, because the watch may be too old to continue.
    async fn keep_list<K, T>(
        &self,
        activity: &'static str,
        api: Api<K>,
        convert: fn(K) -> Option<T>,
        list: watch::Sender<Option<BTreeMap<String, T>>>,
    ) where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
        T: PartialEq,
    {
        let selector = format!(
            "{}={},{}",
            names::NAME_LABEL,
            names::APPLICATION,
            names::GROUP_LABEL
        );
        let config = watcher::Config::default()
            .labels(&selector)
            .timeout(WATCH_SECONDS);
        let mut pauses = RETRY_PAUSES;
        loop {
            let mut events = pin!(watcher::watcher(api.clone(), config.clone()));
            let mut listing = Some(BTreeMap::new());
            let problem = loop {
                let limit = if listing.is_some() { REQUEST_TIMEOUT } else { Duration::MAX };
                let event = match timeout(limit, events.next()).await {
                    Ok(Some(Ok(event))) => event,
                    // That is how watches usually end.
                    Ok(Some(Err(watcher::Error::WatchError(status)))) if status.code == 410 => break None,
                    Ok(Some(Err(error))) => break Some(describe_watch(error)),
                    Ok(None) | Err(_) => break Some(no_response()),
                };
                match event {
                    Event::InitDone => self.set_problem(activity, None),
                    Event::Apply(_) | Event::Delete(_) => pauses.reset(),
                    Event::Init | Event::InitApply(_) => {}
                }
                apply_event(event, convert, &mut listing, &list);
            };
            self.set_problem(activity, problem);
            sleep(pauses.next_pause()).await;
        }
    }

    async fn make_changes(
        &self,
        mut wanted: watch::Receiver<Vec<Change>>,
        workloads: watch::Receiver<Option<Workloads>>,
    ) {
        const ACTIVITY: &str = "change the Deployments";
        loop {
            let changes = wanted.borrow_and_update().clone();
            let mut problem = None;
            for change in &changes {
                // The requests before it can have taken long.
                let is_wanted = wanted.borrow().contains(change);
                if is_wanted {
                    problem = self.make_change(change, &workloads).await.err().or(problem);
                }
            }
            self.set_problem(ACTIVITY, problem);

            if !changes.is_empty() {
                sleep(CHANGE_PAUSE).await;
            } else if wanted.changed().await.is_err() {
                return;
            }
        }
    }

    async fn make_change(
        &self,
        change: &Change,
        workloads: &watch::Receiver<Option<Workloads>>,
    ) -> Result<(), String> {
        let api: Api<Deployment> = Api::default_namespaced(self.client.clone());
        match change {
            Change::Place { annotation } => {
                let patch =
                    json!({ "metadata": { "annotations": { (names::PLACEMENT_ANNOTATION): annotation } } });
                merge(&api, names::INGRESS, patch).await
            }
            Change::Scale { group, replicas } => {
                let patch = json!({ "spec": { "replicas": replicas } });
                merge(&api, &names::deployment_name(group), patch).await
            }
            Change::Create { group, replicas } => {
                let Some(deployment) = copy_of_ingress(workloads, group, *replicas) else {
                    return Ok(());
                };
                let params = PostParams::default();
                request(async {
                    match api.create(&params, &deployment).await {
                        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
                        created => created.map(drop),
                    }
                })
                .await
            }
            Change::Delete { group } => {
                let (name, params) = (names::deployment_name(group), DeleteParams::background());
                request(api.delete_opt(&name, &params)).await
            }
        }
    }

    /// Records why an activity fails, or that it works. Logs each change.
    fn set_problem(&self, activity: &'static str, reason: Option<String>) {
        let problem = reason.map(|reason| format!("the home node cannot {activity}: {reason}"));
        self.problems.send_if_modified(|problems| {
            if problems.get(activity) == problem.as_ref() {
                return false;
            }
            match problem {
                Some(problem) => {
                    tracing::warn!("{problem}; trying again");
                    problems.insert(activity, problem);
                }
                None => {
                    tracing::info!("the home node can {activity} again");
                    problems.remove(activity);
                }
            }
            true
        });
    }
}

/// Changes a list by an event of its watch. A new list grows in `listing`, and replaces the old one when it is complete.
fn apply_event<K: Resource, T: PartialEq>(
    event: Event<K>,
    convert: fn(K) -> Option<T>,
    listing: &mut Option<BTreeMap<String, T>>,
    list: &watch::Sender<Option<BTreeMap<String, T>>>,
) {
    let (name, item) = match event {
        Event::Init => {
            *listing = Some(BTreeMap::new());
            return;
        }
        Event::InitApply(object) => {
            let name = object.name_any();
            listing
                .get_or_insert_default()
                .extend(convert(object).map(|item| (name, item)));
            return;
        }
        Event::InitDone => {
            list.send_replace(listing.take());
            return;
        }
        Event::Apply(object) => (object.name_any(), convert(object)),
        Event::Delete(object) => (object.name_any(), None),
    };
    list.send_if_modified(|list| {
        let Some(list) = list.as_mut().filter(|list| list.get(&name) != item.as_ref()) else {
            return false;
        };
        match item {
            Some(item) => list.insert(name, item),
            None => list.remove(&name),
        };
        true
    });
}

fn copy_of_ingress(
    workloads: &watch::Receiver<Option<Workloads>>,
    group: &str,
    replicas: u32,
) -> Option<Box<Deployment>> {
    let workloads = workloads.borrow();
    let ingress = workloads.as_ref()?.get(names::INGRESS)?.template.as_ref()?;
    Some(Box::new(group_deployment(ingress, group, replicas)))
}

async fn merge(api: &Api<Deployment>, name: &str, patch: Value) -> Result<(), String> {
    request(api.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await
}

/// Waits for a request whose response has nothing of interest. It is boxed, because the objects of Kubernetes are large.
fn request<T>(sending: impl Future<Output = kube::Result<T>>) -> impl Future<Output = Result<(), String>> {
    let sending = Box::pin(sending);
    async move {
        match timeout(REQUEST_TIMEOUT, sending).await {
            Ok(outcome) => outcome.map(drop).map_err(describe),
            Err(_) => Err(no_response()),
        }
    }
}

fn no_response() -> String {
    format!("the API server did not respond within {REQUEST_TIMEOUT:?}")
}

fn describe(error: kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message,
        error => error_chain::describe(&error),
    }
}

fn describe_watch(error: watcher::Error) -> String {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => describe(error),
        watcher::Error::WatchError(status) => status.message,
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_list_replaces_the_old_one_only_when_it_is_complete() {
        let object = |name: &str| {
            let mut map = ConfigMap::default();
            map.metadata.name = Some(name.to_owned());
            map
        };
        let (list, seen) = watch::channel(None);
        let mut listing = None;
        let mut after = |event: Event<ConfigMap>| {
            apply_event(event, |_| Some(()), &mut listing, &list);
            let names = seen.borrow().clone().map(|list| Vec::from_iter(list.into_keys()));
            names.map(|names| names.join(" "))
        };

        after(Event::Init);
        assert_eq!(after(Event::InitApply(object("a"))), None);
        assert_eq!(after(Event::InitDone).as_deref(), Some("a"));
        assert_eq!(after(Event::Apply(object("b"))).as_deref(), Some("a b"));

        after(Event::Init);
        assert_eq!(after(Event::InitApply(object("c"))).as_deref(), Some("a b"));
        assert_eq!(after(Event::InitDone).as_deref(), Some("c"));
        assert_eq!(after(Event::Delete(object("c"))).as_deref(), Some(""));
    }
}
