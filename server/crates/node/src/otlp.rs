//! `OtlpEndpoints`: home's OTLP listeners and export, with their status.

use std::net::SocketAddr;
use std::sync::Arc;

use cleave_api::access::Access;
use cleave_api::{OtlpReceiver, serve_otlp};
use cleave_common::clock::Clock;
use cleave_common::connector::TlsClient;
use cleave_common::shutdown::Tasks;
use cleave_config::{Config, Otlp};
use cleave_protocol::api;
use cleave_spans::otlp::SpanConverter;
use cleave_spans::otlp::export::{Environment, ExportStats, Exporter};
use cleave_traces::ExportSubscription;
use http::Uri;
use tokio::net::TcpListener;

use super::listen::bind_on_loopback;
use super::stores::Stores;

/// Open sockets of the enabled listeners, and the variables of the export. Both can prevent the start.
#[derive(Debug, Default)]
pub(super) struct OtlpListeners {
    http: Option<TcpListener>,
    grpc: Option<TcpListener>,
    environment: Environment,
}

impl OtlpListeners {
    pub(super) async fn listen(otlp: &Otlp) -> anyhow::Result<Self> {
        let mut listeners = Self::default();
        if let Some(address) = otlp.listen {
            listeners.http = Some(bind_on_loopback(address, "`listen` of [otlp]").await?);
        }
        if let Some(address) = otlp.grpc {
            listeners.grpc = Some(bind_on_loopback(address, "`grpc` of [otlp]").await?);
        }
        if otlp.export.is_some() {
            listeners.environment = read_environment()?;
        }
        Ok(listeners)
    }

    /// Serves both listeners until the tasks are cancelled.
    pub(super) fn serve(self, receiver: &Arc<OtlpReceiver>, access: &Arc<Access>, tasks: &Tasks) {
        for (name, listener, is_grpc) in [("otlp", self.http, false), ("otlp-grpc", self.grpc, true)] {
            if let Some(listener) = listener {
                tasks.spawn(
                    name,
                    serve_otlp(
                        listener,
                        Arc::clone(receiver),
                        Arc::clone(access),
                        is_grpc,
                        tasks.clone(),
                    ),
                );
            }
        }
    }
}

fn read_environment() -> anyhow::Result<Environment> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let environment = Environment::read(std::env::vars_os().map(|(name, value)| (text(name), text(value))))?;
    if !environment.ignored.is_empty() {
        tracing::warn!(
            "the export of spans ignores {}: each handler is its own service, and cleave.toml has the other settings",
            environment.ignored.join(", ")
        );
    }
    Ok(environment)
}

/// Export to a collector.
#[derive(Debug)]
struct Export {
    to: Uri,
    stats: Arc<ExportStats>,
    span_stream: Arc<ExportSubscription>,
}

impl Export {
    /// Exports stored spans until the databases are closed, if there is a collector.
    fn start(stores: &Stores, config: &Config, environment: Environment) -> Option<Self> {
        let to = config.otlp.export.clone()?;
        // A file that cannot be read fails the start elsewhere, in `Config::read_settings`.
        let roots = config.read_roots(&mut Vec::new());
        let (span_stream, spans) = stores.traces.subscribe_export()?;
        let exporter = Exporter::new(to.clone(), TlsClient::new(roots)).with_environment(environment);
        let stats = exporter.stats();
        let counter = Arc::clone(&span_stream);
        let run = exporter.run(
            spans,
            move |count| counter.mark_received(count),
            stores.writers.token(),
        );
        stores.writers.spawn("export", run);
        Some(Self {
            to,
            stats,
            span_stream,
        })
    }
}

/// OTLP endpoints of a home node.
#[derive(Debug)]
pub(super) struct OtlpEndpoints {
    pub(super) receiver: Arc<OtlpReceiver>,
    http: Option<SocketAddr>,
    grpc: Option<SocketAddr>,
    export: Option<Export>,
}

impl OtlpEndpoints {
    pub(super) fn new(stores: &Stores, config: &Config, listeners: &OtlpListeners, clock: &Clock) -> Self {
        let intake = Arc::new(SpanConverter::new(clock.clone()));
        let address = |listener: &Option<TcpListener>| {
            listener.as_ref().and_then(|listener| listener.local_addr().ok())
        };
        Self {
            receiver: Arc::new(OtlpReceiver::new(stores.traces.clone(), intake)),
            http: address(&listeners.http),
            grpc: address(&listeners.grpc),
            export: Export::start(stores, config, listeners.environment.clone()),
        }
    }

    /// Returns the lines that are printed at startup.
    pub(super) fn addresses(&self) -> Vec<String> {
        let http = self
            .http
            .map(|address| format!("OTLP     http://{address}/v1/traces"));
        let grpc = self.grpc.map(|address| format!("OTLP     {address} (gRPC)"));
        http.into_iter().chain(grpc).collect()
    }

    /// Returns the status for the API, or `None` if OTLP is disabled and the UI's port has received no spans.
    pub(super) fn status(&self) -> Option<api::Otlp> {
        let is_on = self.http.is_some() || self.grpc.is_some() || self.export.is_some();
        let (received, refused) = self.receiver.counts();
        (is_on || received + refused > 0).then(|| api::Otlp {
            listen: self.http.map(|address| address.to_string()),
            grpc: self.grpc.map(|address| address.to_string()),
            received,
            refused,
            export: self.export.as_ref().map(|export| {
                let (waiting, dropped) = export.span_stream.counts();
                export.stats.to_api(&export.to, waiting, dropped)
            }),
        })
    }
}
