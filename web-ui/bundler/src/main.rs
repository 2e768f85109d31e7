//! `cleave-ui-bundler`: turns the compiled web UI into the files that the server embeds.
//!
//! The output folder holds `index.html` and `assets/`. Asset names contain a hash of the content, so browsers can cache
//! them forever. The same input gives the same bytes. Unchanged files are not written again, and obsolete files are
//! removed.
//!
//! Not here: compiling the module (`cargo xtask build --ui`), and serving the files (`server/crates/api/src/assets.rs`).
#![expect(
    clippy::print_stdout,
    reason = "a command line tool: its output is its result"
)]
#![expect(
    clippy::print_stderr,
    reason = "a command line tool: problems go to standard error"
)]

mod assets;
mod document;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use wasm_bindgen_cli_support::Bindgen;

use self::assets::{DOCUMENT, Files, add_asset, file_name, read, read_text};

const USAGE: &str = "\
cleave-ui-bundler: make the files of the web UI that the server embeds

Usage: cleave-ui-bundler MODULE SOURCES OUTPUT

  MODULE    The package `web-ui`, compiled to WebAssembly and not yet bound to JavaScript
  SOURCES   The folder with index.html, boot.js, and the styles, fonts and scripts that they name
  OUTPUT    The folder to write; whatever else is in it is removed

`cargo xtask build --ui` compiles the module and runs this.";

/// Exit code for wrong usage, as in all of Cleave's programs.
const EXIT_USAGE: u8 = 2;

/// Script that starts the module, and the names that it imports.
const BOOT: &str = "boot.js";
const SCRIPT: &str = "app.js";
const MODULE: &str = "app.wasm";

fn main() -> ExitCode {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    if arguments.iter().any(|argument| is_help(argument)) {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let [module, sources, output] = arguments.as_slice() else {
        eprintln!(
            "error: 3 arguments are needed, got {}\n\n{USAGE}",
            arguments.len()
        );
        return ExitCode::from(EXIT_USAGE);
    };
    match bundle(module, sources, output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn is_help(argument: &Path) -> bool {
    ["--help", "-h"].iter().any(|flag| argument == Path::new(flag))
}

fn bundle(module: &Path, sources: &Path, output: &Path) -> Result<()> {
    // All other files in the output folder are removed. This check protects a folder that was named by mistake.
    ensure!(
        assets::may_be_replaced(output)?,
        "{} holds more than {DOCUMENT} and assets/: name a folder that only this program writes",
        output.display()
    );
    let mut files = Files::new();
    let (script, wasm) = run_wasm_bindgen(&mut files, read(module)?)?;
    let boot = link_boot(&read_text(&sources.join(BOOT))?, &script, &wasm)?;
    let boot = add_asset(&mut files, BOOT, boot.into_bytes());
    let page = document::link_assets(&read_text(&sources.join(DOCUMENT))?, sources, &mut files)?;
    let page = document::add_boot_script(&page, &boot, &script, &wasm)?;
    files.insert(DOCUMENT.to_owned(), page.into_bytes());
    let compressed = assets::compress(&files)?;
    for (path, bytes) in &compressed {
        let kilobytes = bytes.len() as f64 / 1000.0;
        println!("      {path:<44} {kilobytes:>8.1} KB");
    }
    assets::write(output, &compressed)
}

/// Generates the JavaScript bindings. Returns the paths of the script and of the processed module.
fn run_wasm_bindgen(files: &mut Files, module: Vec<u8>) -> Result<(String, String)> {
    let mut bindgen = Bindgen::new();
    let bindgen = bindgen
        .input_bytes("app", module)
        .out_name("app")
        .typescript(false)
        .omit_default_module_path(true)
        .remove_name_section(true)
        .remove_producers_section(true);
    let mut bound = bindgen
        .web(true)
        .and_then(Bindgen::generate_output)
        .context("bind the web UI to JavaScript")?;
    // Crates without JavaScript files are listed too.
    let has_snippets = bound.snippets().values().any(|scripts| !scripts.is_empty());
    ensure!(
        !has_snippets && bound.local_modules().is_empty(),
        "a dependency of the web UI brings JavaScript files, which are not bundled"
    );
    let script = add_asset(files, SCRIPT, bound.js().as_bytes().to_vec());
    let wasm = add_asset(files, MODULE, bound.wasm_mut().emit_wasm());
    Ok((script, wasm))
}

/// Returns the boot script with the asset names of the files that it loads.
fn link_boot(boot: &str, script: &str, wasm: &str) -> Result<String> {
    let mut boot = boot.to_owned();
    for (name, path) in [(SCRIPT, script), (MODULE, wasm)] {
        let named = format!("\"./{name}\"");
        ensure!(boot.contains(&named), "{BOOT} does not name {named}");
        boot = boot.replace(&named, &format!("\"./{}\"", file_name(path)));
    }
    Ok(boot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_script_names_the_files_beside_it() {
        let boot = "import(\"./app.js\"); new URL(\"./app.wasm\", import.meta.url)";
        assert_eq!(
            link_boot(boot, "assets/app-1.js", "assets/app-2.wasm").unwrap(),
            "import(\"./app-1.js\"); new URL(\"./app-2.wasm\", import.meta.url)"
        );
        let error = link_boot("import(\"./app.js\")", "assets/app-1.js", "assets/app-2.wasm");
        assert!(error.unwrap_err().to_string().contains("app.wasm"));
    }

    #[test]
    fn rejects_invalid_module() {
        let folder = tempfile::tempdir().unwrap();
        let module = folder.path().join("app.wasm");
        std::fs::write(&module, "text").unwrap();
        let output = folder.path().join("output");
        let error = bundle(&module, folder.path(), &output).unwrap_err().to_string();
        assert!(error.contains("bind the web UI"), "{error}");
        assert!(!output.exists());
    }

    #[test]
    fn refuses_folder_with_other_files() {
        // The source folder also contains an HTML file.
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("index.html"), "text").unwrap();
        std::fs::write(folder.path().join("boot.js"), "text").unwrap();
        let error = bundle(Path::new("app.wasm"), folder.path(), folder.path()).unwrap_err();
        assert!(error.to_string().contains("only this program writes"), "{error}");
        assert!(folder.path().join("boot.js").exists());
    }
}
