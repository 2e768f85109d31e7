//! HTML page of the UI, with the links in its template replaced by asset paths.
//!
//! The page has no inline scripts or styles, because the content security policy forbids them. It preloads all files
//! that are needed first. The build fails if a font that a style names is missing.

use std::path::Path;

use anyhow::{Context, Result};

use super::assets::{Files, add_asset, read, read_text};

/// Replaces each `href` and `src` that names a file beside the template by the path of its asset.
pub fn link_assets(template: &str, source: &Path, files: &mut Files) -> Result<String> {
    let mut page = String::with_capacity(template.len());
    let mut rest = template;
    while let Some((before, value, after)) = next_link(rest) {
        page.push_str(before);
        let file = source.join(value.trim_start_matches('/'));
        if !value.is_empty() && file.is_file() {
            let name = file
                .file_name()
                .context("read a linked file's name")?
                .to_string_lossy()
                .into_owned();
            page.push('/');
            let bytes = if name.ends_with(".css") {
                link_fonts(&file, source, files)?
            } else {
                read(&file)?
            };
            page.push_str(&add_asset(files, &name, bytes));
        } else {
            page.push_str(value);
        }
        rest = after;
    }
    page.push_str(rest);
    Ok(page)
}

/// Returns a stylesheet in which each `url("/…")` of a local file is replaced by the path of its asset.
fn link_fonts(style: &Path, source: &Path, files: &mut Files) -> Result<Vec<u8>> {
    const URL_PREFIX: &str = "url(\"/";
    let text = read_text(style)?;
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some((before, after)) = rest.split_once(URL_PREFIX) {
        let (path, after) = after
            .split_once('"')
            .with_context(|| format!("find the end of a `url` in {}", style.display()))?;
        let name = path.rsplit('/').next().unwrap_or(path);
        let asset = add_asset(files, name, read(&source.join(path))?);
        out.push_str(before);
        out.push_str(&format!("{URL_PREFIX}{asset}\""));
        rest = after;
    }
    out.push_str(rest);
    Ok(out.into_bytes())
}

/// Splits the text at the next link. Returns the text up to the opening quote, the link, and the rest from the closing
/// quote.
fn next_link(text: &str) -> Option<(&str, &str, &str)> {
    let starts = [" href=\"", " src=\""].map(|attribute| text.find(attribute).map(|at| at + attribute.len()));
    let start = starts.into_iter().flatten().min()?;
    let length = text[start..].find('"')?;
    Some((
        &text[..start],
        &text[start..start + length],
        &text[start + length..],
    ))
}

/// Inserts the boot script before `</head>`, and preload links for all files that it needs.
pub fn add_boot_script(page: &str, boot: &str, script: &str, wasm: &str) -> Result<String> {
    let (head, body) = page
        .split_once("</head>")
        .context("find `</head>` in web-ui/index.html")?;
    Ok(format!(
        "{head}<link rel=\"preload\" href=\"/{wasm}\" as=\"fetch\" type=\"application/wasm\" crossorigin>\n\
         <link rel=\"modulepreload\" href=\"/{script}\">\n\
         <script type=\"module\" src=\"/{boot}\"></script>\n</head>{body}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_files_become_assets() {
        let folder = tempfile::tempdir().unwrap();
        let source = folder.path();
        std::fs::create_dir_all(source.join("style")).unwrap();
        std::fs::write(source.join("style/base.css"), "body{}").unwrap();
        let template =
            "<link rel=\"stylesheet\" href=\"/style/base.css\"><a href=\"/traces\">x</a><img src=\"\">";
        let mut files = Files::new();
        let page = link_assets(template, source, &mut files).unwrap();
        let asset = files.keys().next().unwrap();
        assert_eq!(files.len(), 1);
        assert_eq!(
            page,
            format!("<link rel=\"stylesheet\" href=\"/{asset}\"><a href=\"/traces\">x</a><img src=\"\">")
        );
    }

    #[test]
    fn a_font_has_one_asset_wherever_it_is_linked() {
        let folder = tempfile::tempdir().unwrap();
        let source = folder.path();
        std::fs::write(source.join("a.woff2"), [1, 2]).unwrap();
        std::fs::write(
            source.join("a.css"),
            "x { src: url(\"/a.woff2\") y; b: url(data:z) }",
        )
        .unwrap();
        let template = "<link rel=\"preload\" href=\"/a.woff2\"><link href=\"/a.css\">";
        let mut files = Files::new();
        let page = link_assets(template, source, &mut files).unwrap();
        std::fs::write(source.join("a.css"), "x { src: url(\"/gone.woff2\") }").unwrap();
        let broken = link_assets(template, source, &mut Files::new());
        // One file of each type. They are sorted by hash.
        assert_eq!(files.len(), 2);
        let of = |extension: &str| files.keys().find(|name| name.ends_with(extension)).unwrap();
        let style = of(".css");
        let font = of(".woff2");
        assert!(page.contains(font) && page.contains(style), "{page}");
        let style = String::from_utf8(files[style].clone()).unwrap();
        assert_eq!(style, format!("x {{ src: url(\"/{font}\") y; b: url(data:z) }}"));
        assert!(broken.is_err(), "a font that no longer exists is no silent gap");
    }

    #[test]
    fn the_page_starts_the_module_without_an_inline_script() {
        let page = add_boot_script(
            "<head><title>t</title></head><body></body>",
            "assets/b.js",
            "assets/a.js",
            "assets/a.wasm",
        )
        .unwrap();
        assert!(
            page.contains("<script type=\"module\" src=\"/assets/b.js\"></script>\n</head><body>"),
            "{page}"
        );
        assert!(add_boot_script("<body></body>", "b", "a", "w").is_err());
    }
}
