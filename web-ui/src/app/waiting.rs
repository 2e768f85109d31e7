//! Waits for the effects of changes. The tour and the labs show each effect before the next step.

use std::time::Duration;

use wasm_bindgen_futures::JsFuture;

/// Maximum time to wait for an effect. It is polled at a fixed interval.
pub const TIMEOUT_MS: u64 = 90_000;
const POLL_INTERVAL_MS: u64 = 300;

pub async fn sleep(ms: u64) {
    let promise = js_sys::Promise::new(&mut |done, _| {
        let act = move || {
            // Resolves a promise, which cannot fail.
            let _ = done.call0(&wasm_bindgen::JsValue::NULL);
        };
        leptos::prelude::set_timeout(act, Duration::from_millis(ms));
    });
    let _ = JsFuture::from(promise).await;
}

/// Polls until a value is found.
pub async fn poll_until<T, F: Future<Output = Result<Option<T>, String>>>(
    what: &str,
    find: impl Fn() -> F,
) -> Result<T, String> {
    let mut waited = 0;
    loop {
        // The server may not respond during the change that is being awaited, so errors are ignored.
        if let Ok(Some(found)) = find().await {
            return Ok(found);
        }
        if waited >= TIMEOUT_MS {
            return Err(format!("Waited {} s for {what}.", TIMEOUT_MS / 1_000));
        }
        sleep(POLL_INTERVAL_MS).await;
        waited += POLL_INTERVAL_MS;
    }
}
