//! Reads files with certificates and keys.

use std::path::Path;

use cleave_protocol::{InvalidInput, invalid};

/// Reads the file of a setting. The error lacks its name, because a key may have been written in its place.
pub fn read_pem(setting: &str, path: &Path) -> Result<Vec<u8>, InvalidInput> {
    let failed = |reason: &str| invalid!("the file of `{setting}` in the URL cannot be read: {reason}");
    let pem = ascii_only(&std::fs::read(path).map_err(|error| failed(&error.to_string()))?);
    if String::from_utf8_lossy(&pem).contains("-----BEGIN ") {
        return Ok(pem);
    }
    Err(failed("it is not in the format PEM"))
}

/// Returns the bytes that matter in a PEM file, which are ASCII. So its encoding and that of its comments need not be known.
pub fn ascii_only(file: &[u8]) -> Vec<u8> {
    file.iter()
        .copied()
        .filter(|byte| (1..128).contains(byte))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_is_read_as_windows_saves_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = "-----BEGIN A-----\r\n";
        let marked = format!("\u{feff}{pem}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [marked.into_bytes(), utf16] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(read_pem("ca", file.path()).unwrap(), pem.as_bytes());
        }
        std::fs::write(&file, "text").unwrap();
        assert!(
            read_pem("ca", file.path())
                .unwrap_err()
                .reason
                .contains("format PEM")
        );
    }
}
