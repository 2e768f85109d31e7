//! Export of traces as OTLP JSON, one trace per line, in the format of OpenTelemetry's file exporter.

use std::path::Path;

use cleave_common::output_file::OutputFile;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::format::plural;

use crate::cli::Remote;
use crate::cli::error::{Error, failed};
use crate::cli::output::eprint_line;

/// Writes traces to a file, one per line.
pub(super) async fn export(remote: &Remote, traces: &[TraceId], to: &Path) -> Result<(), Error> {
    let client = remote.client();
    let failed = Error::writing(to);
    let mut file = OutputFile::create(to).map_err(failed)?;
    // Ctrl-C must remove a temporary file. It must also end a write to a pipe, which a signal handler would prevent.
    let mut signals = file
        .is_temporary()
        .then(ShutdownSignals::listen)
        .transpose()
        .map_err(Error::failed)?;

    let mut bytes = 0;
    for id in traces {
        let endpoint = endpoints::EXPORT_TRACE.at(id);
        let line = tokio::select! {
            line = client.download(&endpoint) => line?,
            () = interrupted(signals.as_mut()) => {
                return Err(failed!("interrupted; `{}` has not changed", to.display()));
            }
        };
        bytes += line.len();
        file.append(&line).map_err(failed)?;
    }
    file.finish().map_err(failed)?;

    let traces = plural(traces.len() as u64, "trace", "traces");
    eprint_line(&format!("wrote {traces}, {bytes} bytes, to `{}`", to.display()));
    Ok(())
}

async fn interrupted(signals: Option<&mut ShutdownSignals>) {
    match signals {
        Some(signals) => signals.next().await,
        None => std::future::pending().await,
    }
}
