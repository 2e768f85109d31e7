//! Reads the definitions of variables, and finds the variables of templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_common::toml_document::values::{InvalidValue, boolean};
use cleave_common::toml_document::{Item, Section};
use cleave_protocol::{InvalidInput, invalid};
use toml::de::DeValue;

use super::step::shown_path;
use super::values::{json, non_empty, scalar};
use super::{ENTRIES_MAX, Reader};
use crate::scenario::template::{self, Piece, Place};
use crate::scenario::{Discovery, Inputs, Source, Step, Template, Value, Variable, csv, suggestion_text};

/// Built-in variable with the number of the virtual user.
const SESSION: &str = "session";
/// Built-in variable with scheme, host and port of the target. A CSV file with this name and column comes first.
const TARGET_ORIGIN: &str = "target.origin";
/// Start of the name of an environment variable.
const ENVIRONMENT: &str = "env:";
const SOURCES: [&str; 6] = ["values", "csv", "counter", "random", "uuid", "discover"];

/// The variables that are known so far.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    pub(super) variables: Vec<Variable>,
    indexes: BTreeMap<String, usize>,
    /// Names whose definition has a problem. Their uses report no second one.
    invalid: BTreeSet<String>,
    /// Variables that any step captures.
    captured: BTreeSet<usize>,
    /// The CSV file of each definition that has one.
    files: BTreeMap<usize, CsvFile>,
    /// Columns by the name of their table, and their own in lower case. `None` if several have that name.
    columns: BTreeMap<(String, String), Option<usize>>,
    /// For each column that is used as a number, the variable with its numbers.
    numbers: BTreeMap<usize, usize>,
    /// Variables and places whose values are known to fit.
    checked: Vec<(usize, Place)>,
    /// Variable, path and attribute of each `discover`.
    pages: Vec<(usize, String, String)>,
}

/// What is kept of a CSV file besides its values.
#[derive(Debug)]
struct CsvFile {
    /// Name of its variable.
    variable: String,
    path: String,
    /// Line with the names of the columns.
    first_line: usize,
    /// Line at which each row begins.
    lines: Vec<usize>,
    separator: char,
}

impl Definitions {
    fn add(&mut self, name: &str, source: Source, definition: usize) -> usize {
        self.indexes.insert(name.to_owned(), self.variables.len());
        self.push(Variable {
            name: name.to_owned(),
            source,
            definition,
            row: None,
        })
    }

    fn push(&mut self, variable: Variable) -> usize {
        self.variables.push(variable);
        self.variables.len() - 1
    }

    /// Makes the variables of a definition, from `first` on, take their values from the same row.
    fn add_row(&mut self, first: usize, definition: usize, is_in_order: bool) {
        let row = Some(self.variables.len());
        self.variables[first..]
            .iter_mut()
            .for_each(|variable| variable.row = row);
        self.add("", Source::Row(is_in_order.then(Arc::default)), definition);
        self.indexes.remove("");
    }

    /// Returns a column whose header has another case. Its variable gets the name as written, by which secrets are found.
    fn column_in_other_case(&mut self, name: &str) -> Option<usize> {
        let (table, column) = name.split_once('.')?;
        let found = (*self.columns.get(&(table.to_owned(), column.to_lowercase()))?)?;
        self.indexes.insert(name.to_owned(), self.variables.len());
        Some(self.push(Variable {
            name: name.to_owned(),
            ..self.variables[found].clone()
        }))
    }

    /// Returns the variable to use as a number. For a column, it has points in place of decimal commas.
    fn as_number(&mut self, variable: usize) -> usize {
        if let Some(numbers) = self.numbers.get(&variable) {
            return *numbers;
        }
        let mut numbers = self.variables[variable].clone();
        let file = numbers.row.and_then(|_| self.files.get(&numbers.definition));
        let (Source::Values(values), Some(file)) = (&mut numbers.source, file) else {
            return variable;
        };
        *values = csv::with_decimal_points(values, file.separator);
        let numbers = self.push(numbers);
        self.numbers.insert(variable, numbers);
        numbers
    }

    fn is_captured(&self, variable: usize) -> bool {
        matches!(self.variables[variable].source, Source::Captured)
    }

    fn is_column(&self, variable: usize) -> bool {
        let Variable { row, definition, .. } = &self.variables[variable];
        row.is_some() && self.files.contains_key(definition)
    }

