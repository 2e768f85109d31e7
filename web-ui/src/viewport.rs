//! `Viewport`: range of rows that a virtual list has to render.
//!
//! The range contains all visible rows and some more on both sides, so that the next row can get the focus. It changes
//! in steps, so that scrolling by a few px changes nothing. The module has no UI code.

/// Number of rendered rows beyond the visible ones, on each side.
const OVERSCAN: usize = 8;
/// Granularity of the range, in rows.
const ROW_STEP: usize = 4;

/// Position of a list in the window.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Viewport {
    /// Distance from the top of the window to the first row, in px. Negative after scrolling down.
    pub top: f64,
    /// Height of the window, in px.
    pub height: f64,
    /// Height of a row, in px.
    pub row: f64,
}

impl Viewport {
    /// Returns the range of rows to render. The end is exclusive.
    pub fn rows(self, count: usize) -> (usize, usize) {
        let row = self.row.max(1.0);
        let first = (-self.top / row).floor().max(0.0) as usize;
        let end = ((self.height.max(0.0) - self.top) / row).ceil().max(0.0) as usize;
        let first = first.saturating_sub(OVERSCAN) / ROW_STEP * ROW_STEP;
        let end = end.saturating_add(OVERSCAN).div_ceil(ROW_STEP) * ROW_STEP;
        let end = end.min(count);
        (first.min(end), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_all_visible_rows() {
        for top in [-1e7, -66_000.0, -333.0, -1.0, 0.0, 400.0, 5_000.0] {
            for count in [0, 1, 30, 20_000] {
                let view = Viewport {
                    top,
                    height: 800.0,
                    row: 33.0,
                };
                let (first, end) = view.rows(count);
                assert!(first <= end && end <= count, "{top} {count}: {first} {end}");
                assert!(
                    end - first <= 800 / 33 + 2 * (OVERSCAN + ROW_STEP) + 2,
                    "{top}: {first} {end}"
                );
                for row in 0..count {
                    let y = top + row as f64 * 33.0;
                    let is_seen = y + 33.0 > 0.0 && y < 800.0;
                    assert!(
                        !is_seen || (first..end).contains(&row),
                        "{top}: row {row} of {first} to {end}"
                    );
                }
            }
        }
    }

    #[test]
    fn small_scroll_keeps_rows() {
        let at = |top: f64| {
            Viewport {
                top,
                height: 800.0,
                row: 33.0,
            }
            .rows(1_000)
        };
        assert_eq!(at(-1_000.0), at(-1_010.0));
        assert_ne!(at(-1_000.0), at(-1_400.0));
        assert_eq!(
            Viewport {
                top: 0.0,
                height: 0.0,
                row: 0.0
            }
            .rows(5),
            (0, 5)
        );
    }
}
