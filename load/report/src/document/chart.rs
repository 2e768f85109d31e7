//! SVG charts with lines. Each chart is drawn for a wide and for a narrow page, of which CSS shows one.

use std::fmt::Write;

use html_escape::encode_quoted_attribute as escape;
use unicode_width::UnicodeWidthStr as _;

const COLOURS: [&str; 4] = ["var(--ink)", "var(--seam)", "var(--st-codec)", "var(--st-run)"];
/// Distance between the baselines of two names.
const NAME_HEIGHT: f64 = 15.0;

/// A chart.
#[derive(Debug, Clone, PartialEq)]
pub struct Chart {
    /// Its description, for screen readers.
    pub label: String,
    /// The horizontal axis.
    pub x: Axis,
    /// The vertical axis.
    pub y: Axis,
    /// A second vertical axis on the right, for lines with another unit.
    pub right: Option<Axis>,
    /// Its lines.
    pub series: Vec<Series>,
}

/// One line of a chart.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    /// Its name, written at its end.
    pub name: String,
    /// Its points. The line has a gap where the vertical value is not finite.
    pub points: Vec<(f64, f64)>,
    /// Index of its colour. Lines of the same thing share one.
    pub colour: usize,
    /// How it is drawn.
    pub style: Style,
    /// True if its values belong to the axis on the right.
    pub is_right: bool,
}

/// How a line is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Style {
    /// A line.
    #[default]
    Solid,
    /// For a less important line of the same colour.
    Dashed,
    /// For a line with another unit.
    Dotted,
}

/// An axis with its marks. Values outside of `low` to `high` are drawn at its ends.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Axis {
    /// What it measures, with its unit unless the marks have it.
    pub name: String,
    /// Lowest value.
    pub low: f64,
    /// Highest value.
    pub high: f64,
    /// Marks: values with their labels.
    pub marks: Vec<(f64, String)>,
    /// True if equal distances are equal ratios. Then all values must be above 0.
    pub is_logarithmic: bool,
}

impl Axis {
    /// Creates an axis from 0 to a round number above `highest`, with about five marks.
    pub fn linear(highest: f64, format: impl Fn(f64) -> String) -> Self {
        let highest = if highest > 0.0 { highest } else { 1.0 };
        let unit = 10f64.powf((highest / 5.0).log10().floor());
        let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * unit);
        let step = steps
            .into_iter()
            .find(|step| highest / step <= 5.0)
            .unwrap_or(10.0 * unit);
        let count = (highest / step).ceil() as u32;
        let marks = (0..=count).map(|mark| f64::from(mark) * step);
        Self {
            high: f64::from(count) * step,
            marks: marks.map(|mark| (mark, format(mark))).collect(),
            ..Self::default()
        }
    }

    /// Creates a logarithmic axis that contains both values, which must be above 0. Its ends and marks are 1, 2 or 5
    /// times a power of ten.
    pub fn logarithmic(lowest: f64, highest: f64, format: impl Fn(f64) -> String) -> Self {
        let first = lowest.log10().floor() as i32;
        let last = highest.log10().ceil() as i32 + 1;
        let round: Vec<f64> = (first..=last)
            .flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10f64.powi(power)))
            .collect();
        let start = round
            .iter()
            .rposition(|mark| *mark <= lowest * 1.001)
            .unwrap_or(0);
        let end = round
            .iter()
            .position(|mark| *mark >= highest * 0.999)
            .unwrap_or(round.len() - 1)
            .max(start + 1);
        let marks = &round[start..=end];
        let is_marked = |(index, _): &(usize, &f64)| marks.len() <= 7 || (start + index).is_multiple_of(3);
        Self {
            low: marks[0],
            high: marks[marks.len() - 1],
            marks: marks
                .iter()
                .enumerate()
                .filter(is_marked)
                .map(|(_, mark)| (*mark, format(*mark)))
                .collect(),
            is_logarithmic: true,
            ..Self::default()
        }
    }

    /// Sets what the axis measures.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    /// Returns the position of a value, from 0 to 1.
    fn position(&self, value: f64) -> f64 {
        let scaled = |value: f64| {
            if self.is_logarithmic { value.max(f64::MIN_POSITIVE).ln() } else { value }
        };
        let length = scaled(self.high) - scaled(self.low);
        if length <= 0.0 {
            return 0.0;
        }
        ((scaled(value) - scaled(self.low)) / length).clamp(0.0, 1.0)
    }
}

