//! Names of all handlers that were ever installed in this data directory. With them, a name in `cleave.toml` whose file
//! was deleted is not mistaken for a typing error.
//!
//! The file has one name per line. Without it, a deleted handler's name can prevent the start if it resembles another
//! one.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use cleave_protocol::HandlerName;

const FILE: &str = "handlers.seen";
/// Maximum number of names, more than a data directory gets in years. Beyond it, the names of deleted handlers are
/// dropped.
const NAMES_MAX: usize = 10_000;

/// Returns the recorded names.
pub(super) fn read(data: &Path) -> BTreeSet<HandlerName> {
    let text = fs::read_to_string(data.join(FILE)).unwrap_or_default();
    text.lines()
        .filter_map(|line| HandlerName::parse(line).ok())
        .collect()
}

/// Records the names of the installed handlers.
pub(super) fn record(data: &Path, installed: &[HandlerName]) {
    let mut names = read(data);
    if installed.iter().all(|name| names.contains(name)) {
        return;
    }
    if names.len() + installed.len() > NAMES_MAX {
        names.clear();
    }
    names.extend(installed.iter().cloned());
    let mut text = String::new();
    for name in &names {
        text.push_str(name.as_str());
        text.push('\n');
    }
    if let Err(error) = fs::write(data.join(FILE), text) {
        tracing::debug!(%error, "cannot record the names of the installed handlers");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_names_of_deleted_handlers() {
        let data = tempfile::tempdir().unwrap();
        let names = |names: &[&str]| -> Vec<HandlerName> {
            let names = names.iter().map(|name| HandlerName::parse(name));
            names.collect::<Result<_, _>>().unwrap()
        };
        assert_eq!(read(data.path()), BTreeSet::new());
        record(data.path(), &names(&["cart", "card"]));
        record(data.path(), &names(&["cart"]));
        record(data.path(), &names(&["cart", "ad"]));
        assert_eq!(Vec::from_iter(read(data.path())), names(&["ad", "card", "cart"]));
    }
}
