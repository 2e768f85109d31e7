//! `CpuClock`: the CPU time of a process or a thread, to the nanosecond and with one system call.
//!
//! `/proc/PID/stat` counts in steps of 10 ms, which is more than many nodes use in a second. For a thread that is running
//! on another core, the clock of its process can be one tick of the scheduler behind.

use std::time::Duration;

/// The clock of a process or a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuClock(pub(crate) libc::clockid_t);

impl CpuClock {
    /// Returns the CPU time so far, or `None` if the owner of the clock no longer exists.
    #[expect(unsafe_code, reason = "rustix reads only the CPU clocks of the caller")]
    pub fn read(self) -> Option<Duration> {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: The function writes only to `time`, and refuses a clock that does not exist.
        if unsafe { libc::clock_gettime(self.0, &raw mut time) } != 0 {
            return None;
        }
        Some(Duration::new(
            time.tv_sec.try_into().ok()?,
            time.tv_nsec.try_into().ok()?,
        ))
    }
}

/// Returns the CPU time of a process in seconds, or `None` if it no longer exists or the system cannot tell.
pub fn process_cpu_seconds(pid: u32) -> Option<f64> {
    Some(crate::system().process_clock(pid)?.read()?.as_secs_f64())
}
