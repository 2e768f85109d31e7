//! The place of a menu in the window: below its anchor, or above if only that has room, and always on the screen.

/// Distance from the edges of the screen, in px. The style sheet limits the size of a menu by the same.
const MARGIN: f64 = 8.0;
/// Distance from the anchor, in px.
const GAP: f64 = 6.0;

/// Edges of the element beside which a menu opens, in px.
#[derive(Debug, Clone, Copy)]
pub struct Anchor {
    pub left: f64,
    pub top: f64,
    pub bottom: f64,
}

/// Size in px.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub width: f64,
    pub height: f64,
}

/// Returns the left and the top edge of the menu.
pub fn position(anchor: Anchor, menu: Size, screen: Size) -> (f64, f64) {
    let left_max = screen.width - MARGIN - menu.width;
    let top_max = screen.height - MARGIN - menu.height;

    let below = anchor.bottom + GAP;
    let above = anchor.top - GAP - menu.height;
    let top = if below > top_max && above >= MARGIN { above } else { below };

    (
        anchor.left.min(left_max).max(MARGIN),
        top.min(top_max).max(MARGIN),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHONE: Size = Size {
        width: 390.0,
        height: 844.0,
    };
    const MENU: Size = Size {
        width: 300.0,
        height: 400.0,
    };

    fn at(left: f64, top: f64) -> (f64, f64) {
        let bottom = top + 30.0;
        position(Anchor { left, top, bottom }, MENU, PHONE)
    }

    #[test]
    fn opens_below_unless_only_above_has_room() {
        assert_eq!(at(20.0, 100.0), (20.0, 136.0));
        assert_eq!(at(20.0, 700.0), (20.0, 294.0));
    }

    #[test]
    fn stays_on_the_screen_wherever_the_anchor_is() {
        for left in (-200..600).step_by(50) {
            for top in (-500..1_500).step_by(7) {
                let (x, y) = at(left.into(), top.into());
                assert!(x >= 0.0 && x + MENU.width <= PHONE.width, "{left}, {top}");
                assert!(y >= 0.0 && y + MENU.height <= PHONE.height, "{left}, {top}");
            }
        }
    }
}
