//! The calls that only Linux has, each with a portable alternative.
//!
//! Invariants:
//! - [`System`] lists them all. Other crates use only what every Unix has.
//! - A figure that a system cannot give is `None`, never 0.
//! - Linux without `/proc` counts as another Unix. So tests can run the whole product on the alternatives.

mod cpu_clock;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
pub mod procfs;
mod signals;
mod system;
#[cfg(test)]
mod tests;

pub use cpu_clock::{CpuClock, process_cpu_seconds};
pub use signals::ignores_hangup;
pub use system::{Connection, MachineMemory, MachineTime, Process, SocketFolder, System, Timer, UserLookup};

/// Returns the system on which this process runs.
pub fn system() -> &'static dyn System {
    #[cfg(target_os = "linux")]
    if *linux::HAS_PROC {
        return &linux::Linux;
    }
    &portable::Portable
}
