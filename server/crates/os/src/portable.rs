//! `Portable`: any Unix, with only the calls and programs of POSIX.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use rustix::fs::{Mode, OFlags};
use rustix::process::{Signal, getpid, getppid, kill_process};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::Interest;
use tokio::time::Sleep;

use crate::{
    Connection, CpuClock, MachineMemory, MachineTime, Process, SocketFolder, System, Timer, UserLookup,
};

/// Interval between checks whether the parent still runs.
const PARENT_INTERVAL: Duration = Duration::from_millis(200);
/// Shortest sleep in place of one on the CPU clock. An idle process wakes so often.
const IDLE_SLEEP_MIN: Duration = Duration::from_millis(5);

pub(crate) struct Portable;

impl System for Portable {
    fn processes(&self) -> Option<Vec<Process>> {
        let list = ps(&["-A", "-o", "pid=", "-o", "ppid="])?;
        let parse = |line: &str| {
            let (pid, parent) = line.trim().split_once(' ')?;
            Some(Process {
                pid: pid.parse().ok()?,
                parent: parent.trim().parse().ok()?,
            })
        };
        list.lines().map(parse).collect()
    }

    /// The output of `ps` does not show where an argument with a blank ends.
    fn first_argument(&self, _: u32) -> Option<String> {
        None
    }

    fn own_executable(&self) -> io::Result<PathBuf> {
        // The name by which this process was started leads to the same file again.
        env::current_exe().or_else(|error| env::args_os().next().map(PathBuf::from).ok_or(error))
    }

    fn end_with_parent(&self) -> io::Result<()> {
        let parent = getppid();
        let watch = move || {
            while getppid() == parent {
                thread::sleep(PARENT_INTERVAL);
            }
            kill_process(getpid(), Signal::TERM)
        };
        thread::Builder::new()
            .name("watch-parent".to_owned())
            .spawn(watch)
            .map(drop)
    }

    /// In POSIX, all threads of a process have one nice value.
    fn lower_thread_priority(&self, _: i32) {}

    fn release_memory(&self) {}

    fn limit_freed_memory(&self) {}

    fn usable_cores(&self) -> Option<Vec<usize>> {
        None
    }

    fn confine(&self, _: u32, _: Option<&[usize]>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn measures_processes(&self) -> bool {
        false
    }

    fn process_clock(&self, pid: u32) -> Option<CpuClock> {
        (pid == std::process::id()).then_some(CpuClock(libc::CLOCK_PROCESS_CPUTIME_ID))
    }

    fn thread_clock(&self) -> Option<CpuClock> {
        None
    }

    fn thread_clocks(&self, _: &str) -> Vec<CpuClock> {
        Vec::new()
    }

    fn thread_busy_time(&self) -> Duration {
        Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative")
    }

    fn ended_children_cpu_seconds(&self, _: u32) -> Option<f64> {
        None
    }

    fn memory_bytes(&self, _: u32) -> Option<u64> {
        None
    }

    fn resident_bytes(&self, _: u32) -> Option<u64> {
        None
    }

    fn cpu_model(&self) -> Option<String> {
        None
    }

    fn machine_time(&self) -> Option<MachineTime> {
        None
    }

    fn machine_memory(&self) -> Option<MachineMemory> {
        None
    }

    fn load_average(&self) -> Option<f64> {
        None
    }

    fn suspended_time(&self) -> Option<Duration> {
        None
    }

    fn timer(&self) -> io::Result<Box<dyn Timer>> {
        Ok(Box::new(TokioTimer(Box::pin(tokio::time::sleep(Duration::ZERO)))))
    }

    fn wake_thread_precisely(&self) {}

    fn sleep_for_cpu_time(&self, time: Duration) {
        thread::sleep(time.max(IDLE_SLEEP_MIN));
    }

    fn sync_disk(&self, file: &File) -> io::Result<()> {
        // `sync` may only begin to write. The second call waits for the disk.
        rustix::fs::sync();
        file.sync_all()
    }

    /// A folder that is mounted from the same file system is not recognized.
    fn is_mount_point(&self, path: &Path) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
        path.is_dir() && device(path) != device(&path.join(".."))
    }

    fn is_descriptor_folder(&self, folder: &Path) -> bool {
        folder == Path::new("/dev/fd")
    }

    fn folder_path(&self, folder: &File, root: &Path) -> io::Result<PathBuf> {
        let own = folder.metadata()?;
        if is_same_file(&own, &fs::metadata(root)?) {
            return Ok(root.to_owned());
        }

        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let parent = File::from(rustix::fs::openat(folder, "..", flags, Mode::empty())?);
        if is_same_file(&own, &parent.metadata()?) {
            return Err(io::ErrorKind::NotFound.into());
        }

        fs::read_dir(self.folder_path(&parent, root)?)?
            .flatten()
            .find(|entry| entry.metadata().is_ok_and(|found| is_same_file(&own, &found)))
            .map(|entry| entry.path())
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn create_memory_file(&self, _: &str) -> io::Result<File> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "processes of this system share files only on a disk",
        ))
    }

    fn find_memory_file(&self, _: u32, _: &str) -> Option<PathBuf> {
        None
    }

    fn socket_folder(&self) -> io::Result<SocketFolder> {
        tempfile::tempdir().map(SocketFolder::Temporary)
    }

    fn end_of_data_interest(&self) -> Interest {
        Interest::READABLE
    }

    fn open_connections(&self) -> Option<BTreeSet<Connection>> {
        None
    }

    fn user_lookup(&self) -> UserLookup {
        UserLookup::Unavailable
    }

    fn connection_user(&self, _: Connection) -> Option<u32> {
        None
    }
}

fn ps(arguments: &[&str]) -> Option<String> {
    let output = Command::new("ps")
        .args(arguments)
        .stderr(Stdio::null())
        .output()
        .ok()?;
    String::from_utf8(output.stdout)
        .ok()
        .filter(|_| output.status.success())
}

fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    a.dev() == b.dev() && a.ino() == b.ino()
}

/// Has a resolution of 1 ms.
struct TokioTimer(Pin<Box<Sleep>>);

impl Timer for TokioTimer {
    fn poll_until(&mut self, context: &mut Context<'_>, at: Instant) -> Poll<io::Result<()>> {
        if at <= Instant::now() {
            return Poll::Ready(Ok(()));
        }
        if self.0.deadline() != at.into() {
            self.0.as_mut().reset(at.into());
        }
        self.0.as_mut().poll(context).map(Ok)
    }
}
