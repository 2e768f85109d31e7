//! Starts one instance of a new version before it replaces the one before. A version that cannot start is then rejected
//! with the guest's own error, and the one before keeps serving.
//!
//! A rejection lasts until the file changes, so only the component itself may be its cause. Therefore a start that calls
//! a handler, the queue or the state is tried only up to that call, which is not made. At the start of home, there would
//! be no route for it yet.

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::{Call, Dispatch, Dispatcher, ReplyFuture};
use cleave_call::rejection::Rejection;
use cleave_protocol::builtin::settings;
use cleave_protocol::control::Limits;
use cleave_protocol::limits::format_size;
use cleave_protocol::{ErrorCode, HandlerName};
use tokio_util::sync::CancellationToken;

use super::artifact::Artifact;
use super::instance::{FailedStart, Instance};
use super::store_state::CallContext;
use super::{HandlerPolicy, Runtime, shared};

/// The size of a page of WebAssembly.
const PAGE_BYTES: u64 = 64 << 10;
const CHANGE_LIMIT: &str = "change that limit in cleave.toml and deploy it again";

impl Runtime {
    /// Creates an instance of a version and drops it. Rejects the version if its start fails or takes longer than 10
    /// seconds, unless the cause may be outside of the component.
    pub async fn try_start(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: HandlerPolicy,
    ) -> Result<(), Rejection> {
        self.try_start_with(name, artifact, policy, None).await
    }

    /// Like [`Self::try_start`]. `new_settings` serves settings that are not in effect yet.
    pub async fn try_start_with(
        &self,
        name: &HandlerName,
        artifact: &Arc<Artifact>,
        mut policy: HandlerPolicy,
        new_settings: Option<Dispatcher>,
    ) -> Result<(), Rejection> {
        // The data folder belongs to the version that serves.
        let lacks_data = policy.grants.data_folder.take().is_some();
        let limits = policy.limits;
        let ended = CancellationToken::new();
        let router: Dispatcher = Arc::new(TrialRouter {
            router: new_settings.unwrap_or_else(|| Arc::clone(&self.router)),
            ended: ended.clone(),
        });
        let linked = self.link(name, artifact, policy, Arc::default(), &router);
        let deployed =
            linked.map_err(|error| Rejection::new(error.to_string(), "see the log of the node"))?;
        let context = CallContext::without_caller(Instant::now() + shared::START_MAX);
        let starting = Box::pin(Instance::create(&deployed, context));
        match ended.run_until_cancelled(starting).await {
            Some(Ok(_)) => Ok(()),
            None => {
                tracing::debug!(handler = %name, "`{name}` was tried only up to the first call of its start");
                check_initial_sizes(artifact, limits)
            }
            // The node may be full, or another host may be down. The version can be correct.
            Some(Err(failed))
                if (lacks_data && failed.has_used_folders)
                    || failed.may_be_external
                    || failed.error.code == ErrorCode::Overloaded =>
            {
                check_initial_sizes(artifact, limits)?;
                tracing::warn!(handler = %name, "deploying `{name}` without a successful trial: {}", failed.error);
                Ok(())
            }
            Some(Err(failed)) => Err(start_rejection(name, failed)),
        }
    }
}

/// The router of a trial. It only loads the settings. Any other call ends the trial, as do settings that are not
/// available.
struct TrialRouter {
    router: Dispatcher,
    ended: CancellationToken,
}

impl Dispatch for TrialRouter {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            if call.function.interface.as_str() == settings::INTERFACE
                && let Ok(reply) = self.router.dispatch(call).await
            {
                return Ok(reply);
            }
            self.ended.cancel();
            pending().await
        })
    }
}

/// Rejects a component that no trial could start, because it begins with a memory or a table beyond its limit.
fn check_initial_sizes(artifact: &Artifact, limits: Limits) -> Result<(), Rejection> {
    let Some(required) = artifact.component.resources_required() else {
        return Ok(());
    };
    let bytes = required
        .max_initial_memory_size
        .unwrap_or(0)
        .saturating_mul(PAGE_BYTES);
    let elements = required.max_initial_table_size.unwrap_or(0);

    let reason = if bytes > limits.memory_bytes_max {
        let limit = format_size(limits.memory_bytes_max);
        format!(
            "its memory begins with {}, but `memory` is {limit}",
            format_size(bytes)
        )
    } else if elements > u64::from(limits.table_elements_max) {
        let limit = limits.table_elements_max;
        format!("its table begins with {elements} elements, but `tables` is {limit}")
    } else {
        return Ok(());
    };
    Err(Rejection::new(reason, CHANGE_LIMIT))
}

