//! `ComponentUploads`: sends components to another machine, which compiles them for its own processor.
//!
//! A machine gets the components of all handlers before it runs any, so that moving a handler there takes no longer
//! than on home's machine.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_protocol::machine::{COMPONENT_PART_BYTES_MAX, ComponentPart, MachineReply, MachineRequest};
use cleave_runtime::Runtime;
use tokio::sync::{Mutex, watch};

use super::link::MachineLink;

/// Timeout for the list of missing components.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for one part of a component. At 1 Mbit/s, a part takes half of it.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the last part of a component, after which it is compiled.
const COMPILE_TIMEOUT: Duration = cleave_runtime::job::DURATION_MAX;
/// Pause before components that a machine could not compile are sent again.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Number of hexadecimal digits by which users see a version.
const VERSION_DIGITS: usize = 12;

/// Components of all handlers, by hash. `None` until the first ones are known.
pub(super) type KnownComponents = Option<Arc<BTreeSet<String>>>;

/// Components that were sent, with the time at which the machine had compiled them. Locked while one is sent.
#[derive(Debug, Default)]
pub(super) struct ComponentUploads(Mutex<HashMap<String, Instant>>);

impl MachineLink {
    /// Sends the components of all handlers whenever they change, until the future is dropped.
    pub(super) async fn prepare(&self, runtime: &Arc<Runtime>, mut known: watch::Receiver<KnownComponents>) {
        let mut contact = self.contact();
        loop {
            let losses = match contact.wait_for(|contact| contact.is_up).await {
                Ok(contact) => contact.losses,
                Err(_) => return,
            };
            let components = known.borrow_and_update().clone();
            let mut is_complete = true;
            if let Some(components) = &components {
                let needed = components.iter().cloned().collect::<Vec<_>>();
                let outcome = self.send_components(runtime, components, &needed).await;
                is_complete = outcome.is_ok();
                if self.contact().borrow().losses == losses {
                    self.set_component_error(outcome.err());
                    // Its other handlers can run, even if one cannot.
                    self.set_prepared();
                }
            }
            tokio::select! {
                changed = known.changed() => if changed.is_err() { return },
                _ = contact.wait_for(|contact| contact.losses != losses) => {}
                () = tokio::time::sleep(RETRY_PAUSE), if !is_complete => {}
            }
        }
    }

    /// Sends the components in `needed` that the machine lacks, and waits until it has compiled them. Returns the first
    /// failure. The machine removes old versions that are not in `known`.
    pub(super) async fn send_components(
        &self,
        runtime: &Arc<Runtime>,
        known: &BTreeSet<String>,
        needed: &[String],
    ) -> Result<(), String> {
        let asked_at = Instant::now();
        let mut components = known.clone();
        components.extend(needed.iter().cloned());
        let components = components.into_iter().collect();
        let reply = self
            .request(&MachineRequest::Missing { components }, LIST_TIMEOUT)
            .await?;
        let MachineReply::Missing { components } = reply else {
            return Err("its response has no list of components".to_owned());
        };
        let mut outcome = Ok(());
        for hash in components.iter().filter(|hash| needed.contains(hash)) {
            let mut sent = self.uploads.0.lock().await;
            // Another task may have sent it in the meantime.
            if sent.get(hash).is_some_and(|sent_at| *sent_at > asked_at) {
                continue;
            }
            if let Err(reason) = self.send_component(runtime, hash).await {
                let version = hash.get(..VERSION_DIGITS).unwrap_or(hash);
                if outcome.is_ok() {
                    outcome = Err(format!(
                        "version {version} of a handler cannot run there: {reason}"
                    ));
                }
                // Without contact, the others would fail too.
                if !self.contact().borrow().is_up {
                    break;
                }
                continue;
            }
            sent.retain(|hash, _| known.contains(hash));
            sent.insert(hash.clone(), Instant::now());
        }
        outcome
    }

    async fn send_component(&self, runtime: &Arc<Runtime>, hash: &str) -> Result<(), String> {
        let reader = Arc::clone(runtime);
        let name = hash.to_owned();
        let wasm = tokio::task::spawn_blocking(move || reader.component(&name))
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("the home node cannot read the component: {error}"))?;
        let digest = blake3::Hash::from_hex(hash).map_err(|error| error.to_string())?;
        let mut offset = 0;
        loop {
            let end = wasm.len().min(offset + COMPONENT_PART_BYTES_MAX);
            let part = ComponentPart {
                hash: *digest.as_bytes(),
                total: wasm.len() as u64,
                offset: offset as u64,
                bytes: wasm.slice(offset..end),
            };
            let is_last = end == wasm.len();
            let timeout = if is_last { COMPILE_TIMEOUT } else { PART_TIMEOUT };
            self.send_part(&part, timeout).await?;
            if is_last {
                return Ok(());
            }
            offset = end;
        }
    }
}
