//! Opens a page in the user's browser. The browser's output is discarded, and Ctrl-C in the terminal does not reach it.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cleave_common::console::print_line;
use tokio::process::Command;

use crate::running_nodes;

const IS_MACOS: bool = cfg!(target_os = "macos");
/// Command that opens a page in the default browser.
const OPEN_COMMAND: &str = if IS_MACOS { "open" } else { "xdg-open" };
/// Time after which a running command counts as success. It may run as long as the browser, so its exit code is ignored
/// then.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true if there is a display for a browser window.
pub(super) fn has_display() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    IS_MACOS || is_set("WAYLAND_DISPLAY") || is_set("DISPLAY")
}

/// Opens a page, or prints the reason why that is impossible.
pub async fn open(page: String) {
    if let Err(reason) = try_open(&page).await {
        print_line(&format!("cannot open a browser: {reason}; open {page} yourself"));
    }
}

async fn try_open(page: &str) -> Result<(), String> {
    if !has_display() {
        return Err("neither DISPLAY nor WAYLAND_DISPLAY is set".to_owned());
    }
    let login =
        running_nodes::write_login_page(page).map_err(|error| format!("cannot write its login: {error}"))?;
    let mut opener = Command::new(OPEN_COMMAND)
        .arg(login.as_deref().unwrap_or_else(|| Path::new(page)))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| format!("cannot run `{OPEN_COMMAND}`: {error}"))?;
    match tokio::time::timeout(OPEN_TIMEOUT, opener.wait()).await {
        Ok(Ok(status)) if !status.success() => Err(format!("`{OPEN_COMMAND}` failed ({status})")),
        _ => Ok(()),
    }
}
