//! Reads `.proto` files with their imports and comments.

use std::path::{Path, PathBuf};

use cleave_common::{file_head, text};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::{InvalidInput, invalid};
use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

/// Maximum size of one file in bytes.
pub const FILE_BYTES_MAX: u64 = 4 << 20;
/// Maximum depth of braces. The parser is recursive.
const DEPTH_MAX: usize = 32;

/// Reads a file. Its imports are searched in its folder and in the folders above, so that any of them can be the root.
pub fn read(path: &Path) -> Result<DescriptorPool, InvalidInput> {
    Ok(read_all(&[path.to_owned()], &[])?.0)
}

/// Reads several files, and searches imports in the folders `includes` first. Also returns their names in the pool.
pub fn read_all(
    paths: &[PathBuf],
    includes: &[PathBuf],
) -> Result<(DescriptorPool, Vec<String>), InvalidInput> {
    if let Some(absent) = includes.iter().find(|folder| !folder.is_dir()) {
        return Err(invalid!("`{}` is no folder", absent.display()));
    }
    let mut resolver = Resolver {
        given: Vec::new(),
        folders: includes.to_vec(),
    };
    for path in paths {
        let source = read_text(path).map_err(|error| wrong_file(path).unwrap_or(error))?;
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        resolver
            .folders
            .extend(absolute.ancestors().skip(1).map(Path::to_owned));
        let mut name = name_of(&absolute, includes);
        if resolver.given.iter().any(|other| other.name == name) {
            name = format!("{}/{name}", resolver.given.len());
        }
        resolver.given.push(Given {
            name,
            source,
            path: path.canonicalize().unwrap_or(absolute),
        });
    }
    resolver
        .compile()
        .map_err(|error| paths.iter().find_map(|path| wrong_file(path)).unwrap_or(error))
}

/// Returns the error for a file that is known to be something else.
fn wrong_file(path: &Path) -> Option<InvalidInput> {
    let wrong = FileKind::Proto.mismatch(&file_head::of_file(path))?;
    Some(invalid!("`{}`: {wrong}", path.display()))
}

/// Returns the name that protoc gives a file: its path below the first of the folders that has it.
fn name_of(path: &Path, includes: &[PathBuf]) -> String {
    let real = path.canonicalize().unwrap_or_default();
    let below = includes
        .iter()
        .find_map(|folder| real.strip_prefix(folder.canonicalize().ok()?).ok());
    let name = below.map(Path::as_os_str).or_else(|| path.file_name());
    name.unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the text of a file.
pub fn read_text(path: &Path) -> Result<String, InvalidInput> {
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
    read().map_err(|error| invalid!("cannot read `{}`: {error}", path.display()))
}

/// Compiles a text that imports at most the standard files of protobuf.
pub fn compile(name: &str, source: &str) -> Result<DescriptorPool, InvalidInput> {
    compile_all([(name.to_owned(), source.to_owned())])
}

/// Compiles texts that can also import each other. Each follows its name.
pub(crate) fn compile_all(
    files: impl IntoIterator<Item = (String, String)>,
) -> Result<DescriptorPool, InvalidInput> {
    let given = Vec::from_iter(files.into_iter().map(|(name, source)| Given {
        name,
        source,
        path: PathBuf::new(),
    }));
    Ok(Resolver {
        given,
        folders: Vec::new(),
    }
    .compile()?
    .0)
}

/// Returns descriptors as a `FileDescriptorSet`.
pub(crate) fn encode_without_comments(descriptors: &DescriptorPool) -> Vec<u8> {
    let files = descriptors
        .file_descriptor_protos()
        .map(|file| FileDescriptorProto {
            source_code_info: None,
            ..file.clone()
        });
    FileDescriptorSet {
        file: files.collect(),
    }
    .encode_to_vec()
}

/// A file that the user names.
struct Given {
    name: String,
    source: String,
    path: PathBuf,
}

struct Resolver {
    given: Vec<Given>,
    folders: Vec<PathBuf>,
}

impl Resolver {
    fn compile(self) -> Result<(DescriptorPool, Vec<String>), InvalidInput> {
        let names = Vec::from_iter(self.given.iter().map(|file| file.name.clone()));
        match Compiler::with_file_resolver(self)
            .include_source_info(true)
            .open_files(&names)
        {
            Ok(compiler) => Ok((compiler.descriptor_pool(), names)),
            // Only this format has the file, the line and the column.
            Err(error) if error.is_file_not_found() => Err(invalid!(
                "{error:?}; name the folder below which it is, with -I of `cleave wit` or `include` in cleave.toml"
            )),
            Err(error) if error.file().is_some() => Err(invalid!("{error:?}")),
            Err(error) => Err(invalid!("{error}")),
        }
    }
}

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Some(file) = self.given.iter().find(|file| file.name == name) {
            return parse(name, &file.source);
        } else if let Ok(standard) = GoogleFileResolver::new().open_file(name) {
            return Ok(standard);
        }
        let path = self
            .folders
            .iter()
            .find_map(|folder| folder.join(name).canonicalize().ok())
            .ok_or_else(|| Error::file_not_found(name))?;
        match self.given.iter().find(|file| file.path == path) {
            // Its types must not be declared a second time.
            Some(file) => parse(name, &format!("import public {:?};", file.name)),
            None => parse(name, &read_text(&path).map_err(Error::new)?),
        }
    }
}

fn parse(name: &str, source: &str) -> Result<File, Error> {
    if depth(source) > DEPTH_MAX {
        return Err(Error::new(format!(
            "`{name}` is nested more than {DEPTH_MAX} levels deep"
        )));
    }
    File::from_source(name, source).map_err(|error| {
        let has_edition = source.lines().any(|line| line.replace(' ', "").starts_with("edition="));
        let reason = "has an edition, and files with editions are not supported; write `syntax = \"proto3\";` in a copy, \
                      or let Cleave ask the service by reflection";
        if has_edition { Error::new(format!("`{name}` {reason}")) } else { error }
    })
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
        let error = |source: &str| compile("a.proto", source).unwrap_err().reason;
        assert!(error("syntax = 'proto3';\nmessage A { B b = 1; }").starts_with("a.proto:2:13"));
        assert!(error("syntax = 'proto3';\nimport 'b.proto';").contains("b.proto"));
        assert!(error("// A\nedition = \"2023\";").contains("editions are not supported"));
        assert!(error(&"message A { // }\n".repeat(100_000)).contains("nested more than 32"));
        compile("a.proto", &"// {\n/* { */".repeat(100)).unwrap();
    }
}
