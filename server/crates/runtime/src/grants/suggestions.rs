//! Suggests lines of `cleave.toml` for the imports of a component that do nothing without a grant. Pure.
//!
//! An import does not prove that the component uses it. So only the function that begins an access counts, and the files
//! and sockets of a component that imports all of WASI do not count at all.

use cleave_protocol::{Grants, HandlerName};

use crate::artifact::Artifact;
use crate::grants::ConfigSection;

const SQLITE: [&str; 2] = ["spin:sqlite/", "fermyon:spin/sqlite@"];
const POSTGRES: [&str; 2] = ["spin:postgres/", "fermyon:spin/postgres@"];
const SETTINGS: [&str; 3] = ["wasi:config/", "spin:variables/", "fermyon:spin/variables@"];
const HTTP: [&str; 2] = ["wasi:http/outgoing-handler@", "wasi:http/client@"];

/// Returns the section of a handler with the grants that it may lack, or `None` if there are none. The values are examples.
pub fn suggested_grants(artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Option<String> {
    let uses = |interfaces: &[&str]| interfaces.iter().any(|interface| artifact.uses(interface));
    let calls = |package: &str, end: &str| {
        artifact
            .imported(package)
            .any(|path| path.function.ends_with(end))
    };
    // Hardly any code creates hard links and also listens on a port, but an interpreter offers both.
    let imports_all = calls("wasi:filesystem/", ".link-at") && calls("wasi:sockets/", "listen");
    let has_folder =
        grants.temp_folder.is_some() || grants.data_folder.is_some() || !artifact.files.folders.is_empty();

    let mut lines = Vec::new();
    if uses(&HTTP) && grants.hosts.is_empty() && !grants.needs_allow {
        lines.push(r#"hosts = ["example.org"]  # to send HTTP requests"#);
    }
    if calls("wasi:sockets/", "connect") && !imports_all && grants.sockets.is_empty() && !grants.needs_allow {
        lines.push(r#"sockets = ["example.org:6379"]  # to open TCP connections"#);
    }
    if calls("wasi:filesystem/", ".open-at") && !imports_all && !has_folder {
        lines.push(r#"temp_folder = "64MiB"  # to write to /tmp; `files` gives it folders to read"#);
    }
    if uses(&["wasi:messaging/producer@"]) && !grants.allows_messages() {
        lines.push(r#"queues = ["jobs"]  # to send messages"#);
    }
    if uses(&SETTINGS) && !grants.settings {
        lines.push(r#"settings = { name = "value" }  # for the settings that it reads"#);
    }
    // These come last, because each begins another section.
    if uses(&SQLITE) && grants.databases.is_empty() {
        lines.push("databases = [\"default\"]  # to run SQL\n[database.default]");
    } else if uses(&POSTGRES) && grants.databases.is_empty() {
        lines.push(
            "databases = [\"app\"]  # to run SQL, with the name that it opens\n[database.app]\nurl = \"env:DATABASE_URL\"",
        );
    }

    let section = ConfigSection::of(handler, grants);
    (!lines.is_empty()).then(|| format!("{section}\n{}", lines.join("\n")))
}