    /// Returns the problem of a name that is no variable.
    fn unknown(&self, name: &str) -> String {
        let is_plain = |char: char| char.is_alphanumeric() || "_-.: ".contains(char);
        if name.is_empty() || !name.chars().all(is_plain) {
            return "braces enclose something that is no variable; write `{{` and `}}` for braces, or use `json`".to_owned();
        }

        // The first line of a file has values if the names are missing, so no message quotes a column.
        let table = name.split_once('.').map(|(table, _)| table);
        let mut files = self.files.values();
        if let Some(CsvFile { path, first_line, .. }) =
            files.find(|file| Some(file.variable.as_str()) == table)
        {
            return format!(
                "`{{{name}}}` is not a column of `{path}`, whose names are read from its line {first_line}; correct the \
                 name, or write the names of the columns there"
            );
        }

        let columns = Vec::from_iter(
            self.files
                .values()
                .map(|file| format!("{}.COLUMN", file.variable)),
        );
        let others = self
            .indexes
            .iter()
            .filter(|(known, index)| *known != name && !self.is_column(**index))
            .map(|(known, _)| known);
        let known: Vec<&str> = others.chain(&columns).map(String::as_str).collect();
        format!(
            "`{{{name}}}` is not a variable; {}",
            suggestion_text(name, &known)
        )
    }
}

