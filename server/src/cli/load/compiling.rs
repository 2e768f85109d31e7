//! Progress while a temporary node compiles files. Those in JavaScript or Python can take minutes.

use std::time::Duration;

use cleave_load_generator::progress::{Event, Sink};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerState;

use crate::cli::client::Client;

/// Time between two lines. They are notices, so that a log of CI has them too.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs `work`, and meanwhile names the handlers that the node loads.
pub(super) async fn with_progress<T>(client: &Client, sink: &Sink, work: impl Future<Output = T>) -> T {
    let loading = async || {
        // The work reports a node that does not answer.
        let handlers = client.fetch(&endpoints::HANDLERS).await;
        let handlers = handlers.into_iter().flat_map(|page| page.items);
        handlers
            .filter(|handler| handler.compiling.is_some() || handler.state == HandlerState::Loading)
            .map(|handler| match &handler.compiling {
                Some(progress) => format!("{}: {progress}", handler.name),
                None => format!("{}: loading", handler.name),
            })
            .collect()
    };
    report_during(work, loading, sink).await
}

async fn report_during<T>(
    work: impl Future<Output = T>,
    states: impl AsyncFn() -> Vec<String>,
    sink: &Sink,
) -> T {
    let mut work = Box::pin(work);
    loop {
        let later = async {
            tokio::time::sleep(INTERVAL).await;
            states().await
        };
        let states = tokio::select! {
            result = &mut work => return result,
            states = later => states,
        };
        if !states.is_empty() {
            sink(&Event::Notice(states.join(", ")));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_long_work_has_lines_of_progress() {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let shown = Arc::clone(&lines);
        let sink: Sink = Arc::new(move |event| {
            if let Event::Notice(text) = event {
                shown.lock().push(text.clone());
            }
        });
        let states = async || vec!["web: compiling 40 %".to_owned()];

        report_during(tokio::time::sleep(INTERVAL / 2), states, &sink).await;
        assert!(lines.lock().is_empty());

        report_during(tokio::time::sleep(INTERVAL * 5 / 2), states, &sink).await;
        assert_eq!(*lines.lock(), ["web: compiling 40 %"; 2]);
    }
}
