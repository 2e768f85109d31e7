//! `ModuleMap`: modules as circles whose area is their time, joined to their tables. Only HTML shows it.
//!
//! Each module has a row, so no label overlaps another however many there are. Calls are arcs on the left. Its tables are
//! on the right: those that others write have a box each, and the rest share one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use cleave_protocol::api::advice::UsedTable;
use html_escape::encode_quoted_attribute as escape;

use super::Tone;
use super::html::class;
use crate::format::truncated;

/// Positions and sizes in px.
const WIDTH: f64 = 960.0;
const CIRCLE_X: f64 = 130.0;
const LABEL_X: f64 = 160.0;
const LINES_X: f64 = 490.0;
const TABLE_X: f64 = 650.0;
const ROW: f64 = 26.0;
const RADIUS_MIN: f64 = 2.5;
const RADIUS_MAX: f64 = 21.0;
/// Widths in characters.
const NAME_WIDTH: usize = 22;
const TABLES_WIDTH: usize = 40;
/// Maximum number of tables of one owner that have a box of their own.
const BOXES_MAX: usize = 4;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ModuleMap {
    pub modules: Vec<MapModule>,
    /// Callers with their callees.
    pub calls: BTreeSet<(String, String)>,
    pub tables: Vec<UsedTable>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct MapModule {
    pub name: String,
    pub caption: String,
    pub size: f64,
    pub tone: Tone,
}

struct Row<'m> {
    module: &'m MapModule,
    y: f64,
    radius: f64,
}

struct TableBox<'m> {
    owner: Option<&'m str>,
    tables: Vec<&'m UsedTable>,
    y: f64,
}

#[derive(Default)]
struct Layout<'m> {
    rows: BTreeMap<&'m str, Row<'m>>,
    boxes: Vec<TableBox<'m>>,
    height: f64,
}

impl ModuleMap {
    pub(super) fn render(&self, out: &mut String) {
        let layout = self.lay_out();
        let _ = writeln!(
            out,
            "<section class=\"card\">\n<h2>Modules and their tables</h2>\n<p class=\"soft\">The area of a circle is the \
             module's time, and arcs are calls. A <span class=\"bad\">thick line</span> writes another module's table, \
             and a dashed one reads it. Point at a module to see only its lines.</p>\n\
             <div class=\"scroll\" tabindex=\"0\"><svg class=\"modules\" viewBox=\"0 0 {WIDTH} {:.0}\" role=\"img\" \
             aria-label=\"Modules and their tables; the tables below have the same facts\">",
            layout.height
        );
        layout
            .rows
            .values()
            .for_each(|row| self.draw_module(row, &layout, out));
        layout.boxes.iter().for_each(|table_box| table_box.draw(out));
        out.push_str("</svg></div>\n</section>\n");
    }

    fn lay_out(&self) -> Layout<'_> {
        let mut modules = Vec::from_iter(&self.modules);
        modules.sort_by(|a, b| b.size.total_cmp(&a.size));
        let largest = modules.first().map_or(1.0, |module| module.size);

        let names = BTreeSet::from_iter(modules.iter().map(|module| module.name.as_str()));
        let mut owned: BTreeMap<Option<&str>, Vec<&UsedTable>> = BTreeMap::new();
        for table in &self.tables {
            owned
                .entry(table.owner.as_deref().filter(|owner| names.contains(owner)))
                .or_default()
                .push(table);
        }

        let mut layout = Layout::default();
        for module in modules.into_iter().map(Some).chain([None]) {
            let owner = module.map(|module| module.name.as_str());
            let groups = group(owned.remove(&owner).unwrap_or_default());
            let radius = module.map_or(0.0, |module| {
                RADIUS_MIN.max(RADIUS_MAX * (module.size / largest).sqrt())
            });
            let boxes_height = ROW * groups.len() as f64;
            let height = boxes_height.max(ROW).max(2.0 * radius + 4.0);

            let y = layout.height + height / 2.0;
            layout
                .rows
                .extend(owner.zip(module.map(|module| Row { module, y, radius })));
            layout
                .boxes
                .extend(groups.into_iter().enumerate().map(|(index, tables)| TableBox {
                    owner,
                    tables,
                    y: y - boxes_height / 2.0 + ROW * (index as f64 + 0.5),
                }));
            layout.height += height;
        }
        layout
    }

    fn draw_module(&self, &Row { module, y, radius }: &Row<'_>, layout: &Layout<'_>, out: &mut String) {
        let _ = write!(
            out,
            "<g class=\"module {}\"><title>{}</title>",
            class(module.tone),
            escape(&module.name)
        );
        let callees = self.calls.iter().filter(|(caller, _)| *caller == module.name);
        for callee in callees.filter_map(|(_, callee)| layout.rows.get(callee.as_str())) {
            let bend = (CIRCLE_X - RADIUS_MAX) * (1.0 - 1.25 * ((callee.y - y).abs() / layout.height).sqrt());
            let (from, to, end) = (CIRCLE_X - radius, CIRCLE_X - callee.radius, callee.y);
            let _ = write!(
                out,
                "<path class=\"call\" d=\"M{from:.0} {y:.0}C{bend:.0} {y:.0} {bend:.0} {end:.0} {to:.0} {end:.0}l-6 -3v6l6 -3\"/>"
            );
        }

        let middle = LINES_X.midpoint(TABLE_X);
        for table_box in &layout.boxes {
            if let Some(kind) = table_box.line_from(&module.name) {
                let end = table_box.y;
                let _ = write!(
                    out,
                    "<path class=\"{kind}\" d=\"M{LINES_X} {y:.0}C{middle} {y:.0} {middle} {end:.0} {TABLE_X} {end:.0}\"/>"
                );
            }
        }

        let _ = writeln!(
            out,
            "<circle cx=\"{CIRCLE_X}\" cy=\"{y:.0}\" r=\"{radius:.1}\"/>\
             <rect x=\"{LABEL_X}\" y=\"{:.0}\" width=\"{}\" height=\"22\" rx=\"11\"/>\
             <text x=\"{}\" y=\"{y:.0}\" class=\"strong\">{}</text>\
             <text x=\"{}\" y=\"{y:.0}\" class=\"caption\">{}</text></g>",
            y - 11.0,
            LINES_X - LABEL_X,
            LABEL_X + 10.0,
            escape(&truncated(&module.name, NAME_WIDTH)),
            LINES_X - 10.0,
            escape(&module.caption),
        );
    }
}

