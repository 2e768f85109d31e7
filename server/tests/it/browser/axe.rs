//! Accessibility check with axe-core: no page may have serious problems for users of screen readers or keyboards.
//!
//! `cargo xtask test` fetches this third-party script and sets its path in CLEAVE_AXE. If it cannot, it sets an
//! empty path and reports the check as skipped.

use cleave_chromium::Page;

/// Adds serious and critical findings to the problems of the page, so that one test run reports all of them.
pub(super) async fn check(page: &mut Page, what: &str) {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/axe/package/axe.min.js");
    let file = std::env::var_os("CLEAVE_AXE").unwrap_or_else(|| default.into());
    if file.is_empty() {
        return;
    }
    let script = std::fs::read_to_string(&file).expect("`cargo xtask test` has fetched axe-core");
    page.evaluate(&format!("window.axe ? 0 : (() => {{ {script}\n; return 0 }})()"))
        .await;
    let found = page
        .evaluate(
            "axe.run(document, { resultTypes: ['violations'] }).then(result => result.violations
                .filter(one => one.impact === 'serious' || one.impact === 'critical')
                .map(one => `${one.id}: ${one.help}: ` + one.nodes.slice(0, 4)
                    .map(node => node.target.join(' ') + ' ' + (node.any[0]?.message ?? '')).join(' | ')))",
        )
        .await;
    let found: Vec<String> = serde_json::from_value(found).expect("a list");
    for one in found {
        page.add_console_error(format!("{what}: {one}"));
    }
}
