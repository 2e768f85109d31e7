//! Checks the current state of a page in both themes, in desktop and phone size.
//!
//! A page fails if it scrolls horizontally or is not accessible (`axe.rs`). If CLEAVE_SCREENSHOTS is `1`, pictures of it
//! are written to `target/screenshots`. Those of the documentation are written if CLEAVE_UPDATE_DOCS is `1`.

use std::path::Path;

use cleave_chromium::{Page, Theme};

use super::{axe, is_set, screenshots_dir};

pub(super) const WIDTHS: [(u32, u32); 2] = [(1280, 800), (390, 844)];

/// Device pixels per CSS pixel: sharp on dense screens, but still small files.
const SCALE_DOCS: f64 = 1.5;

pub(super) struct Gallery {
    takes_screenshots: bool,
    update_docs: bool,
}

impl Gallery {
    pub(super) fn new() -> Self {
        Self {
            takes_screenshots: is_set("CLEAVE_SCREENSHOTS"),
            update_docs: is_set("CLEAVE_UPDATE_DOCS"),
        }
    }

    /// Checks a page four times; its pictures are `NAME-THEME-WIDTH.png`. Restores the page's theme and size.
    pub(super) async fn take(&self, page: &mut Page, name: &str) {
        for (width, height) in WIDTHS {
            page.set_viewport(width, height, 1.0).await;
            for theme in [Theme::Light, Theme::Dark] {
                page.set_theme(theme).await;
                let file = format!("{name}-{}-{width}.png", theme.name());
                page.evaluate("scrollTo(0, 0)").await;
                page.wait_until_idle().await;
                if self.takes_screenshots {
                    page.screenshot(&screenshots_dir().join(&file)).await;
                }
                axe::check(page, &file).await;
            }
            let wide = page.horizontal_overflow().await;
            assert!(wide.is_empty(), "{name} scrolls sideways at {width}: {wide:#?}");
        }
        restore(page).await;
    }

    /// Replaces the pictures `NAME.png` and `NAME-dark.png` of the documentation. They must exist, because a file
    /// with another name would be shown nowhere.
    pub(super) async fn document(&self, page: &mut Page, name: &str) {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        let pictures = [(Theme::Light, ""), (Theme::Dark, "-dark")]
            .map(|(theme, suffix)| (theme, docs.join(format!("{name}{suffix}.png"))));
        for (_, file) in &pictures {
            assert!(file.exists(), "the documentation has no {}", file.display());
        }
        if !self.update_docs {
            return;
        }
        page.set_viewport(WIDTHS[0].0, WIDTHS[0].1, SCALE_DOCS).await;
        for (theme, file) in pictures {
            page.set_theme(theme).await;
            page.screenshot(&file).await;
        }
        restore(page).await;
    }
}

/// Restores the theme and the size. Waits until nothing moves, because the map gets a new layout after each resize. A
/// click before that would miss its element.
async fn restore(page: &mut Page) {
    page.set_theme(Theme::Light).await;
    page.set_viewport(WIDTHS[0].0, WIDTHS[0].1, 1.0).await;
    page.wait_until_idle().await;
}
