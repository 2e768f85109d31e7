//! `CpuClock`: the CPU time of a process or a thread, to the nanosecond and with one system call.
//!
//! `/proc/PID/stat` counts in steps of 10 ms, which is more than many nodes use in a second. For a thread that is running
//! on another core, the clock of its process can be one tick of the scheduler behind. Only Linux has these clocks.

use std::time::Duration;

/// Linux numbers a CPU clock with the inverted id of its owner, followed by three bits for the kind of the clock.
const KIND_BITS: u32 = 3;
const KIND_PROCESS: i32 = 0b010;
const KIND_THREAD: i32 = 0b110;

/// The clock of a process or a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuClock(i32);

impl CpuClock {
    /// Returns the clock of any process. It includes its ended threads, but not its children.
    pub fn of_process(pid: u32) -> Self {
        Self(!pid.cast_signed() << KIND_BITS | KIND_PROCESS)
    }

    /// Returns the clock of a thread of this process.
    pub fn of_thread(id: u32) -> Self {
        Self(!id.cast_signed() << KIND_BITS | KIND_THREAD)
    }

    /// Returns the clock of the calling thread. Other threads can read it too.
    pub fn of_this_thread() -> Option<Self> {
        let path = std::fs::read_link("/proc/thread-self").ok()?;
        Some(Self::of_thread(path.file_name()?.to_str()?.parse().ok()?))
    }

    /// Returns the CPU time so far, or `None` if the owner of the clock no longer exists.
    #[expect(unsafe_code, reason = "rustix reads only the CPU clocks of the caller")]
    pub fn read(self) -> Option<Duration> {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: The function writes only to `time`, and refuses a clock that does not exist.
        if unsafe { libc::clock_gettime(self.0 as libc::clockid_t, &raw mut time) } != 0 {
            return None;
        }
        Some(Duration::new(
            time.tv_sec.try_into().ok()?,
            time.tv_nsec.try_into().ok()?,
        ))
    }
}

/// Returns the CPU time of a process in seconds, or `None` if it no longer exists.
pub fn process_seconds(pid: u32) -> Option<f64> {
    Some(CpuClock::of_process(pid).read()?.as_secs_f64())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    #[test]
    fn agrees_with_the_standard_clocks() {
        for (clock, standard) in [
            (CpuClock::of_process(std::process::id()), ClockId::ProcessCPUTime),
            (CpuClock::of_this_thread().unwrap(), ClockId::ThreadCPUTime),
        ] {
            let before = clock.read().unwrap();
            let expected = Duration::try_from(clock_gettime(standard)).unwrap();
            assert!((before..=clock.read().unwrap()).contains(&expected));
        }
    }

    #[test]
    fn ended_process_has_no_time() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        assert!(process_seconds(child.id()).is_some());
        child.wait().unwrap();
        assert_eq!(process_seconds(child.id()), None);
    }
}
