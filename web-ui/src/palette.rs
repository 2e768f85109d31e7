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

/// Returns the text colour with the higher contrast ratio (WCAG 2.2, "relative luminance"): white or nearly black. The
/// background is `fill` with an opacity from 0 to 1 over `surface`. Colours have the form `rgb(12, 166, 120)`, as the
/// browser computes them.
pub fn text_colour_on(fill: &str, opacity: f64, surface: &str) -> &'static str {
    const LIGHT: &str = "#ffffff";
    const DARK: &str = "#14171c";
    const DARK_LUMINANCE: f64 = 0.008;
    let Some(fill) = parse_rgb(fill) else { return LIGHT };
    let under = parse_rgb(surface).unwrap_or(fill);
    let linear = |channel: f64| {
        let share = channel / 255.0;
        if share <= 0.04045 {
            share / 12.92
        } else {
            ((share + 0.055) / 1.055).powf(2.4)
        }
    };
    let seen = |at: usize| linear(fill[at] * opacity + under[at] * (1.0 - opacity));
    let luminance = 0.2126 * seen(0) + 0.7152 * seen(1) + 0.0722 * seen(2);
    let ratio = |a: f64, b: f64| (a.max(b) + 0.05) / (a.min(b) + 0.05);
    if ratio(1.0, luminance) >= ratio(DARK_LUMINANCE, luminance) {
        LIGHT
    } else {
        DARK
    }
}

/// Parses `rgb(…)` or `rgba(…)` to red, green and blue.
fn parse_rgb(colour: &str) -> Option<[f64; 3]> {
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
        assert_eq!(text_colour_on("rgb(184, 182, 172)", 1.0, white), "#14171c");
        assert_eq!(text_colour_on("rgb(116, 184, 22)", 0.62, white), "#14171c");
        // A transparent colour is light over white, but dark over black.
        assert_eq!(text_colour_on("rgb(91, 108, 255)", 0.3, white), "#14171c");
        assert_eq!(text_colour_on("rgba(91 108 255 / 1)", 0.3, black), "#ffffff");
        assert_eq!(text_colour_on("", 1.0, ""), "#ffffff");
    }
}
