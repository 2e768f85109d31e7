//! Parses TOML, WIT, WAT and protobuf files with the libraries that the product uses.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use wit_parser::SourceMap;

use super::sources::{Kind, Source, Sources};
use crate::project::Project;

pub(super) fn check(_: &Project, sources: &Sources) -> Result<()> {
    for source in sources.of(Kind::Toml) {
        let table = source.text()?.parse::<toml::Table>();
        table.with_context(|| format!("parse {}", source.name))?;
    }
    for path in sources.paths(Kind::Wat) {
        wat::parse_file(path)?;
    }
    for path in sources.paths(Kind::Protobuf) {
        protox::compile([path], path.parent()).with_context(|| format!("compile {}", path.display()))?;
    }
    for source in sources.of(Kind::Wit) {
        wit(source, sources).with_context(|| format!("parse {}", source.name))?;
    }
    Ok(())
}

/// Parses a file that is a package, or else the package in its folder. Other packages are not resolved.
fn wit(source: &Source, sources: &Sources) -> Result<()> {
    let folder = Path::new(&source.name).parent();
    let is_sibling = |other: &&Source| Path::new(&other.name).parent() == folder;
    parse_wit([source]).or_else(|_| parse_wit(sources.of(Kind::Wit).filter(is_sibling)))
}

fn parse_wit<'s>(files: impl IntoIterator<Item = &'s Source>) -> Result<()> {
    let mut map = SourceMap::new();
    for file in files {
        let mut text = file.text()?;
        // An indented file is a part of an interface that Cleave generates.
        if text.starts_with(' ') {
            text = format!("package cleave:lint; interface part {{ {text} }}");
        }
        map.push_str(&file.name, text);
    }
    map.parse().map_err(|(map, error)| anyhow!(error.render(&map)))?;
    Ok(())
}
