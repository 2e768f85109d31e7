//! Geometry of the waterfall: visible time range, scroll position and coordinates.
//!
//! The work does not depend on the trace's size, because only visible rows are used. Not here: building and folding
//! rows, which the server does, and drawing.

pub mod messages;
pub mod row_cache;
pub mod search;
pub mod sequence;
pub mod ticks;
pub mod time_shares;
pub mod titles;

pub use cleave_protocol::format::short_name;

/// Shortest visible time range, in ns. Clocks are not more precise.
const ZOOM_MIN_NS: f64 = 20.0;

/// Visible time range.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Zoom {
    /// Start, in ns after the start of the trace.
    pub from: f64,
    /// End, in ns after the start of the trace.
    pub to: f64,
    /// Duration of the trace, in ns.
    pub total: f64,
}

impl Zoom {
    /// Shows the whole trace.
    pub fn all(whole_ns: u64) -> Self {
        let whole = whole_ns.max(1) as f64;
        Self {
            from: 0.0,
            to: whole,
            total: whole,
        }
    }

    /// Shows the time between two moments, limited to the trace.
    pub fn between(self, from: f64, to: f64) -> Self {
        let least = ZOOM_MIN_NS.min(self.total);
        let span = (to - from).clamp(least, self.total);
        let from = from.clamp(0.0, self.total - span);
        Self {
            from,
            to: from + span,
            ..self
        }
    }

    /// Zooms around a position from 0 to 1. A factor below 1 zooms in.
    pub fn scaled(self, by: f64, around: f64) -> Self {
        let moment = self.time_at(around);
        let span = (self.span() * by).clamp(ZOOM_MIN_NS.min(self.total), self.total);
        let from = moment - around * span;
        self.between(from, from + span)
    }

    /// Pans by a share of the visible range.
    pub fn moved(self, by: f64) -> Self {
        let span = self.span();
        let from = (self.from + by * span).clamp(0.0, self.total - span);
        Self {
            from,
            to: from + span,
            ..self
        }
    }

    /// Returns the length of the visible range, in ns.
    pub fn span(self) -> f64 {
        (self.to - self.from).max(1e-9)
    }

    /// Returns the moment at a position from 0 to 1.
    pub fn time_at(self, place: f64) -> f64 {
        self.from + place * self.span()
    }

    /// Returns the position of a moment. It is below 0 or above 1 outside of the visible range.
    pub fn position_of(self, ns: u64) -> f64 {
        (ns as f64 - self.from) / self.span()
    }

    /// Returns true if the whole trace is visible.
    pub fn is_all(self) -> bool {
        self.span() >= self.total * 0.9999
    }

    /// Returns start and end as whole ns for the address. Returns `None` if the whole trace is visible.
    pub fn bounds_ns(self) -> Option<(u64, u64)> {
        (!self.is_all()).then_some((self.from.floor() as u64, self.to.ceil() as u64))
    }
}

/// Scroll geometry of a list that can be higher than browsers support.
///
/// Up to [`Scroll::HEIGHT_MAX`] the scroll area has the height of the list. A higher list is scaled to it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Scroll {
    /// Number of rows.
    pub rows: u64,
    /// Height of a row, in px.
    pub row: f64,
    /// Height of the visible area, in px.
    pub seen: f64,
}

impl Scroll {
    /// Maximum height of the scroll area, in px. Browsers become imprecise beyond some ten million px.
    pub const HEIGHT_MAX: f64 = 6_000_000.0;

    fn unscaled_height(self) -> f64 {
        self.rows as f64 * self.row
    }

    /// Returns true if the list is higher than the scroll area.
    pub fn is_scaled(self) -> bool {
        self.unscaled_height() > Self::HEIGHT_MAX
    }

    /// Returns the height of the scroll area, in px.
    pub fn height(self) -> f64 {
        self.unscaled_height().min(Self::HEIGHT_MAX)
    }

    /// Returns the largest offset of the list, in px.
    pub fn max_offset(self) -> f64 {
        (self.unscaled_height() - self.seen).max(0.0)
    }

    /// Converts a scroll position to an offset of the list.
    pub fn offset(self, top: f64) -> f64 {
        let range = (self.height() - self.seen).max(1.0);
        (top / range * self.max_offset()).clamp(0.0, self.max_offset())
    }

    /// Converts an offset of the list to a scroll position.
    pub fn top(self, offset: f64) -> f64 {
        let range = (self.height() - self.seen).max(0.0);
        (offset / self.max_offset().max(1.0) * range).clamp(0.0, range)
    }

    /// Returns the offset nearest to the current one at which the row is visible.
    pub fn reveal(self, row: u64, offset: f64) -> f64 {
        let top = row as f64 * self.row;
        if top >= offset && top + self.row <= offset + self.seen {
            return offset;
        }
        (top - self.seen / 2.5).clamp(0.0, self.max_offset())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zoom_keeps_time_under_pointer() {
        let all = Zoom::all(1_000_000);
        let near = all.scaled(0.5, 0.25);
        assert_eq!(near.time_at(0.25), all.time_at(0.25));
        assert_eq!((near.from, near.to), (125_000.0, 625_000.0));
        assert_eq!(near.scaled(100.0, 0.9), all);
        assert_eq!(near.moved(-5.0).from, 0.0);
        assert_eq!(near.moved(5.0).to, 1_000_000.0);
        assert!(near.scaled(1e-12, 0.5).span() >= ZOOM_MIN_NS);
        assert!(all.is_all() && all.bounds_ns().is_none());
        assert_eq!(near.bounds_ns(), Some((125_000, 625_000)));
        let odd = all.between(900_000.0, 2_000_000.0);
        assert_eq!((odd.from, odd.to), (0.0, 1_000_000.0));
        assert_eq!(Zoom::all(0).scaled(0.5, 0.5).span(), 1.0);
    }

    #[test]
    fn scrolls_short_and_scaled_lists() {
        let short = Scroll {
            rows: 1_000,
            row: 33.0,
            seen: 700.0,
        };
        assert!(!short.is_scaled());
        assert_eq!(short.offset(1_234.0).round(), 1_234.0);
        let long = Scroll {
            rows: 1_200_000,
            ..short
        };
        assert!(long.is_scaled());
        assert_eq!(long.offset(0.0), 0.0);
        assert_eq!(long.offset(long.height() - long.seen), long.max_offset());
        let middle = long.offset(long.top(9_999_999.0));
        assert!((middle - 9_999_999.0).abs() < 1.0, "{middle}");
        let few = Scroll { rows: 3, ..short };
        assert_eq!(
            (few.max_offset(), few.top(0.0), few.offset(10.0)),
            (0.0, 0.0, 0.0)
        );
    }

    #[test]
    fn reveal_scrolls_as_little_as_possible() {
        let list = Scroll {
            rows: 100,
            row: 10.0,
            seen: 100.0,
        };
        assert_eq!(list.reveal(5, 30.0), 30.0);
        assert_eq!(list.reveal(50, 30.0), 460.0);
        assert_eq!(list.reveal(99, 0.0), 900.0);
    }

    #[test]
    fn short_names_are_those_of_functions_only() {
        assert_eq!(short_name("shop:cart/cart.get-cart"), "get-cart");
        assert_eq!(short_name("GET /cart/a.b:c"), "GET /cart/a.b:c");
        assert_eq!(short_name("process checkout.email"), "process checkout.email");
    }
}