fn start_rejection(name: &HandlerName, failed: FailedStart) -> Rejection {
    let error = failed.error;
    if let Some(detail) = &error.detail {
        tracing::debug!(handler = %name, "`{name}` cannot start: {detail}");
    }
    let remedy = match error.code {
        ErrorCode::Deadline => "do less in its initialization, or try again when the machine is less busy",
        _ if failed.has_exceeded_limit => CHANGE_LIMIT,
        _ => "correct it and build it again",
    };
    Rejection::new(error.message, remedy)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::Grants;

    use super::*;
    use crate::tests::{Harness, failing_router, name};

    /// A component whose instances execute `start` before their first call. `$double` calls another handler.
    fn component(start: &str) -> Vec<u8> {
        let text = format!(
            r#"(component
                (import "test:math/math@0.1.0" (instance $math
                    (export "double" (func (param "x" u32) (result u32)))))
                (core func $double (canon lower (func $math "double")))
                (core module $m (import "" "double" (func $double (param i32) (result i32)))
                    (memory 1) (func $start {start}) (start $start)
                    (func (export "f") (result i32) i32.const 7))
                (core instance $c (instantiate $m (with "" (instance (export "double" (func $double))))))
                (func $f (result u32) (canon lift (core func $c "f")))
                (export "f" (func $f)))"#
        );
        wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    async fn try_start(harness: &Harness, start: &str, policy: HandlerPolicy) -> Result<(), Rejection> {
        let (artifact, _) = harness.runtime.compile(&component(start)).unwrap();
        let handler = name("starter");
        harness.runtime.try_start(&handler, &artifact, policy).await
    }

    #[tokio::test]
    async fn only_versions_that_start_are_accepted() {
        let harness = Harness::without_router();
        let grow = "(if (i32.eq (memory.grow (i32.const 5000)) (i32.const -1)) (then unreachable))";
        for (start, reason) in [
            ("nop", None),
            ("unreachable", Some("could not start")),
            (grow, Some("`memory`")),
        ] {
            // A start that does not use its data folder cannot fail for lack of it.
            let mut policy = HandlerPolicy::default();
            policy.grants.data_folder = Some(cleave_protocol::FolderGrant {
                path: "/data".to_owned(),
                bytes_max: 1 << 20,
            });
            match (try_start(&harness, start, policy).await, reason) {
                (Ok(()), None) => {}
                (Err(rejection), Some(reason)) => {
                    assert!(rejection.reason.contains(reason), "{start}: {rejection}");
                }
                other => panic!("{start}: {other:?}"),
            }
        }
        assert!(harness.runtime.deployed().is_empty());
    }

    #[tokio::test]
    async fn memory_beyond_the_limit_is_rejected_without_a_complete_trial() {
        let harness = Harness::new(failing_router(ErrorCode::NotFound));
        let mut policy = HandlerPolicy::default();
        policy.grants.settings = true;
        policy.limits.memory_bytes_max = PAGE_BYTES - 1;
        let rejection = try_start(&harness, "nop", policy).await.unwrap_err();
        assert!(rejection.reason.contains("`memory`"), "{rejection}");
    }

    #[tokio::test]
    async fn missing_routes_and_settings_reject_no_version() {
        let harness = Harness::new(failing_router(ErrorCode::NotFound));
        let calls = "(drop (call $double (i32.const 1))) unreachable";
        let tried = try_start(&harness, calls, HandlerPolicy::default()).await;
        assert!(tried.is_ok(), "{tried:?}");
        assert!(
            harness.router.received_calls.lock().is_empty(),
            "a trial has no effect on other handlers"
        );
        let policy = HandlerPolicy {
            grants: Grants {
                settings: true,
                ..Grants::default()
            },
            ..HandlerPolicy::default()
        };
        let tried = try_start(&harness, "nop", policy).await;
        assert!(tried.is_ok(), "{tried:?}");
        assert_eq!(harness.router.received_calls.lock().len(), 1);
    }
}
