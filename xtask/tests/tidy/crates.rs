//! Rules for whole crates: their size, and their edges in `ARCHITECTURE.md`.

use crate::Report;
use crate::source::{File, Tree};

/// Maximum number of lines of production code in a crate.
const LINES_MAX: usize = 25_000;

/// Crates that nearly all others use. The page says that once.
const BASE: [&str; 4] = ["cleave-os", "cleave-protocol", "cleave-common", "cleave-call"];

/// A crate of the binary.
struct Crate<'t> {
    name: &'t str,
    manifest: &'t File,
}

pub fn check(tree: &Tree, report: &mut Report) {
    let manifests = tree.files.iter().filter(|file| {
        let is_product = file.path.starts_with("server/") || file.path.starts_with("load/");
        let is_for_tests = [
            "server/benches/",
            "server/crates/chromium/",
            "server/crates/test-cluster/",
            "server/crates/workspace-hack/",
            "server/fuzz/",
        ]
        .iter()
        .any(|folder| file.path.starts_with(folder));
        is_product
            && !is_for_tests
            && file.path.ends_with("/Cargo.toml")
            && file.path.matches('/').count() <= 3
            && !file.path.starts_with("server/templates/")
    });
    let crates: Vec<_> = manifests.filter_map(Crate::read).collect();
    assert!(crates.len() > 10, "found only {} crates", crates.len());
    let page = tree
        .files
        .iter()
        .find(|file| file.path == "ARCHITECTURE.md")
        .expect("the page exists");
    for one in &crates {
        let sources = one.manifest.path.replace("Cargo.toml", "src/");
        let files = tree
            .files
            .iter()
            .filter(|file| file.is_rust() && file.path.starts_with(&sources));
        let lines = files
            .flat_map(|file| &file.test)
            .filter(|is_test| !**is_test)
            .count();
        if lines > LINES_MAX {
            report.add(
                one.manifest,
                0,
                "crate-size",
                format!("{lines} lines of production code, at most {LINES_MAX}"),
            );
        }
        let mut edges: Vec<_> = one
            .dependencies()
            .filter(|name| !BASE.contains(name) && crates.iter().any(|other| other.name == *name))
            .map(short)
            .collect();
        edges.sort_unstable();
        let start = format!("| `{}` |", short(one.name));
        let end = format!("| {} |", edges.join(", "));
        if !page
            .lines
            .iter()
            .any(|line| line.starts_with(&start) && line.ends_with(&end))
        {
            report.add(page, 0, "edges", format!("there is no row `{start} … {end}`"));
        }
    }
}

fn short(name: &str) -> &str {
    name.trim_start_matches("cleave-")
}

impl<'t> Crate<'t> {
    fn read(manifest: &'t File) -> Option<Self> {
        let name = manifest
            .lines
            .iter()
            .find_map(|line| line.strip_prefix("name = "))?
            .trim_matches('"');
        Some(Self { name, manifest })
    }

    fn dependencies(&self) -> impl Iterator<Item = &'t str> {
        let lines = self
            .manifest
            .lines
            .iter()
            .skip_while(|line| *line != "[dependencies]")
            .skip(1);
        lines
            .take_while(|line| !line.starts_with('['))
            .filter_map(|line| line.split(['.', ' ']).next())
    }
}