impl Reader<'_> {
    pub(super) fn variables(&mut self, root: &mut Section<'_, '_>) {
        let table = root.section("variables");
        for (definition, (name, item)) in table.iter().flat_map(Section::items).enumerate() {
            if definition == ENTRIES_MAX {
                item.report(format!("more than {ENTRIES_MAX} variables; split the scenario"));
                break;
            }
            if name == SESSION {
                item.report("`session` is built in; choose another name for the variable");
            }
            if self.define(name, &item, definition).is_none() {
                self.definitions.invalid.insert(name.to_owned());
            }
        }
        self.definitions.add(SESSION, Source::User, 0);
    }

    fn define(&mut self, name: &str, item: &Item<'_, '_>, definition: usize) -> Option<()> {
        let environment = item
            .value()
            .as_str()
            .and_then(|text| text.strip_prefix(ENVIRONMENT));
        if let Some(environment) = environment {
            // Its name is left out, because the secret itself may have been written in its place.
            let what = format!("the environment variable of `{name}`");
            let source = self.environment(environment, &what, item)?;
            self.definitions.add(name, source, definition);
            return Some(());
        }
        let table = item.value().as_table().and_then(|_| item.section());
        let mut sources = SOURCES
            .iter()
            .filter_map(|key| Some((*key, table.as_ref()?.item(key)?)));
        if let Some(table) = &table {
            table.check_keys(&[&SOURCES[..], &["secret", "in_order"]].concat(), "");
            if let Some(secret) = table.item("secret")
                && secret.value().as_bool() != Some(true)
            {
                secret.report("can only be `true`");
            }
        }
        let (Some((key, item)), None) = (sources.next(), sources.next()) else {
            let keys = SOURCES.join("`, `");
            item.report(format!(
                "must be \"env:NAME\", or a table with exactly one of `{keys}`"
            ));
            return None;
        };
        let in_order = table.as_ref()?.item("in_order");
        let is_in_order = in_order.is_some_and(|item| item.read(boolean) == Some(true));
        if is_in_order && !matches!(key, "csv" | "values" | "discover") {
            item.report("has no list that `in_order` could follow; remove that key");
        }
        let first = self.definitions.variables.len();
        if key == "csv" {
            self.columns(name, &item, definition)?;
        } else {
            let source = match key {
                "values" => values(&item)?,
                "discover" => self.discover(&item.section()?)?,
                _ => item.read(|value| generated(key, value))?,
            };
            self.definitions.add(name, source, definition);
        }
        if key == "csv" || is_in_order {
            self.definitions.add_row(first, definition, is_in_order);
        }
        Some(())
    }

    fn discover(&mut self, table: &Section<'_, '_>) -> Option<Source> {
        table.check_keys(&["path", "attribute"], "");
        let path = table.required("path")?.read(non_empty)?;
        let attribute = table.required("attribute")?.read(non_empty)?;
        if !path.starts_with('/') {
            table.report("its path must start with `/`");
        }
        let variable = self.definitions.variables.len();
        self.definitions.pages.push((variable, path, attribute));
        Some(Source::Discovered)
    }

    /// Returns the requests for the pages of `discover`. The scope is that after the setup.
    pub(super) fn discoveries(&mut self) -> Vec<Discovery> {
        let pages = std::mem::take(&mut self.definitions.pages);
        let after_setup = self.scope.clone();
        let is_after_setup = !pages.iter().any(|page| after_setup.known.contains(&page.0));
        let discovery = |(variable, path, attribute): (usize, String, String)| {
            if !is_after_setup {
                self.scope = Default::default();
            }
            let mut step = Step {
                label: format!("the request for `{}`", self.definitions.variables[variable].name),
                path: Template::literal(&path, Place::Path),
                ..Step::default()
            };
            self.complete(&mut step, None);
            self.scope = after_setup.clone();
            Discovery {
                variable,
                attribute,
                path: shown_path(&path).into_owned(),
                step,
                is_after_setup,
            }
        };
        pages.into_iter().map(discovery).collect()
    }

    /// Defines a variable for each column of a CSV file.
    fn columns(&mut self, name: &str, at: &Item<'_, '_>, definition: usize) -> Option<()> {
        let file = at.read(non_empty)?;
        let text = self.input(at, &format!("`{file}`"), |inputs| inputs.text(&file))?;
        let table = csv::parse(&text)
            .map_err(|problem| at.report(format!("`{file}`, {problem}")))
            .ok()?;
        for (column, values) in table.columns {
            let source = Source::Values(values.into_iter().map(Value::text).collect());
            let variable = self
                .definitions
                .add(&format!("{name}.{column}"), source, definition);
            let folded = self
                .definitions
                .columns
                .entry((name.to_owned(), column.to_lowercase()));
            folded.and_modify(|known| *known = None).or_insert(Some(variable));
        }
        let file = CsvFile {
            variable: name.to_owned(),
            path: file,
            first_line: table.first_line,
            lines: table.lines,
            separator: table.separator,
        };
        self.definitions.files.insert(definition, file);
        Some(())
    }

    fn environment(&self, name: &str, what: &str, at: &Item<'_, '_>) -> Option<Source> {
        let value = self.input(at, what, |inputs| inputs.environment(name))?;
        Some(Source::Values([Value::text(value)].into()))
    }

    /// Reads a file or an environment variable, if the scenario may do that.
    pub(super) fn input<T>(
        &self,
        at: &Item<'_, '_>,
        what: &str,
        read: impl FnOnce(&dyn Inputs) -> Result<T, InvalidInput>,
    ) -> Option<T> {
        let refused =
            || Err("only a scenario file that is given to `cleave load --scenario` may do that".into());
        let result = self.inputs.map_or_else(refused, read);
        result
            .map_err(|reason| self.report(at.line(), format!("cannot read {what}: {reason}")))
            .ok()
    }

    /// Returns the variable for a capture of this name.
    pub(super) fn capture_into(&mut self, name: &str, at: &Item<'_, '_>) -> usize {
        let known = self.definitions.indexes.get(name).copied();
        let variable = known.unwrap_or_else(|| self.definitions.add(name, Source::Captured, 0));
        if !self.definitions.is_captured(variable) {
            at.report(format!(
                "`{name}` is already a variable; choose another name for the capture"
            ));
        }
        self.definitions.captured.insert(variable);
        variable
    }

    /// Returns true if a variable can be used in the next step.
    pub(super) fn is_available(&self, variable: usize) -> bool {
        !self.definitions.is_captured(variable) || self.scope.known.contains(&variable)
    }

    /// Reports the names in the headers of all steps that are neither defined nor captured.
    pub(super) fn report_uncaptured(&self, mut names: BTreeMap<usize, usize>) {
        names.retain(|variable, _| !self.definitions.captured.contains(variable));
        for (variable, line) in names {
            let name = &self.definitions.variables[variable].name;
            self.report(line, self.definitions.unknown(name));
        }
    }

    /// Appends a text with variables to a template.
    pub(super) fn append(&mut self, out: &mut Template, text: &str, place: Place, at: &Item<'_, '_>) {
        let pieces = template::split(text).map_err(|reason| at.report(reason));
        for piece in pieces.unwrap_or_default() {
            match piece {
                Piece::Text(text) => out.push_text(&text, place),
                Piece::Variable(name) if place == Place::Path && out.is_empty() => {
                    self.append_variable(out, name, Place::Address, at);
                }
                Piece::Variable(name) => self.append_variable(out, name, place, at),
            }
        }
    }

    pub(super) fn append_variable(
        &mut self,
        out: &mut Template,
        name: &str,
        place: Place,
        at: &Item<'_, '_>,
    ) {
        match self.find(name, at) {
            Ok(Some(mut variable)) => {
                if place == Place::JsonNumber {
                    variable = self.definitions.as_number(variable);
                }
                self.check_values(variable, place, at);
                out.push_variable(variable, place);
            }
            Ok(None) => {}
            Err(reason) => at.report(reason),
        }
    }

    /// Returns the variable of a name, or `None` if its problem is already reported.
    fn find(&mut self, name: &str, at: &Item<'_, '_>) -> Result<Option<usize>, InvalidInput> {
        let known = self.definitions.indexes.get(name).copied();
        if let Some(variable) = known.or_else(|| self.definitions.column_in_other_case(name)) {
            return if self.is_available(variable) || self.uncaptured.is_some() {
                Ok(Some(variable))
            } else {
                Err(invalid!(
                    "`{{{name}}}` has no value yet; capture it in `setup` or in an earlier step of the same operation"
                ))
            };
        }
        let table = name.split_once('.').map_or(name, |(table, _)| table);
        if [name, table]
            .iter()
            .any(|name| self.definitions.invalid.contains(*name))
        {
            return Ok(None);
        }
        if name == TARGET_ORIGIN {
            return Ok(Some(self.definitions.add(name, Source::Target, 0)));
        }
        if let Some(environment) = name.strip_prefix(ENVIRONMENT) {
            let what = format!("the environment variable `{environment}`");
            let source = self.environment(environment, &what, at);
            return Ok(source.map(|source| self.definitions.add(name, source, 0)));
        }
        if name.ends_with(":number") || name.ends_with(":string") {
            return Err(invalid!(
                "`{{{name}}}` has a type, so it must be a whole string in `json` or `check`"
            ));
        }
        let uncaptured = self
            .uncaptured
            .as_mut()
            .ok_or_else(|| self.definitions.unknown(name))?;
        let variable = self.definitions.add(name, Source::Captured, 0);
        uncaptured.insert(variable, at.line());
        Ok(Some(variable))
    }

    /// Reports the first value of a list that does not fit a place.
    fn check_values(&mut self, variable: usize, place: Place, at: &Item<'_, '_>) {
        let can_fail = matches!(place, Place::Address | Place::Header | Place::JsonNumber);
        if !can_fail || self.definitions.checked.contains(&(variable, place)) {
            return;
        }
        self.definitions.checked.push((variable, place));
        let Variable {
            name,
            source,
            definition,
            ..
        } = &self.definitions.variables[variable];
        let Source::Values(values) = source else { return };
        let mut reasons = values
            .iter()
            .map(|value| template::encode(value, place, &mut Vec::new()));
        let Some((index, reason)) = (0..)
            .zip(&mut reasons)
            .find_map(|(index, fit)| Some((index, fit.err()?)))
        else {
            return;
        };
        let file = self
            .definitions
            .files
            .get(definition)
            .filter(|_| name.contains('.'));
        let line = file
            .and_then(|file| {
                Some(format!(
                    "`{}`, line {}: ",
                    file.path,
                    file.lines.get::<usize>(index)?
                ))
            })
            .unwrap_or_default();
        at.report(format!("{line}a value of `{name}` {reason}; correct it"));
    }
}

fn values(item: &Item<'_, '_>) -> Option<Source> {
    let list = item.list("an array")?;
    if list.is_empty() {
        item.report("has no values; list at least one");
    }
    Some(Source::Values(
        list.iter().filter_map(|item| item.read(scalar)).collect(),
    ))
}

fn generated(key: &str, value: &DeValue<'_>) -> Result<Source, InvalidValue> {
    let json = json(value)?;
    let (source, expected) = match key {
        "counter" => {
            let first = json.as_u64().map(|first| Source::Counter(Arc::new(first.into())));
            (first, "the first number, such as `1`")
        }
        "random" => {
            let range = serde_json::from_value(json)
                .ok()
                .filter(|(low, high)| low <= high)
                .map(|(low, high)| Source::Random(low..=high));
            (
                range,
                "the lowest and the highest whole number, such as `[1, 10]`",
            )
        }
        _ => ((json == true).then_some(Source::Uuid), "`true`"),
    };
    source.ok_or_else(|| format!("expected {expected}").into())
}
