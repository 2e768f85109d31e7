//! `Layout`: the components that one file becomes. A composed file is one, unless its user has asked for its parts. Blocks.
//!
//! Not here: reading the file's wiring (`cleave-composition`), and the handlers of the parts (`handlers/parts.rs`).

use std::path::Path;

use cleave_call::rejection::Rejection;
use cleave_composition::{Composed, Error, Part, append_section, without_request};
use cleave_config::Config;
use cleave_inspect::inspect;
use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::Composition;
use cleave_runtime::host::is_reserved;
use cleave_runtime::host::names::NAMES;
use cleave_runtime::load_component::read_file;
use tokio_util::sync::CancellationToken;

use crate::folder;
use crate::screening::screen;

/// The custom section of the first part with the hash of the whole file. So its version changes with every part.
const WHOLE_SECTION: &str = "cleave:whole";

pub(crate) struct Layout {
    /// `None` if the file is not composed.
    pub(crate) composition: Option<Composition>,
    /// The component with the exports of the file.
    pub(crate) entry: Part,
    /// The other parts. Wires count them from 1.
    pub(crate) inner: Vec<Part>,
}

impl Layout {
    /// Takes the file of a handler apart if it has the request for that. What cannot come apart
    /// stays whole with its reason, unless it is beyond a limit.
    pub(crate) fn new(mut file: Vec<u8>, name: &HandlerName, config: &Config) -> Result<Self, Rejection> {
        let (bytes, is_asked) = without_request(&file);
        file.truncate(bytes.len());
        Self::as_asked(file, is_asked, name, config)
    }

    fn as_asked(
        file: Vec<u8>,
        is_asked: bool,
        name: &HandlerName,
        config: &Config,
    ) -> Result<Self, Rejection> {
        let (composition, mut parts) = match read(&file, is_asked, name, config) {
            Ok(read) => read,
            Err(error) if error.is_limit() && is_asked => {
                let reason = format!("it cannot be taken apart, because {error}");
                return Err(Rejection::new(reason, "deploy it whole"));
            }
            Err(error) => {
                let whole = Composition {
                    parts: 1,
                    is_apart: false,
                    reasons: vec![error.to_string()],
                };
                (Some(whole), Vec::new())
            }
        };

        let entry = if parts.is_empty() {
            Part {
                label: String::new(),
                component: file,
                wires: Vec::new(),
            }
        } else {
            let mut entry = parts.remove(0);
            append_section(
                &mut entry.component,
                WHOLE_SECTION,
                blake3::hash(&file).as_bytes(),
            );
            entry
        };
        Ok(Self {
            composition,
            entry,
            inner: parts,
        })
    }
}

/// Reads a file as a plain deployment does, and returns it with what it is composed of.
pub fn read_whole(
    path: &Path,
    name: &HandlerName,
    config: &Config,
) -> Result<(Vec<u8>, Option<Composition>), Rejection> {
    let file = without_request(&read_file(path)?).0.to_vec();
    screen(&file, &CancellationToken::new())?;
    let whole = Layout::as_asked(file, false, name, config)?;
    Ok((whole.entry.component, whole.composition))
}

/// Reads a file of the handlers folder without compiling it, and returns the labels of its inner parts.
pub fn inner_labels(path: &Path, name: &HandlerName, config: &Config) -> Result<Vec<String>, Rejection> {
    let file = read_file(path)?;
    screen(&file, &CancellationToken::new())?;
    let layout = Layout::new(file, name, config)?;
    inspect(&layout.entry.component)?;
    Ok(layout.inner.into_iter().map(|part| part.label).collect())
}

/// Returns the handler of an inner part. Files keep their names, whenever they have come. So a restart gives each part the
/// same name again.
pub fn part_name(whole: &HandlerName, label: &str, is_taken: impl Fn(&HandlerName) -> bool) -> HandlerName {
    folder::free_name(&format!("{whole}-{label}"), is_taken)
}

/// Describes a composed file, and returns its parts if they are asked for and are several.
fn read(
    file: &[u8],
    is_asked: bool,
    name: &HandlerName,
    config: &Config,
) -> Result<(Option<Composition>, Vec<Part>), Error> {
    let Some(composed) = Composed::read(file, is_reserved)? else {
        return Ok((None, Vec::new()));
    };
    let has_parts = composed.part_count() > 1;
    if has_parts && let Some(reason) = obstacle(&composed, name, config) {
        return Err(Error::Inseparable(reason.to_owned()));
    }

    let mut composition = Composition {
        parts: composed.part_count().max(1),
        is_apart: is_asked && has_parts,
        reasons: composed.reasons().to_vec(),
    };
    if !has_parts && composition.reasons.is_empty() {
        composition
            .reasons
            .push("its components do not call each other".to_owned());
    }
    let parts = if composition.is_apart { composed.take_apart()? } else { Vec::new() };
    Ok((Some(composition), parts))
}

/// Returns what a file has that belongs to one handler, and that its parts cannot share.
fn obstacle(composed: &Composed<'_>, name: &HandlerName, config: &Config) -> Option<&'static str> {
    let is_cluster = config.cluster.listen.is_some() || config.store.is_some();
    if composed.imports().any(|import| import.starts_with(NAMES)) {
        Some("it uses the names of handlers")
    } else if config.grants(name).data_folder.is_some() {
        Some("only one instance can use its `data_folder`")
    } else if is_cluster && config.machine_rules().contains_key(name) {
        Some("its `machines` or its SQLite database tie it to some machines of the cluster")
    } else {
        None
    }
}
