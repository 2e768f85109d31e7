//! `Palette`: assigns one of ten colours to each handler, the same on every page.
//!
//! Up to ten handlers have distinct colours. A handler keeps its colour when others are added or removed, and the
//! browser stores it for the next visit. Built-in handlers have no colour. Text on a coloured background is always readable.
//! Not here: the colours themselves, which are `.hue-0` … in `style/tokens.css`.

use std::collections::BTreeMap;

use cleave_protocol::HandlerName;

/// Number of colours.
pub const HUES: usize = 10;

/// Colour index of each handler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Palette(BTreeMap<HandlerName, usize>);

impl Palette {
    /// Assigns each handler the colour that its name hashes to, or the next free one.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a HandlerName>) -> Self {
        Self::default().extended(names)
    }

    /// Adds handlers. Known ones keep their colour, also while they are not installed.
    pub fn extended<'a>(&self, names: impl IntoIterator<Item = &'a HandlerName>) -> Self {
        let mut sorted: Vec<&HandlerName> = names.into_iter().filter(|name| !name.is_reserved()).collect();
        sorted.sort();
        sorted.dedup();
        let mut uses = [0usize; HUES];
        let mut hues = self.0.clone();
        for hue in sorted.iter().filter_map(|name| hues.get(*name)) {
            if let Some(used) = uses.get_mut(*hue) {
                *used += 1;
            }
        }
        sorted.retain(|name| !hues.contains_key(*name));
        for name in sorted {
            let least = uses.iter().copied().min().unwrap_or(0);
            let preferred = preferred_hue(name);
            let hue = (0..HUES)
                .map(|step| (preferred + step) % HUES)
                .find(|hue| uses.get(*hue).is_some_and(|used| *used == least))
                .unwrap_or(preferred);
            if let Some(used) = uses.get_mut(hue) {
                *used += 1;
            }
            hues.insert(name.clone(), hue);
        }
        Self(hues)
    }

    /// Reads the result of [`Self::to_text`]. Any other text gives an empty palette.
    pub fn parse(text: &str) -> Self {
        let hues: BTreeMap<HandlerName, usize> = serde_json::from_str(text).unwrap_or_default();
        Self(hues.into_iter().filter(|(_, hue)| *hue < HUES).collect())
    }

    /// Returns the colours of these handlers as text. Others are left out, so that the text cannot grow forever.
    pub fn to_text<'a>(&self, names: impl Iterator<Item = &'a HandlerName>) -> String {
        let hues: BTreeMap<_, _> = names.filter_map(|name| self.0.get_key_value(name)).collect();
        serde_json::to_string(&hues).unwrap_or_default()
    }

    /// Returns the CSS class that sets `--hue`.
    pub fn class(&self, name: &HandlerName) -> &'static str {
        const CLASSES: [&str; HUES] = [
            "hue-0", "hue-1", "hue-2", "hue-3", "hue-4", "hue-5", "hue-6", "hue-7", "hue-8", "hue-9",
        ];
        if name.is_reserved() {
            return "hue-none";
        }
        let hue = self.0.get(name).copied().unwrap_or_else(|| preferred_hue(name));
        CLASSES.get(hue).copied().unwrap_or("hue-none")
    }
}

/// Hashes a name with FNV-1a to a colour index.
fn preferred_hue(name: &HandlerName) -> usize {
    let hash = name.as_str().bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    (hash >> 8) as usize % HUES
}

/// Opacity of the surface's colour between a label and bars that have no single colour.
pub const VEIL_OPACITY: f64 = 0.72;

/// Red, green and blue, from 0 to 255.
type Rgb = [f64; 3];

/// Returns white or black, whichever has the higher contrast. That is above 4.5:1 on any background, which a dark grey
/// would miss. The background is `fill` with an opacity from 0 to 1 over `surface`. Colours have the form
/// `rgb(12, 166, 120)`, as the browser computes them.
pub fn text_colour_on(fill: &str, opacity: f64, surface: &str) -> &'static str {
    const WHITE: &str = "#ffffff";
    const BLACK: &str = "#000000";
    let Some(fill) = parse_rgb(fill) else { return WHITE };
    let seen = blend(fill, opacity, parse_rgb(surface).unwrap_or(fill));
    if contrast([255.0; 3], seen) >= contrast([0.0; 3], seen) {
        WHITE
    } else {
        BLACK
    }
}

fn blend(over: Rgb, opacity: f64, under: Rgb) -> Rgb {
    std::array::from_fn(|at| over[at] * opacity + under[at] * (1.0 - opacity))
}

/// Returns the contrast ratio of WCAG 2.2, from 1 to 21.
fn contrast(one: Rgb, other: Rgb) -> f64 {
    let (one, other) = (luminance(one), luminance(other));
    (one.max(other) + 0.05) / (one.min(other) + 0.05)
}

fn luminance(colour: Rgb) -> f64 {
    let [red, green, blue] = colour.map(|channel| {
        let share = channel / 255.0;
        if share <= 0.04045 {
            share / 12.92
        } else {
            ((share + 0.055) / 1.055).powf(2.4)
        }
    });
    0.2126 * red + 0.7152 * green + 0.0722 * blue
}

