//! File names of containers and objects: their names, with escapes for letters that a file name cannot have.

use std::ffi::OsStr;
use std::fmt::Write as _;

use cleave_protocol::url;

use super::Error;

/// Maximum length of a file name in bytes.
const FILE_NAME_BYTES_MAX: usize = 255;

/// Returns the file name of a container or an object.
pub(super) fn escape(name: &str) -> Result<String, Error> {
    let mut escaped = String::with_capacity(name.len());
    for (position, letter) in name.char_indices() {
        // Names with a dot at their start are for other files.
        let is_hidden = position == 0 && letter == '.';
        if is_hidden || matches!(letter, '/' | '%') || letter.is_ascii_control() {
            _ = write!(escaped, "%{:02X}", u32::from(letter));
        } else {
            escaped.push(letter)
        }
    }
    if (1..=FILE_NAME_BYTES_MAX).contains(&escaped.len()) {
        return Ok(escaped);
    }
    Err(Error::Refused(format!(
        "names of containers and objects have 1 to {FILE_NAME_BYTES_MAX} bytes, where `/` and `%` count three"
    )))
}

/// Returns the name of a container or an object. `None` if the file belongs to neither.
pub(super) fn unescape(file_name: &OsStr) -> Option<String> {
    let file_name = file_name.to_str()?;
    let name = url::decode_literal(file_name);
    // There is only one file name for each name.
    escape(&name)
        .is_ok_and(|escaped| escaped == file_name)
        .then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_file_name() {
        for (name, file_name) in [
            ("photo 1.jpg", "photo 1.jpg"),
            ("2026/Ä+b.jpg", "2026%2FÄ+b.jpg"),
            ("100%", "100%25"),
            ("..", "%2E."),
            ("a\0\n", "a%00%0A"),
        ] {
            assert_eq!(escape(name).unwrap(), file_name);
            assert_eq!(unescape(OsStr::new(file_name)).as_deref(), Some(name));
        }
        assert!(escape("").is_err() && escape(&"/".repeat(86)).is_err());
        assert!(escape(&"/".repeat(85)).is_ok());
        for other in [".uploads", "100%", "a%2f", "a%+1", "%41", "%É"] {
            assert_eq!(unescape(OsStr::new(other)), None, "{other}");
        }
    }
}
