//! `FileFacts`: what each file of a project has done in a recording. `cleave record` chooses the modules from that.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use cleave_common::clock::Clock;
use cleave_protocol::api::predictions::ModelTable;
use cleave_protocol::external::DB_SYSTEM_NAME;
use cleave_protocol::{Span, SpanId};
use cleave_spans::otlp::SpanConverter;
use cleave_spans::otlp::files::paths;

use super::labels::{self, TableUse};
use super::recorded::{self, Role};

/// What one file has done.
#[derive(Debug, Clone, Default)]
pub struct FileFacts {
    /// True if it serves a route or a job.
    pub has_view: bool,
    /// The files that it calls.
    pub callees: BTreeSet<PathBuf>,
    /// The tables whose models it defines, and those that its own statements read and write. All are in lower case.
    pub models: BTreeSet<String>,
    pub read: BTreeSet<String>,
    /// The table of a library, such as a cache of thumbnails, is nobody's own data. So it always counts as read.
    pub written: BTreeSet<String>,
}

impl FileFacts {
    /// Returns the tables that it defines or uses, some of them repeatedly.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.models
            .iter()
            .chain(&self.read)
            .chain(&self.written)
            .map(String::as_str)
    }
}

#[derive(Default)]
struct Survey {
    files: BTreeMap<PathBuf, FileFacts>,
    library_tables: BTreeSet<String>,
    statements: HashMap<u64, Vec<TableUse>>,
    /// The spans of the current request. A tracer writes each after its parent.
    spans: HashMap<SpanId, Caller>,
}

#[derive(Clone, Default)]
struct Caller {
    file: Option<PathBuf>,
    is_framework: bool,
}

/// Returns the facts of each file that ran or defines a model, by its path in the project.
pub fn survey(recording: &Path, models: &[ModelTable]) -> BTreeMap<PathBuf, FileFacts> {
    let mut survey = Survey {
        library_tables: recorded::library_tables(models),
        ..Survey::default()
    };
    for ModelTable { table, file, .. } in models {
        survey
            .files
            .entry(file.into())
            .or_default()
            .models
            .insert(table.to_lowercase());
    }

    let converter = SpanConverter::new(Clock::system());
    for file in paths::find(&[recording.to_owned()]).files {
        // The prediction reads the same files, and names a damaged one.
        let _ = paths::read_spans(&file, &converter, &mut |part| {
            part.spans.iter().for_each(|span| survey.add(span));
        });
    }
    survey.files
}

impl Survey {
    fn add(&mut self, span: &Span) {
        if span.parent_id.is_none() {
            self.spans = HashMap::new();
        }
        let caller = span.parent_id.and_then(|id| self.spans.get(&id));
        let caller = caller.cloned().unwrap_or_default();
        let role = recorded::role(span);
        let file = recorded::file(span).map(PathBuf::from);

        if let Some(file) = &file {
            self.files.entry(file.clone()).or_default().has_view |=
                span.parent_id.is_none() || (role == Role::Called && caller.is_framework);
        }
        if let Some(facts) = caller.file.as_ref().and_then(|file| self.files.get_mut(file)) {
            facts
                .callees
                .extend(file.clone().filter(|_| role == Role::Called));
            if span.text_attribute(DB_SYSTEM_NAME).is_some() {
                let tables = self.statements.entry(labels::statement_hash(span));
                for TableUse { table, is_written } in &*tables.or_insert_with(|| labels::statement(span).1) {
                    let table = table.to_lowercase();
                    let is_claimed = *is_written && !self.library_tables.contains(&table);
                    let tables = if is_claimed { &mut facts.written } else { &mut facts.read };
                    tables.insert(table);
                }
            }
        }

        let is_framework = role == Role::Framework || (role == Role::Decorator && caller.is_framework);
        self.spans.insert(span.span_id, Caller { file, is_framework });
    }
}