/// Divides the tables of one owner into boxes.
fn group(tables: Vec<&UsedTable>) -> Vec<Vec<&UsedTable>> {
    let has_other_writer = |table: &&UsedTable| {
        table
            .users
            .iter()
            .any(|user| user.writes > 0 && Some(&user.module) != table.owner.as_ref())
    };
    let (mut written, rest): (Vec<_>, Vec<_>) = tables.into_iter().partition(has_other_writer);
    let further = written.split_off(written.len().min(BOXES_MAX));

    let groups = written
        .into_iter()
        .map(|table| vec![table])
        .chain([further, rest]);
    groups.filter(|group| !group.is_empty()).collect()
}

impl TableBox<'_> {
    /// Returns the class of the line from a module, if it has one.
    fn line_from(&self, module: &str) -> Option<&'static str> {
        if self.owner == Some(module) {
            return Some("owns");
        }
        let uses = self
            .tables
            .iter()
            .flat_map(|table| &table.users)
            .filter(|user| user.module == module);
        uses.map(|user| user.writes)
            .max()
            .map(|writes| if writes > 0 { "writes" } else { "reads" })
    }

    fn draw(&self, out: &mut String) {
        let without_schema = self
            .tables
            .iter()
            .filter_map(|table| table.table.rsplit('.').next());
        let names = Vec::from_iter(without_schema).join(", ");
        let label = if self.tables.len() > 1 {
            format!("{} tables: {names}", self.tables.len())
        } else {
            names.clone()
        };
        let _ = writeln!(
            out,
            "<g><title>{}</title><rect x=\"{TABLE_X}\" y=\"{:.0}\" width=\"{}\" height=\"22\" rx=\"3\"/>\
             <text x=\"{}\" y=\"{:.0}\" class=\"table\">{}</text></g>",
            escape(&names),
            self.y - 11.0,
            WIDTH - TABLE_X - 1.0,
            TABLE_X + 8.0,
            self.y,
            escape(&truncated(&label, TABLES_WIDTH)),
        );
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TraceId;
    use cleave_protocol::api::advice::TableAccess;

    use super::*;

    #[test]
    fn sixty_modules_do_not_overlap_and_their_names_stay_text() {
        let name = |number: u32| format!("<m{}>", number % 60);
        let writer = |number| TableAccess {
            module: name(number),
            writes: 1,
            location: None,
            example: TraceId(1),
        };
        let map = ModuleMap {
            modules: Vec::from_iter((0..60).map(|number| MapModule {
                name: name(number),
                size: f64::from(number + 1),
                ..MapModule::default()
            })),
            calls: (0..60).map(|number| (name(number), name(number + 7))).collect(),
            tables: Vec::from_iter((0..180).map(|number| UsedTable {
                database: String::new(),
                table: format!("<t{number}>"),
                owner: Some(name(number)),
                users: vec![writer(number + u32::from(number < 10))],
            })),
        };

        let layout = map.lay_out();
        let mut rows = Vec::from_iter(layout.rows.values());
        rows.sort_by(|a, b| a.y.total_cmp(&b.y));
        assert!(
            rows.windows(2)
                .all(|pair| pair[1].y - pair[0].y > (pair[0].radius + pair[1].radius).max(22.0))
        );
        assert!(layout.boxes.windows(2).all(|pair| pair[1].y - pair[0].y > 22.0));
        assert_eq!(layout.rows["<m59>"].radius, 2.0 * layout.rows["<m14>"].radius);

        let mut page = String::new();
        map.render(&mut page);
        let counts =
            ["\"call\"", "\"writes\"", "\"owns\"", "<m1", "<t1"].map(|part| page.matches(part).count());
        assert_eq!(counts, [60, 10, 70, 0, 0]);
    }
}