/// Parses `rgb(…)` or `rgba(…)` to red, green and blue.
fn parse_rgb(colour: &str) -> Option<Rgb> {
    let inner = colour.split_once('(')?.1.split(')').next()?;
    let mut numbers = inner
        .split([',', ' ', '/'])
        .filter(|part| !part.is_empty())
        .map(|part| part.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn names(list: &[&str]) -> Vec<HandlerName> {
        list.iter()
            .map(|name| HandlerName::parse(name).unwrap())
            .collect()
    }

    #[test]
    fn ten_handlers_have_ten_hues() {
        let shop = names(&[
            "frontend",
            "catalog",
            "cart",
            "checkout",
            "currency",
            "payment",
            "shipping",
            "email",
            "recommendation",
            "ad",
        ]);
        let palette = Palette::new(&shop);
        let hues: BTreeSet<&str> = shop.iter().map(|name| palette.class(name)).collect();
        assert_eq!(hues.len(), 10);
        assert_eq!(palette, Palette::new(shop.iter().rev()));
    }

    #[test]
    fn known_handlers_keep_their_hue() {
        let all: Vec<HandlerName> = (0..9)
            .map(|i| HandlerName::parse(&format!("h{i}")).unwrap())
            .collect();
        let before = Palette::new(&all[3..]);
        let stored = Palette::parse(&before.to_text(all.iter()));
        let after = stored.extended(&all).extended(&all[..5]);
        assert_eq!(Palette::parse(r#"{"h1": 10}"#), Palette::parse("?"));
        for name in &all[3..] {
            assert_eq!(after.class(name), before.class(name));
        }
        let hues: BTreeSet<&str> = all.iter().map(|name| after.class(name)).collect();
        assert_eq!(hues.len(), 9);
    }

    #[test]
    fn extra_handlers_share_hues_and_built_in_ones_have_none() {
        let many: Vec<HandlerName> = (0..25)
            .map(|i| HandlerName::parse(&format!("h{i}")).unwrap())
            .collect();
        let palette = Palette::new(&many);
        let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
        for name in &many {
            *uses.entry(palette.class(name)).or_default() += 1;
        }
        assert!(uses.values().all(|used| (2..=3).contains(used)), "{uses:?}");
        assert_eq!(palette.class(&HandlerName::queue()), "hue-none");
    }

    #[test]
    fn text_is_readable_on_every_hue() {
        let white = "rgb(255, 255, 255)";
        let black = "rgb(20, 23, 28)";
        assert_eq!(text_colour_on("rgb(174, 62, 201)", 1.0, white), "#ffffff");
        assert_eq!(text_colour_on("rgb(184, 182, 172)", 1.0, white), "#000000");
        assert_eq!(text_colour_on("rgb(116, 184, 22)", 0.62, white), "#000000");
        // A transparent colour is light over white, but dark over black.
        assert_eq!(text_colour_on("rgb(91, 108, 255)", 0.3, white), "#000000");
        assert_eq!(text_colour_on("rgba(91 108 255 / 1)", 0.3, black), "#ffffff");
        assert_eq!(text_colour_on("", 1.0, ""), "#ffffff");
    }

    /// Positions in `light-dark(…)`.
    const THEMES: [usize; 2] = [0, 1];

    fn from_hex(digits: &str) -> Rgb {
        [0, 2, 4].map(|at| f64::from(u8::from_str_radix(&digits[at..at + 2], 16).unwrap()))
    }

    /// Returns all colours that the stylesheet gives to a property.
    fn tokens(name: &str, theme: usize) -> Vec<Rgb> {
        let colour = |rest: &str| {
            let value = rest.split(';').next().unwrap();
            let colours = Vec::from_iter(value.split('#').skip(1).map(from_hex));
            colours[theme.min(colours.len() - 1)]
        };
        let stylesheet = include_str!("../style/tokens.css");
        stylesheet
            .split(&format!(" --{name}: "))
            .skip(1)
            .map(colour)
            .collect()
    }

    fn bar_colours(theme: usize) -> Vec<Rgb> {
        let colours = ["hue", "bad", "st-queue", "st-travel"].map(|name| tokens(name, theme));
        assert_eq!(colours[0].len(), HUES + 1);
        colours.concat()
    }

    /// Returns the backgrounds of a row of the waterfall: plain, under the pointer, and chosen.
    fn row_colours(theme: usize) -> [Rgb; 3] {
        let [surface, hair, seam] = ["surface", "hair", "seam"].map(|name| tokens(name, theme)[0]);
        [surface, blend(hair, 0.6, surface), blend(seam, 0.11, surface)]
    }

    fn assert_readable(text: Rgb, background: Rgb) {
        let ratio = contrast(text, background);
        assert!(ratio >= 4.5, "{text:?} on {background:?} has {ratio:.2}:1");
    }

    #[test]
    fn labels_beside_bars_are_readable_in_both_themes() {
        for theme in THEMES {
            for text in ["ink", "soft", "faint", "bad"] {
                for row in row_colours(theme) {
                    assert_readable(tokens(text, theme)[0], row);
                }
            }
        }
    }

    #[test]
    fn labels_on_bars_are_readable_in_both_themes() {
        let css = |[red, green, blue]: Rgb| format!("rgb({red}, {green}, {blue})");
        for theme in THEMES {
            let [surface, ink] = ["surface", "ink"].map(|name| tokens(name, theme)[0]);
            for bar in bar_colours(theme) {
                // The flame graph has transparent bars.
                for opacity in (0..=100).map(|percent| f64::from(percent) / 100.0) {
                    let text = text_colour_on(&css(bar), opacity, &css(surface));
                    assert_readable(from_hex(&text[1..]), blend(bar, opacity, surface));
                }
            }
            for under in bar_colours(theme).into_iter().chain(row_colours(theme)) {
                assert_readable(ink, blend(surface, VEIL_OPACITY, under));
            }
        }
    }
}
