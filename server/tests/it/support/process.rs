//! Signals, limits and the process tree, from the operating system.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use cleave_common::test_seed::seeded_command;
use cleave_os::procfs::ProcessStat;
use cleave_queue_engines::conformance::servers::wait_until_stopped;

/// Returns a command whose process gets SIGHUP. Under `nohup`, it would inherit that the tests ignore this signal.
#[expect(unsafe_code, reason = "the standard library cannot reset a signal")]
pub(crate) fn command_with_hangup(program: &str) -> Command {
    let mut command = seeded_command(program);
    // SAFETY: signal(2) is async-signal-safe, so it may run between fork and exec.
    unsafe {
        command.pre_exec(|| {
            libc::signal(libc::SIGHUP, libc::SIG_DFL);
            Ok(())
        });
    }
    command
}

/// Sends a signal to a process that this test started, directly or through its home node. SIGSTOP has taken effect when
/// this returns.
#[expect(unsafe_code, reason = "the standard library can only kill its own children")]
pub(crate) fn send_signal(pid: u32, signal: i32) {
    let pid = i32::try_from(pid).expect("process ids are positive and small");
    assert!(pid > 1, "{pid} is not a process of a test");
    // SAFETY: kill(2) does not access the memory of this process.
    let outcome = unsafe { libc::kill(pid, signal) };
    assert!(
        outcome == 0,
        "signal {signal} to {pid}: {}",
        std::io::Error::last_os_error()
    );
    if signal == libc::SIGSTOP {
        wait_until_stopped(pid.unsigned_abs());
    }
}

/// Limits the size of files that a process of this test writes. `None` removes the limit.
#[expect(unsafe_code, reason = "the standard library knows no limits")]
pub(crate) fn limit_file_size(pid: u32, bytes: Option<u64>) {
    let pid = i32::try_from(pid).expect("process ids are positive and small");
    assert!(pid > 1, "{pid} is not a process of a test");
    let limit = libc::rlimit {
        rlim_cur: bytes.unwrap_or(libc::RLIM_INFINITY),
        rlim_max: libc::RLIM_INFINITY,
    };
    // SAFETY: prlimit(2) reads the given limit, and writes nothing because the pointer for the old limit is null.
    let outcome = unsafe { libc::prlimit(pid, libc::RLIMIT_FSIZE, &limit, std::ptr::null_mut()) };
    assert!(
        outcome == 0,
        "limit of {pid}: {}",
        std::io::Error::last_os_error()
    );
}

/// Returns true if a process runs. A zombie does not count.
pub(crate) fn is_alive(pid: u32) -> bool {
    ProcessStat::read(pid).is_some_and(|stat| stat.is_alive())
}

/// Returns the running children of a process.
pub(crate) fn children_of(parent: u32) -> Vec<u32> {
    let processes = ProcessStat::read_all().into_iter();
    let children = processes.filter(|(_, stat)| stat.parent == parent && stat.is_alive());
    children.map(|(pid, _)| pid).collect()
}
