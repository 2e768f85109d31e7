//! Stands in for kube-proxy and the DNS server. Both follow the EndpointSlices of the real controller.
//!
//! Only the Service `cleave` has an address, and only headless Services have names.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use cleave_common::shutdown::Tasks;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use crate::api::Store;
use crate::json::{items, text};

/// The address of the Service `cleave`, in the network of the cluster.
pub const SERVICE_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 80);
const SERVICE: &str = "cleave";
const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Passes the connections of the Service to its ready endpoints in turn. Like kube-proxy, it makes no second attempt.
pub(crate) fn start_forwarder(runtime: &Handle, tasks: &Tasks, slices: Store) -> Result<()> {
    let listener = runtime.block_on(TcpListener::bind(SERVICE_ADDRESS))?;
    let connections = tasks.clone();

    let _context = runtime.enter();
    tasks.spawn("service", async move {
        let mut turn = 0;
        while let Ok((incoming, _)) = listener.accept().await {
            let targets = targets(&slices);
            if !targets.is_empty() {
                turn = (turn + 1) % targets.len();
                connections.spawn("connection", forward(incoming, targets[turn]));
            }
        }
    });
    Ok(())
}

fn targets(slices: &Store) -> Vec<SocketAddr> {
    let mut targets = Vec::new();
    for slice in slices.state_filter(|slice| service_of(slice) == SERVICE) {
        let port = &slice.data["ports"][0]["port"];
        for endpoint in ready_endpoints(&slice) {
            let target = format!("{}:{port}", text(&endpoint["addresses"][0]));
            targets.extend(target.parse::<SocketAddr>().ok());
        }
    }

    targets.sort();
    targets
}

/// After an error, the client sees the end of its connection.
async fn forward(mut incoming: TcpStream, target: SocketAddr) -> Result<()> {
    let mut outgoing = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
    incoming.set_nodelay(true)?;
    outgoing.set_nodelay(true)?;

    tokio::io::copy_bidirectional(&mut incoming, &mut outgoing).await?;
    Ok(())
}

/// `/etc/hosts` of all pods.
pub(crate) struct HostsFile {
    file: File,
    content: String,
}

impl HostsFile {
    pub(crate) fn create(path: &Path) -> Result<Self> {
        Ok(Self {
            file: File::create(path)?,
            content: String::new(),
        })
    }

    /// Writes the names of the headless Services. It changes the file in place, because pods have mounted it.
    pub(crate) fn update(&mut self, slices: &Store) -> Result<()> {
        let headless = slices.state_filter(|slice| slice.labels().contains_key(HEADLESS_LABEL));
        let mut lines: Vec<String> = headless.iter().flat_map(|slice| host_lines(slice)).collect();
        lines.sort();

        // The file never shrinks, so that one write replaces all of it.
        let names = format!("127.0.0.1 localhost\n{}", lines.concat());
        let content = format!("{names:\n<length$}", length = self.content.len());
        if content != self.content {
            self.file.write_all_at(content.as_bytes(), 0)?;
            self.content = content;
        }
        Ok(())
    }
}

/// Returns a line for each name of each endpoint, in all the forms that the search path of a pod completes.
fn host_lines(slice: &DynamicObject) -> Vec<String> {
    let service = service_of(slice);
    let namespace = slice.namespace().unwrap_or_default();

    let mut lines = Vec::new();
    for endpoint in ready_endpoints(slice) {
        let address = text(&endpoint["addresses"][0]);
        let of_pod = endpoint["hostname"]
            .as_str()
            .map(|pod| format!("{pod}.{service}"));
        for name in of_pod.into_iter().chain([service.to_owned()]) {
            let long = format!("{name}.{namespace}");
            lines.push(format!(
                "{address} {name} {long} {long}.svc {long}.svc.cluster.local\n"
            ));
        }
    }
    lines
}

fn service_of(slice: &DynamicObject) -> &str {
    slice.labels().get(SERVICE_LABEL).map_or("", String::as_str)
}

fn ready_endpoints(slice: &DynamicObject) -> impl Iterator<Item = &Value> {
    items(&slice.data["endpoints"]).filter(|endpoint| endpoint["conditions"]["ready"] == true)
}
