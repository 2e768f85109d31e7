//! `Linux`: the system calls that only Linux has, and the files in `/proc` and `/sys`.

mod cgroups;
mod connections;
mod cores;
mod socket_users;
mod timer;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, MemfdFlags, StatxAttributes, StatxFlags, memfd_create, statx};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::{NanosleepRelativeResult, clock_nanosleep_relative};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::Interest;

use crate::portable::Portable;
use crate::procfs::{self, ProcessStat};
use crate::{
    Connection, CpuClock, MachineMemory, MachineTime, Process, SocketFolder, System, Timer, UserLookup,
};

pub(crate) static HAS_PROC: LazyLock<bool> = LazyLock::new(|| Path::new("/proc/self").exists());

/// The number of a CPU clock is the inverted id of its owner, followed by three bits for the kind of the clock.
const CLOCK_KIND_BITS: u32 = 3;
const CLOCK_OF_PROCESS: i32 = 0b010;
const CLOCK_OF_THREAD: i32 = 0b110;

pub(crate) struct Linux;

impl System for Linux {
    fn processes(&self) -> Option<Vec<Process>> {
        let all = ProcessStat::read_all().into_iter();
        Some(
            all.map(|(pid, stat)| Process {
                pid,
                parent: stat.parent,
            })
            .collect(),
        )
    }

    fn first_argument(&self, pid: u32) -> Option<String> {
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let first = arguments.split(|byte| *byte == 0).nth(1)?;
        Some(String::from_utf8_lossy(first).into_owned())
    }

    fn own_executable(&self) -> io::Result<PathBuf> {
        Ok("/proc/self/exe".into())
    }

