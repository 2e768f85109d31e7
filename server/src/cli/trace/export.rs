//! Export of traces as OTLP JSON, one trace per line, in the format of OpenTelemetry's file exporter.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use protocol::TraceId;
use protocol::api::endpoints;
use protocol::format::plural;

use crate::cli::Remote;
use crate::cli::error::Error;
use crate::cli::output::eprint_line;

/// Writes traces to a file, one per line.
pub(super) async fn export(remote: &Remote, traces: &[TraceId], to: &Path) -> Result<(), Error> {
    let client = remote.client();
    let failed = Error::writing(to);
    let mut file = File::create(to).map_err(failed)?;
    let mut bytes = 0;
    for id in traces {
        let line = client.download(&endpoints::EXPORT_TRACE.at(id)).await?;
        bytes += line.len();
        file.write_all(&line).map_err(failed)?;
    }
    let traces = plural(traces.len() as u64, "trace", "traces");
    eprint_line(&format!("wrote {traces}, {bytes} bytes, to `{}`", to.display()));
    Ok(())
}
