//! Names of all handlers that were ever installed in this data directory. With them, a name in `cleave.toml` whose file
//! was deleted is not mistaken for a typing error.

use std::collections::BTreeSet;
use std::path::Path;

use cleave_common::document::{
    Backup, Damage, Declaration, Document, Format, SetAside, decode_lines, encode_lines,
};
use cleave_protocol::HandlerName;

/// One name in each line. The last line need not end.
pub(crate) const NAME_LINES: Format<BTreeSet<HandlerName>> = Format {
    decode: |bytes| match bytes {
        [] => Err(Damage::Cut),
        _ => decode_lines(&[bytes, b"\n"].concat(), |line| HandlerName::parse(line).ok()),
    },
    encode: |names| encode_lines(names),
};

pub(crate) const FORMER_NAMES: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "handlers.seen",
        backup: Backup::Always,
        is_replicated: true,
        has_id: false,
        risk: "the name of a deleted handler in cleave.toml can be taken for a typing error",
    },
    format: NAME_LINES,
    on_damage: SetAside,
};

/// Maximum number of names, more than a data directory gets in years. Beyond it, the names of deleted handlers are
/// dropped.
const NAMES_MAX: usize = 10_000;

/// Returns the recorded names.
pub(super) fn read(data: &Path) -> BTreeSet<HandlerName> {
    FORMER_NAMES.read(data).unwrap_or_default()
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
    FORMER_NAMES.write_or_warn(data, &names);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_name_needs_no_line_end() {
        assert_eq!((NAME_LINES.decode)(b"ad\ncart").unwrap().len(), 2);
    }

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
