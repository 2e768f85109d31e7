//! Embedded files: the web UI, the components of the demo shop and of the labs, project templates, tracers and WIT.
//!
//! The files are in the repository and listed by `build.rs`, so building Cleave needs no WASM toolchain. Those in the
//! folders of this package are stored compressed and decompressed on each use.
//!
//! Not here: serving the UI (`cleave-api`), starting the shop or the labs (`cleave demo`), rendering templates
//! (`cleave new`) and creating the files (`cargo xtask build`).

use std::borrow::Cow;

/// One embedded file.
#[derive(Debug, Clone, Copy)]
pub struct File {
    /// Path below its folder, with `/` as separator, such as `catalog.wasm` or `assets/app-0123.wasm`.
    pub path: &'static str,
    stored: Stored,
}

#[derive(Debug, Clone, Copy)]
enum Stored {
    Plain(&'static [u8]),
    Brotli(&'static [u8]),
}

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// Returns the files of the web UI: `index.html` and everything that it loads.
pub fn ui() -> &'static [File] {
    UI
}

/// Returns the components of the demo shop, named `NAME.wasm` and sorted by name.
pub fn components() -> &'static [File] {
    SHOP
}

/// Returns the components of the labs, named `NAME.wasm` and sorted by name.
pub fn labs() -> &'static [File] {
    LABS
}

/// Returns the templates of `cleave new`. The first folder of a path is the language or the kind of project.
pub fn templates() -> &'static [File] {
    TEMPLATES
}

/// Returns the tracer of `cleave record` for Python.
pub fn python_tracer() -> &'static [File] {
    PYTHON_TRACER
}

/// Returns the tracer of `cleave record` for Node.js.
pub fn node_tracer() -> &'static [File] {
    NODE_TRACER
}

/// Returns the WIT of the platform, the shop and the published standards, with the paths below `handlers/wit`.
pub fn wit() -> &'static [File] {
    WIT
}

/// Returns the configuration of the demo shop, in the format of `cleave.toml`.
pub fn demo_config() -> &'static str {
    include_str!("../../../../cleave.toml")
}

/// Returns the requests of the demo shop's visitors, in the format of `scenario.toml`.
pub fn demo_scenario() -> &'static str {
    include_str!("../../../../load/scenarios/shop.toml")
}

/// Returns true if the demo shop defines this interface, such as `shop:catalog/catalog@0.1.0`.
pub fn is_shop_interface(name: &str) -> bool {
    name.starts_with("shop:")
}

impl File {
    /// Returns the original content. Each call decompresses it again.
    pub fn bytes(&self) -> Cow<'static, [u8]> {
        match self.stored {
            Stored::Plain(bytes) => Cow::Borrowed(bytes),
            Stored::Brotli(compressed) => {
                let mut bytes = Vec::new();
                brotli_decompressor::BrotliDecompress(&mut &*compressed, &mut bytes)
                    .expect("`cargo xtask build` compressed the embedded files");
                Cow::Owned(bytes)
            }
        }
    }

    /// Returns the content of a template or WIT file.
    pub fn text(&self) -> &'static str {
        std::str::from_utf8(self.stored()).expect("templates and WIT files are text and not compressed")
    }

    /// Returns the Brotli-compressed content, if the file is stored compressed.
    pub fn brotli(&self) -> Option<&'static [u8]> {
        match self.stored {
            Stored::Plain(_) => None,
            Stored::Brotli(compressed) => Some(compressed),
        }
    }

    /// Returns the content as it is stored, compressed or not.
    pub fn stored(&self) -> &'static [u8] {
        match self.stored {
            Stored::Plain(bytes) | Stored::Brotli(bytes) => bytes,
        }
    }

    /// Creates a file that is stored as it is.
    pub const fn plain(path: &'static str, bytes: &'static [u8]) -> Self {
        Self {
            path,
            stored: Stored::Plain(bytes),
        }
    }

    /// Creates a file that is stored compressed.
    pub const fn compressed(path: &'static str, brotli: &'static [u8]) -> Self {
        Self {
            path,
            stored: Stored::Brotli(brotli),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shop_has_all_its_handlers() {
        for name in [
            "ad",
            "cart",
            "catalog",
            "checkout",
            "currency",
            "email",
            "frontend",
            "payment",
            "recommendation",
            "shipping",
        ] {
            let file = components()
                .iter()
                .find(|file| file.path == format!("{name}.wasm"))
                .unwrap_or_else(|| panic!("`{name}` is not embedded"));
            assert!(file.bytes().starts_with(b"\0asm"), "{name}");
        }
    }

    #[test]
    fn ui_has_index_and_wasm_module() {
        let document = ui().iter().find(|file| file.path == "index.html").unwrap();
        assert!(document.bytes().starts_with(b"<!doctype html>"));
        assert!(ui().iter().any(|file| file.path.ends_with(".wasm")));
    }

    #[test]
    fn the_shop_s_configuration_is_valid() {
        let config: toml::Table = demo_config().parse().unwrap();
        assert_eq!(config["ingress"]["root"].as_str(), Some("frontend"));
    }
}