impl Chart {
    pub(super) fn render(&self, out: &mut String) {
        for (class, width, height) in [("wide", 960.0, 300.0), ("narrow", 380.0, 280.0)] {
            let plot = Plot {
                chart: self,
                width,
                left: 62.0,
                right: width - if self.right.is_some() { 54.0 } else { 14.0 },
                top: 34.0,
                bottom: height - 44.0,
            };
            let _ = writeln!(
                out,
                "<svg class=\"{class}\" viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{}\">",
                escape(&self.label)
            );
            plot.axes(out);
            for series in &self.series {
                plot.line(series, out);
            }
            plot.names(out);
            out.push_str("</svg>\n");
        }
    }
}

/// A chart with the position of its plotted area.
struct Plot<'c> {
    chart: &'c Chart,
    width: f64,
    left: f64,
    right: f64,
    top: f64,
    bottom: f64,
}

impl Plot<'_> {
    fn x(&self, value: f64) -> f64 {
        self.left + (self.right - self.left) * self.chart.x.position(value)
    }

    fn y(&self, axis: &Axis, value: f64) -> f64 {
        self.bottom - (self.bottom - self.top) * axis.position(value)
    }

    /// Returns the vertical axis of a line.
    fn axis(&self, series: &Series) -> &Axis {
        let right = self.chart.right.as_ref().filter(|_| series.is_right);
        right.unwrap_or(&self.chart.y)
    }

    fn text(&self, (x, y): (f64, f64), anchor: &str, text: &str, out: &mut String) {
        let x = x.clamp(2.0, self.width - 2.0);
        let _ = writeln!(
            out,
            "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" class=\"tick\">{}</text>",
            escape(text)
        );
    }

    fn axes(&self, out: &mut String) {
        let left = self.left;
        let right = self.right;
        for (value, label) in &self.chart.y.marks {
            let y = self.y(&self.chart.y, *value);
            let _ = writeln!(
                out,
                "<line x1=\"{left}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\" class=\"hair\"/>"
            );
            self.text((left - 8.0, y + 4.0), "end", label, out);
        }
        let mut free_from = 0.0;
        for (value, label) in &self.chart.x.marks {
            let x = self.x(*value);
            let half = label.width() as f64 * 3.6 + 3.0;
            if x - half >= free_from {
                free_from = x + half;
                let anchor = if x + half > self.width { "end" } else { "middle" };
                self.text((x, self.bottom + 18.0), anchor, label, out);
            }
        }
        if let Some(axis) = &self.chart.right {
            for (value, label) in &axis.marks {
                self.text((right + 8.0, self.y(axis, *value) + 4.0), "start", label, out);
            }
            self.text((self.width - 2.0, 12.0), "end", &axis.name, out);
        }
        self.text((2.0, 12.0), "start", &self.chart.y.name, out);
        self.text((right, self.bottom + 36.0), "end", &self.chart.x.name, out);
    }

    fn line(&self, series: &Series, out: &mut String) {
        let colour = colour(series);
        let axis = self.axis(series);
        for part in series.points.split(|point| !point.1.is_finite()) {
            if part.is_empty() {
                continue;
            }
            out.push_str("<polyline points=\"");
            for (x, y) in part {
                let _ = write!(out, "{:.1},{:.1} ", self.x(*x), self.y(axis, *y));
            }
            let dashes = match series.style {
                Style::Solid => "none",
                Style::Dashed => "5 5",
                Style::Dotted => "1 4",
            };
            let _ = writeln!(
                out,
                "\" fill=\"none\" stroke-dasharray=\"{dashes}\" stroke=\"{colour}\" stroke-width=\"2\" stroke-linejoin=\"round\" \
                 stroke-linecap=\"round\"/>"
            );
        }
    }

    /// Writes the names above the ends of the lines, and moves overlapping names apart.
    fn names(&self, out: &mut String) {
        let end = |series: &'_ Series| {
            let named = series.points.iter().rfind(|point| point.1.is_finite());
            named.map(|(x, y)| (self.x(*x), self.y(self.axis(series), *y) - 8.0))
        };
        let mut names: Vec<((f64, f64), &Series)> = self
            .chart
            .series
            .iter()
            .filter_map(|series| Some((end(series)?, series)))
            .collect();
        names.sort_by(|a, b| b.0.1.total_cmp(&a.0.1));
        // From the bottom to the top, so that each name moves up if it would cover the previous one.
        let mut above = f64::INFINITY;
        for ((x, y), series) in names {
            let y = y.min(above - NAME_HEIGHT);
            above = y;
            let x = x.max(self.left + series.name.width() as f64 * 7.2);
            let _ = writeln!(
                out,
                "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"end\" class=\"name\" fill=\"{}\">{}</text>",
                colour(series),
                escape(&series.name)
            );
        }
    }
}

fn colour(series: &Series) -> &'static str {
    COLOURS[series.colour % COLOURS.len()]
}
