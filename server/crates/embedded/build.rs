//! Lists the files that are embedded as constants for `src/lib.rs`: web UI, demo shop, labs, project templates,
//! tracers and WIT.
//!
//! The files are in the repository. `cargo xtask build` creates those of `server/crates/embedded` again after a change of
//! their sources.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Extension of files that are stored compressed.
const BROTLI: &str = ".br";

fn main() {
    let manifest = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    println!("cargo:rerun-if-changed=build.rs");
    let mut code = String::new();
    for (name, folder, extension) in [
        ("UI", manifest.join("ui"), ""),
        ("SHOP", manifest.join("shop"), ""),
        ("LABS", manifest.join("labs"), ""),
        ("TEMPLATES", manifest.join("../../templates"), ""),
        ("PYTHON_TRACER", manifest.join("../../tracers/python"), ""),
        ("NODE_TRACER", manifest.join("../../tracers/node"), ""),
        ("WIT", manifest.join("../../../handlers/wit"), ".wit"),
    ] {
        println!("cargo:rerun-if-changed={}", folder.display());
        let mut files = Vec::new();
        // A new part does not exist until it is built. The tests notice if it is missing.
        if folder.is_dir() {
            collect(&folder, "", &mut files)
                .unwrap_or_else(|error| panic!("read {}: {error}", folder.display()));
            files.retain(|file| file.ends_with(extension) && !file.contains("__pycache__/"));
        }
        files.sort();
        constant(&mut code, name, &folder, &files);
    }
    fs::write(out.join("embedded.rs"), code).expect("write the list of embedded files");
}

/// Collects the paths of all files below a folder, relative to it.
fn collect(folder: &Path, prefix: &str, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &format!("{path}/"), files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}

fn constant(code: &mut String, name: &str, folder: &Path, files: &[String]) {
    let _ = writeln!(code, "static {name}: &[File] = &[");
    for path in files {
        let (path, stored) = match path.strip_suffix(BROTLI) {
            Some(original) => (original, "Brotli"),
            None => (path.as_str(), "Plain"),
        };
        let extension = if stored == "Brotli" { BROTLI } else { "" };
        let file = folder.join(format!("{path}{extension}")).display().to_string();
        let _ = writeln!(
            code,
            "    File {{ path: {path:?}, stored: Stored::{stored}(include_bytes!({file:?})) }},"
        );
    }
    code.push_str("];\n");
}
