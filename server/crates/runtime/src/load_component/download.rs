//! Recognizes a URL or the address of an OCI registry in the place of a file, and names the command that downloads it.

use std::path::Path;

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::format::shell_word;
use cleave_protocol::name::file_name::wasm_stem;

/// Returns the rejection of a path that does not exist, if it is an address.
pub(super) fn address_rejection(path: &Path) -> Option<Rejection> {
    let text = path.to_str()?;
    match text.split_once("://") {
        Some(("http" | "https", _)) => Some(url_rejection(text)),
        Some(("oci" | "docker", reference)) => Some(registry_rejection(reference)),
        None if is_reference(text) => Some(registry_rejection(text)),
        _ => None,
    }
}

/// Returns true for a text such as `ghcr.io/owner/name:1.0`, unless it is rather a path with a mistake.
fn is_reference(text: &str) -> bool {
    let Some((registry, repository)) = text.split_once('/') else {
        return false;
    };
    let is_host =
        registry.starts_with(|letter: char| letter.is_ascii_alphanumeric()) && registry.contains(['.', ':']);
    is_host && !repository.is_empty() && wasm_stem(repository).is_none() && !Path::new(registry).exists()
}

fn url_rejection(url: &str) -> Rejection {
    let file = file_for(url, ['?', '#']);
    Rejection::new(
        "this is a URL, and Cleave reads only files",
        format!(
            "download it with `curl -fL {} -o {file}`, and use that file",
            shell_word(url)
        ),
    )
}

fn registry_rejection(reference: &str) -> Rejection {
    let repository = reference.rsplit('/').next().unwrap_or(reference);
    let file = file_for(repository, [':', '@']);
    Rejection::new(
        "this is the address of an OCI registry, and Cleave reads only files",
        format!(
            "download it with `wkg oci pull {} -o {file}`, and use that file; `cargo install wkg` installs the tool",
            shell_word(reference)
        ),
    )
}

/// Returns a file name for the last segment of an address, which ends before the first of `ends`.
fn file_for(address: &str, ends: [char; 2]) -> String {
    let path = address.split(ends).next().unwrap_or(address);
    let segment = path.trim_end_matches('/').rsplit('/').next().unwrap_or(path);
    HandlerName::from_file_name(segment).default_file_name()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(text: &str) -> Option<String> {
        let rejection = address_rejection(Path::new(text))?;
        rejection.remedy.split('`').nth(1).map(str::to_owned)
    }

    #[test]
    fn addresses_get_a_command_and_paths_do_not() {
        for (address, expected) in [
            (
                "oci://r.example/a/my_app:1.0",
                "wkg oci pull r.example/a/my_app:1.0 -o my-app.wasm",
            ),
            (
                "r.example/a/b@sha256:0f",
                "wkg oci pull r.example/a/b@sha256:0f -o b.wasm",
            ),
            ("localhost:5000/b", "wkg oci pull localhost:5000/b -o b.wasm"),
            (
                "https://a.example/v1/b.wasm?c=d/e&f",
                "curl -fL 'https://a.example/v1/b.wasm?c=d/e&f' -o b.wasm",
            ),
        ] {
            assert_eq!(command(address).as_deref(), Some(expected));
        }
        for path in [
            "app.wasm",
            "out/app",
            "./app",
            "../a.b/app",
            "/a.b/app",
            "v1.2/app.wasm",
        ] {
            assert_eq!(command(path), None, "{path}");
        }
    }
}
