//! `System`: what Cleave asks of the operating system beyond POSIX, and the types of the answers.

use std::collections::BTreeSet;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::io::Interest;

use crate::CpuClock;

/// An operating system. Its functions can block.
pub trait System: Sync {
    // Processes

    /// Lists all processes, also those that have ended and were not waited for.
    fn processes(&self) -> Option<Vec<Process>>;

    /// Returns the first argument of a running process.
    fn first_argument(&self, pid: u32) -> Option<String>;

    /// Returns a path that starts this program. If possible, it still does after the file was replaced.
    fn own_executable(&self) -> io::Result<PathBuf>;

    /// Lets this process get SIGTERM when its parent ends.
    fn end_with_parent(&self) -> io::Result<()>;

    /// Raises the nice value of the calling thread, if that leaves the other threads as they are.
    fn lower_thread_priority(&self, increment: i32);

    /// Returns freed memory to the system, if the allocator would keep it.
    fn release_memory(&self);

    /// Limits the freed memory that [`Self::release_memory`] cannot return. Call it before threads start.
    fn limit_freed_memory(&self);

    /// Returns the numbers of as many cores as this process can keep busy, by its affinity and its CPU quota. Hardware
    /// threads of one core follow each other. `None` if processes cannot be confined.
    fn usable_cores(&self) -> Option<Vec<usize>>;

    /// Lets all threads of another process run only on some cores of this one, or else on all of them.
    fn confine(&self, pid: u32, cores: Option<&[usize]>) -> io::Result<()>;

    // Figures of processes and threads

    /// Returns true if the CPU time and the resident size of every running process are known.
    fn measures_processes(&self) -> bool;

    /// Returns the CPU clock of a process. It includes its ended threads, but not its children.
    fn process_clock(&self, pid: u32) -> Option<CpuClock>;

    /// Returns a CPU clock of the calling thread that other threads can read too.
    fn thread_clock(&self) -> Option<CpuClock>;

    /// Returns the CPU clocks of this process's threads with a name.
    fn thread_clocks(&self, name: &str) -> Vec<CpuClock>;

    /// Returns the time in which the calling thread has run or, if that is known, waited for a CPU.
    fn thread_busy_time(&self) -> Duration;

    /// Returns the CPU time of the children that a process has waited for.
    fn ended_children_cpu_seconds(&self, pid: u32) -> Option<f64>;

    /// Returns the memory of a process, as all pages, commands and reports show it: its proportional set size (PSS). A
    /// page that several processes share is divided among them, so the memory of processes can be added.
    ///
    /// The kernel visits every page for it, which takes milliseconds.
    fn memory_bytes(&self, pid: u32) -> Option<u64>;

    /// Returns the resident set size (RSS) of a process, in which shared pages count fully.
    fn resident_bytes(&self, pid: u32) -> Option<u64>;

    // Figures of the machine

    fn cpu_model(&self) -> Option<String>;

    /// Returns the CPU time of all cores since the start of the machine.
    fn machine_time(&self) -> Option<MachineTime>;

    /// Returns the memory of the machine, or less if a container or a service limits this process.
    fn machine_memory(&self) -> Option<MachineMemory>;

    /// Returns the load average of the last minute.
    fn load_average(&self) -> Option<f64>;

    // Time

    /// Returns the time for which the machine was suspended since its start.
    fn suspended_time(&self) -> Option<Duration>;

    /// Opens the most precise timer. Needs a tokio runtime.
    fn timer(&self) -> io::Result<Box<dyn Timer>>;

    /// Lets sleeps of the calling thread end as punctually as possible.
    fn wake_thread_precisely(&self);

    /// Sleeps until this process may have used so much more CPU time. If possible, an idle process sleeps on.
    fn sleep_for_cpu_time(&self, time: Duration);

    // Files

    /// Writes all changes on the disk of a file. That is much faster than one file after the other.
    fn sync_disk(&self, file: &File) -> io::Result<()>;

    fn is_mount_point(&self, path: &Path) -> bool;

    /// Returns true if the entries of a canonical folder stand for open files, as those of `/dev/fd` do.
    fn is_descriptor_folder(&self, folder: &Path) -> bool;

    /// Returns the path of an open folder, which is `root` or below it.
    fn folder_path(&self, folder: &File, root: &Path) -> io::Result<PathBuf>;

    /// Creates a file that needs no disk, and exists while it is open. Fails if no other process could find it.
    fn create_memory_file(&self, name: &str) -> io::Result<File>;

    /// Returns a path to such a file of a process.
    fn find_memory_file(&self, pid: u32, name: &str) -> Option<PathBuf>;

    // Sockets

    /// Returns a new place for Unix sockets.
    fn socket_folder(&self) -> io::Result<SocketFolder>;

    /// Returns the interest that reports the end of a peer's data, and as little else as possible.
    fn end_of_data_interest(&self) -> Interest;

    /// Returns the ends of TCP connections that a process of this machine has open.
    fn open_connections(&self) -> Option<BTreeSet<Connection>>;

    /// Returns what [`Self::connection_user`] costs.
    fn user_lookup(&self) -> UserLookup;

    /// Returns the id of the user who has opened one end of a TCP connection, while a process still has it open.
    fn connection_user(&self, end: Connection) -> Option<u32>;
}

/// How a system finds the user of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserLookup {
    /// It takes microseconds, and does not block.
    Direct,
    /// It reads the list of all sockets, which takes milliseconds.
    Scan,
    Unavailable,
}

/// An entry in the list of processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    pub pid: u32,
    pub parent: u32,
}

/// CPU time of all cores together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MachineTime {
    /// Time that other virtual machines took counts as busy.
    pub busy_seconds: f64,
    /// Busy and idle time.
    pub total_seconds: f64,
}

impl MachineTime {
    /// Returns the busy share of several periods, from 0 to 1. `None` if they have no length.
    pub fn busy_share(periods: impl IntoIterator<Item = Self>) -> Option<f64> {
        let (busy, total) = periods.into_iter().fold((0.0, 0.0), |(busy, total), time| {
            (busy + time.busy_seconds, total + time.total_seconds)
        });
        (total > 0.0).then(|| f64::clamp(busy / total, 0.0, 1.0))
    }
}

/// Main memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MachineMemory {
    pub total_bytes: u64,
    /// Memory that processes can still allocate.
    pub free_bytes: u64,
}

/// A timer for one sleeper at a time.
pub trait Timer: Send {
    /// Is ready when `at` has passed.
    fn poll_until(&mut self, context: &mut Context<'_>, at: Instant) -> Poll<io::Result<()>>;
}

impl dyn Timer {
    /// Sleeps until `at`, or returns at once if that has passed. Cancel-safe.
    pub async fn sleep_until(&mut self, at: Instant) -> io::Result<()> {
        poll_fn(|context| self.poll_until(context, at)).await
    }
}

/// A place for Unix sockets. Dropping it leaves no file.
#[derive(Debug)]
pub enum SocketFolder {
    /// A prefix of abstract names, which need no writable folder.
    Abstract(PathBuf),
    Temporary(TempDir),
}

impl SocketFolder {
    pub fn path(&self) -> &Path {
        match self {
            Self::Abstract(prefix) => prefix,
            Self::Temporary(folder) => folder.path(),
        }
    }
}

/// One end of a TCP connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

impl Connection {
    pub fn new(local: SocketAddr, peer: SocketAddr) -> Self {
        // Java and .NET use IPv6 sockets for IPv4 addresses.
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        Self {
            local: canonical(local),
            peer: canonical(peer),
        }
    }
}
