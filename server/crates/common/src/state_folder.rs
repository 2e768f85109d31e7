//! The folder in which Cleave keeps what belongs to a user, and not to a node.

use std::env;
use std::path::PathBuf;

/// Returns `$XDG_STATE_HOME/cleave`, by default below `~/.local/state`. `None` if the environment names no home directory.
pub fn path() -> Option<PathBuf> {
    // As XDG demands, relative paths are ignored.
    let absolute = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    Some(state?.join("cleave"))
}
