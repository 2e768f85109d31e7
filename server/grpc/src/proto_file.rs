//! Reads `.proto` files with their imports and comments.

use std::path::{Path, PathBuf};

use cleave_core::text;
use prost_reflect::DescriptorPool;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

/// Maximum size of one file in bytes.
pub const FILE_BYTES_MAX: u64 = 4 << 20;
/// Maximum depth of braces. The parser is recursive.
const DEPTH_MAX: usize = 32;

/// Reads a file. Its imports are searched in its folder and in the folders above, so that any of them can be the root.
pub fn read(path: &Path) -> Result<DescriptorPool, String> {
    let source = read_text(path)?;
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    compile_in(
        &name,
        &source,
        path.ancestors().skip(1).map(Path::to_owned).collect(),
    )
}

/// Returns the text of a file.
pub fn read_text(path: &Path) -> Result<String, String> {
    let read = || {
        // Opening a named pipe would block.
        if !path.metadata().map_err(text::Error::Read)?.is_file() {
            return Err(text::Error::Read(std::io::Error::other("it is not a file")));
        }
        text::read(
            std::fs::File::open(path).map_err(text::Error::Read)?,
            FILE_BYTES_MAX,
        )
    };
    read().map_err(|error| format!("cannot read `{}`: {error}", path.display()))
}

/// Compiles a text that imports at most the standard files of protobuf.
pub fn compile(name: &str, source: &str) -> Result<DescriptorPool, String> {
    compile_in(name, source, Vec::new())
}

fn compile_in(name: &str, source: &str, folders: Vec<PathBuf>) -> Result<DescriptorPool, String> {
    let mut compiler = Compiler::with_file_resolver(Resolver {
        name: name.to_owned(),
        source: source.to_owned(),
        folders,
    });
    match compiler.include_source_info(true).open_file(name) {
        Ok(compiler) => Ok(compiler.descriptor_pool()),
        // Only this format has the file, the line and the column.
        Err(error) if error.is_file_not_found() => Err(format!(
            "{error:?}; put it below the folder of `{name}`, or below a folder above that"
        )),
        Err(error) if error.file().is_some() => Err(format!("{error:?}")),
        Err(error) => Err(error.to_string()),
    }
}

struct Resolver {
    name: String,
    source: String,
    folders: Vec<PathBuf>,
}

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        let mut paths = self.folders.iter().map(|folder| folder.join(name));
        if name == self.name {
            parse(name, &self.source)
        } else if let Ok(standard) = GoogleFileResolver::new().open_file(name) {
            Ok(standard)
        } else {
            let path = paths
                .find(|path| path.exists())
                .ok_or_else(|| Error::file_not_found(name))?;
            parse(name, &read_text(&path).map_err(Error::new)?)
        }
    }
}

fn parse(name: &str, source: &str) -> Result<File, Error> {
    if depth(source) > DEPTH_MAX {
        return Err(Error::new(format!(
            "`{name}` is nested more than {DEPTH_MAX} levels deep"
        )));
    }
    File::from_source(name, source)
}

/// Returns the greatest depth of braces outside of comments and strings.
fn depth(source: &str) -> usize {
    let mut rest = source.as_bytes();
    let mut depth = 0_usize;
    let mut deepest = 0;
    // The end of the comment or string that is being skipped.
    let mut end: &[u8] = b"";
    while !rest.is_empty() {
        let mut length = 1;
        match (end, rest) {
            (b"\"" | b"'", [b'\\', _, ..]) => length = 2,
            ([_, ..], _) if rest.starts_with(end) => (length, end) = (end.len(), b""),
            ([], [b'/', b'/', ..]) => end = b"\n",
            ([], [b'/', b'*', ..]) => (length, end) = (2, b"*/"),
            ([], [b'"' | b'\'', ..]) => end = &rest[..1],
            ([], [b'{' | b'<' | b'[', ..]) => depth += 1,
            ([], [b'}' | b'>' | b']', ..]) => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
        rest = &rest[length..];
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_are_found_from_any_root_and_in_any_encoding() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("acme/v1");
        std::fs::create_dir_all(&folder).unwrap();
        let money = "\u{feff}syntax = \"proto3\";\r\n// 钱\r\nmessage Money { int64 units = 1; }\r\n";
        let utf_16: Vec<u8> = money.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(folder.join("money.proto"), utf_16).unwrap();
        let main = "syntax = 'proto3'; import 'acme/v1/money.proto'; import 'google/protobuf/empty.proto';
            service Bank { rpc Total(google.protobuf.Empty) returns (Money); }";
        std::fs::write(folder.join("bank.proto"), main).unwrap();
        let descriptors = read(&folder.join("bank.proto")).unwrap();
        assert!(descriptors.get_message_by_name("Money").is_some());
    }

    #[test]
    fn errors_name_the_place() {
        let error = |source: &str| compile("a.proto", source).unwrap_err();
        assert!(error("syntax = 'proto3';\nmessage A { B b = 1; }").starts_with("a.proto:2:13"));
        assert!(error("syntax = 'proto3';\nimport 'b.proto';").contains("b.proto"));
        assert!(error(&"message A { // }\n".repeat(100_000)).contains("nested more than 32"));
        compile("a.proto", &"// {\n/* { */".repeat(100)).unwrap();
    }
}
