//! The network namespace of the cluster, with a bridge to one namespace for each pod.
//!
//! The namespaces have no names. The kernel removes each with its last process and file, so nothing can be left over.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::panic::resume_unwind;
use std::process::Command;
use std::thread;

use anyhow::Result;
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::process;

/// The address of the bridge. The API server listens there, and probes come from there.
pub(crate) const BRIDGE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);
const PREFIX_BITS: u8 = 16;

/// Calls `work` on a new thread, in a new network namespace.
#[expect(unsafe_code, reason = "the standard library knows no namespaces")]
pub(crate) fn in_new_namespace<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            // SAFETY: only the flag `FILES` is unsafe, because it separates the file descriptors of threads.
            let created = unsafe { unshare_unsafe(UnshareFlags::NEWNET) };
            created.expect("this user may create network namespaces");
            work()
        });
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Sets up the namespace of this thread as that of the cluster.
pub(crate) fn create_bridge() -> Result<()> {
    ip("link set lo up")?;
    // Without a MAC address of its own, a bridge takes that of one of its ports, and changes it as pods come and go.
    ip("link add bridge address 02:00:00:00:00:01 type bridge")?;
    ip(&format!("address add {BRIDGE_ADDRESS}/{PREFIX_BITS} dev bridge"))?;
    ip("link set bridge up")
}

/// The network of one pod. After it is dropped, packets to its address get no answer.
pub(crate) struct PodNetwork {
    pub(crate) address: Ipv4Addr,
    namespace: File,
}

impl PodNetwork {
    /// Creates the network of the pod with this number. The first has the number 1.
    pub(crate) fn create(number: u32) -> Result<Self> {
        let address = Ipv4Addr::from_bits(BRIDGE_ADDRESS.to_bits() + number);
        let namespace = in_new_namespace(|| File::open("/proc/thread-self/ns/net"))?;
        let network = Self { address, namespace };

        let path = network.path();
        ip(&format!(
            "link add pod{number} master bridge up type veth peer name eth0 netns {path}"
        ))?;
        let add_address = format!("address add {address}/{PREFIX_BITS} dev eth0");
        for arguments in ["link set lo up", &add_address, "link set eth0 up"] {
            process::output(network.command("ip").args(arguments.split(' ')))?;
        }
        Ok(network)
    }

    /// Returns a command that runs in this network.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = process::command("nsenter");
        command.arg(format!("--net={}", self.path())).arg(program);
        command
    }

    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd())
    }
}

fn ip(arguments: &str) -> Result<()> {
    process::output(process::command("ip").args(arguments.split(' '))).map(drop)
}