    fn end_with_parent(&self) -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
    }

    fn lower_thread_priority(&self, increment: i32) {
        // Without the right to do this, the thread keeps its priority.
        let _ = rustix::process::nice(increment);
    }

    fn release_memory(&self) {
        #[cfg(target_env = "gnu")]
        #[expect(unsafe_code, reason = "glibc has no safe interface for this")]
        // SAFETY: It has no requirements, and every thread may call it at any time.
        let _ = unsafe { libc::malloc_trim(0) };
    }

    /// glibc trims the end of a thread's heap only from a threshold, which it raises with each large block, up to 64 MiB.
    /// Once that is set, glibc no longer raises the threshold for `mmap` either. So this sets both.
    fn limit_freed_memory(&self) {
        #[cfg(target_env = "gnu")]
        for (setting, bytes) in [
            (libc::M_TRIM_THRESHOLD, 2 << 20),
            (libc::M_MMAP_THRESHOLD, 32 << 20),
        ] {
            #[expect(unsafe_code, reason = "glibc has no safe interface for this")]
            // SAFETY: It takes the lock of the allocator, and changes only when memory is requested or returned.
            let _ = unsafe { libc::mallopt(setting, bytes) };
        }
    }

    fn usable_cores(&self) -> Option<Vec<usize>> {
        cores::usable()
    }

    fn confine(&self, pid: u32, cores: Option<&[usize]>) -> io::Result<()> {
        cores::confine(pid, cores)
    }

    fn measures_processes(&self) -> bool {
        true
    }

    fn process_clock(&self, pid: u32) -> Option<CpuClock> {
        Some(cpu_clock(pid.cast_signed(), CLOCK_OF_PROCESS))
    }

    fn thread_clock(&self) -> Option<CpuClock> {
        Some(cpu_clock(
            rustix::thread::gettid().as_raw_nonzero().get(),
            CLOCK_OF_THREAD,
        ))
    }

    fn thread_clocks(&self, name: &str) -> Vec<CpuClock> {
        let has_name = |thread: &fs::DirEntry| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|own| own.trim_end() == name)
        };
        let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        threads
            .filter(has_name)
            .filter_map(|thread| thread.file_name().to_str()?.parse().ok())
            .map(|id| cpu_clock(id, CLOCK_OF_THREAD))
            .collect()
    }

    fn thread_busy_time(&self) -> Duration {
        let stats = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        // The first field is the time on a CPU, the second the time waiting for one, both in ns.
        match stats.split(' ').take(2).flat_map(str::parse::<u64>).sum() {
            // Kernels without these statistics report zeros or have no such file.
            0 => Portable.thread_busy_time(),
            nanos => Duration::from_nanos(nanos),
        }
    }

    fn ended_children_cpu_seconds(&self, pid: u32) -> Option<f64> {
        Some(procfs::seconds(ProcessStat::read(pid)?.ended_children_ticks))
    }

    fn memory_bytes(&self, pid: u32) -> Option<u64> {
        procfs::field_bytes(&format!("/proc/{pid}/smaps_rollup"), "Pss")
    }

    fn resident_bytes(&self, pid: u32) -> Option<u64> {
        procfs::field_bytes(&format!("/proc/{pid}/status"), "VmRSS")
    }

    fn cpu_model(&self) -> Option<String> {
        procfs::field("/proc/cpuinfo", "model name")
    }

    fn machine_time(&self) -> Option<MachineTime> {
        procfs::parse_machine_time(&fs::read_to_string("/proc/stat").ok()?)
    }

    fn machine_memory(&self) -> Option<MachineMemory> {
        let host = MachineMemory {
            total_bytes: procfs::field_bytes("/proc/meminfo", "MemTotal")?,
            free_bytes: procfs::field_bytes("/proc/meminfo", "MemAvailable")?,
        };
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Some(cgroups::limit_memory(host, &own, Path::new("/sys/fs/cgroup")))
    }

    fn load_average(&self) -> Option<f64> {
        fs::read_to_string("/proc/loadavg")
            .ok()?
            .split(' ')
            .next()?
            .parse()
            .ok()
    }

    fn suspended_time(&self) -> Option<Duration> {
        // In this order, a preemption between the two reads cannot look like a suspension.
        let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
        let awake = Duration::try_from(clock_gettime(ClockId::Monotonic)).ok()?;
        Some(since_boot.saturating_sub(awake))
    }

    fn timer(&self) -> io::Result<Box<dyn Timer>> {
        Ok(Box::new(timer::TimerFd::open()?))
    }

    fn wake_thread_precisely(&self) {
        // If this fails, the default slack delays each wake-up by 50 µs.
        let _ = rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN));
    }

    fn sleep_for_cpu_time(&self, time: Duration) {
        let slept = time
            .try_into()
            .map(|time| clock_nanosleep_relative(ClockId::ProcessCPUTime, &time));
        if matches!(slept, Err(_) | Ok(NanosleepRelativeResult::Err(_))) {
            Portable.sleep_for_cpu_time(time);
        }
    }

    fn sync_disk(&self, file: &File) -> io::Result<()> {
        Ok(rustix::fs::syncfs(file)?)
    }

    fn is_mount_point(&self, path: &Path) -> bool {
        let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
        found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    }

    fn is_descriptor_folder(&self, folder: &Path) -> bool {
        folder.starts_with("/proc")
    }

    fn folder_path(&self, folder: &File, _: &Path) -> io::Result<PathBuf> {
        fs::read_link(format!("/proc/self/fd/{}", folder.as_raw_fd()))
    }

    fn create_memory_file(&self, name: &str) -> io::Result<File> {
        Ok(memfd_create(name, MemfdFlags::CLOEXEC)?.into())
    }

    fn find_memory_file(&self, pid: u32, name: &str) -> Option<PathBuf> {
        let wanted = PathBuf::from(format!("/memfd:{name} (deleted)"));
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
        let mut paths = descriptors.flatten().map(|entry| entry.path());
        paths.find(|path| fs::read_link(path).is_ok_and(|target| target == wanted))
    }

    fn socket_folder(&self) -> io::Result<SocketFolder> {
        Ok(SocketFolder::Abstract(
            format!("\0cleave-{:x}", rand::random::<u128>()).into(),
        ))
    }

    /// Hardly any peer sends urgent data, and ordinary data does not wake this interest.
    fn end_of_data_interest(&self) -> Interest {
        Interest::PRIORITY
    }

    fn open_connections(&self) -> Option<BTreeSet<Connection>> {
        let table = connections::read_table()?;
        let sockets = table.lines().filter_map(connections::parse_open);
        Some(sockets.map(|socket| socket.connection).collect())
    }

    fn user_lookup(&self) -> UserLookup {
        socket_users::lookup()
    }

    fn connection_user(&self, end: Connection) -> Option<u32> {
        socket_users::find(end)
    }
}

fn cpu_clock(owner: i32, kind: i32) -> CpuClock {
    CpuClock(!owner << CLOCK_KIND_BITS | kind)
}
