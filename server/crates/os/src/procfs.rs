//! Reads `/proc`: state, parent and CPU time of processes, and fields of other files.
//!
//! A process is named by its ID, or by `self` for the current one. On systems without `/proc`, nothing is found.
//! Only tests and benchmarks use this module from outside. The product asks [`crate::System`].

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;

use crate::MachineTime;

/// Unit in which the kernel reports CPU time to programs, on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

/// The fields of `/proc/PID/stat` that Cleave uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessStat {
    /// State such as `R` for running and `Z` for a zombie.
    pub state: char,
    /// Process ID of the parent.
    pub parent: u32,
    /// CPU time of the process.
    pub ticks: u64,
    /// CPU time of the children that have ended and were waited for.
    pub ended_children_ticks: u64,
}

impl ProcessStat {
    /// Reads the fields of a process. Returns `None` if it has ended.
    pub fn read(process: impl Display) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{process}/stat")).ok()?)
    }

    /// Reads the fields of all processes, by process ID.
    pub fn read_all() -> BTreeMap<u32, Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
            .filter_map(|pid| Some((pid, Self::read(pid)?)))
            .collect()
    }

    /// Returns true if the process has not ended. A zombie has.
    pub fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X')
    }

    /// Parses a line in the format of `proc_pid_stat(5)`.
    fn parse(line: &str) -> Option<Self> {
        // Field 2, the command, may contain spaces and parentheses. The last parenthesis closes it, and field 3 follows.
        let fields: Vec<&str> = line.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let ticks = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
        Some(Self {
            state: fields.first()?.chars().next()?,
            parent: fields.get(1)?.parse().ok()?,
            ticks: ticks(14)? + ticks(15)?,
            ended_children_ticks: ticks(16)? + ticks(17)?,
        })
    }
}

/// Adds the columns in the first line of `/proc/stat` (`proc_stat(5)`). The last two are part of the first two.
pub fn parse_machine_time(stat: &str) -> Option<MachineTime> {
    let columns = stat
        .lines()
        .next()?
        .strip_prefix("cpu ")?
        .split_ascii_whitespace();
    let ticks: Vec<u64> = columns
        .take(8)
        .map(|ticks| ticks.parse().ok())
        .collect::<Option<_>>()?;
    let [_, _, _, idle, waiting_for_disks, ..] = ticks[..] else {
        return None;
    };

    let total: u64 = ticks.iter().sum();
    Some(MachineTime {
        busy_seconds: seconds(total - idle - waiting_for_disks),
        total_seconds: seconds(total),
    })
}

/// Converts CPU time to seconds.
pub fn seconds(ticks: u64) -> f64 {
    ticks as f64 / TICKS_PER_SECOND
}

/// Returns a size from a file with lines such as `MemTotal:  16384 kB`, in bytes.
pub fn field_bytes(path: &str, name: &str) -> Option<u64> {
    let kib = field(path, name)?.strip_suffix("kB")?.trim_end().parse::<u64>();
    Some(kib.ok()? * 1024)
}

/// Returns the value of the first line `NAME: VALUE` in a file.
pub fn field(path: &str, name: &str) -> Option<String> {
    find_field(&fs::read_to_string(path).ok()?, name).map(str::to_owned)
}

fn find_field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let value = |line: &'t str| line.strip_prefix(name)?.trim_start().strip_prefix(':');
    text.lines().find_map(value).map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_commands_with_parentheses() {
        let line = "77 (a) b) c) S 7 77 77 0 -1 4194560 500 0 0 0 250 50 30 20 20 0 4 0 100 1000 200";
        let stat = ProcessStat {
            state: 'S',
            parent: 7,
            ticks: 300,
            ended_children_ticks: 50,
        };
        assert_eq!(ProcessStat::parse(line), Some(stat));
        assert_eq!(seconds(stat.ticks), 3.0);
    }

    #[test]
    fn rejects_truncated_stat() {
        for line in ["", "77 (clea", "77 (cleave)", "77 (cleave) S 1 77"] {
            assert_eq!(ProcessStat::parse(line), None, "{line}");
        }
    }

    #[test]
    fn finds_fields_by_their_whole_name() {
        let text = "Pss_Anon:   8 kB\nPss:\t 2048 kB\nmodel name\t: EPYC 9: B\n";
        assert_eq!(find_field(text, "Pss"), Some("2048 kB"));
        assert_eq!(find_field(text, "model name"), Some("EPYC 9: B"));
        assert_eq!(find_field(text, "model"), None);
    }

    #[test]
    fn machine_works_outside_of_idle_time() {
        let stat = "cpu  10 20 30 1000 2000 4 5 6 7 8\ncpu0 1 2 3 4 5 6 7 8 9 10\n";
        let time = parse_machine_time(stat).unwrap();
        assert_eq!((time.busy_seconds, time.total_seconds), (0.75, 30.75));
        assert_eq!(parse_machine_time("cpu  10 x"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn reads_this_process() {
        let own = std::process::id();
        assert_eq!(
            ProcessStat::read("self").map(|stat| stat.parent),
            ProcessStat::read(own).map(|stat| stat.parent)
        );
        assert!(ProcessStat::read_all()[&own].is_alive());
    }
}
