//! Derives the name of a handler from the name of its file. Pure.
//!
//! State, queues and grants belong to that name, so the result for a file name must never change.

use super::{HandlerName, RESERVED, is_plain};

const EXTENSION: &str = ".wasm";
/// Beginning of a name that would otherwise be reserved, or not begin with a letter.
const PREFIX: &str = "handler";
/// Maximum length of the part that comes from the file name. The prefix, the checksum and a replica's number fit beside it.
const WORDS_BYTES_MAX: usize = 40;
/// Latin letters in lower case, with their spelling in ASCII.
const SPELLINGS: [(&str, &str); 20] = [
    ("àáâãäåāăą", "a"),
    ("æ", "ae"),
    ("çćč", "c"),
    ("ďđ", "d"),
    ("èéêëēėęě", "e"),
    ("ğ", "g"),
    ("ìíîïīı", "i"),
    ("ł", "l"),
    ("ñńň", "n"),
    ("òóôõöøōő", "o"),
    ("œ", "oe"),
    ("ř", "r"),
    ("śşšș", "s"),
    ("ß", "ss"),
    ("ťț", "t"),
    ("ùúûüūůű", "u"),
    ("ýÿ", "y"),
    ("źżž", "z"),
    ("ð", "d"),
    ("þ", "th"),
];

impl HandlerName {
    /// Returns the name of the handler in a file: `my-app` for `my_app.wasm`. It is never reserved.
    ///
    /// A valid name stays as it is. If letters are lost, because they are not Latin or too many, a checksum keeps
    /// different files apart.
    pub fn from_file_name(file_name: &str) -> Self {
        let stem = wasm_stem(file_name).unwrap_or(file_name);
        if is_plain(stem) && !RESERVED.contains(&stem) {
            return Self(stem.into());
        }

        let spelled = spell_in_ascii(stem);
        let words = spelled.split(|letter: char| !letter.is_ascii_alphanumeric());
        let words = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
        let kept = words[..words.len().min(WORDS_BYTES_MAX)].trim_end_matches('-');

        let mut parts = Vec::new();
        if !is_plain(kept) || RESERVED.contains(&kept) {
            parts.push(PREFIX.to_owned());
        }
        if !kept.is_empty() {
            parts.push(kept.to_owned());
        }
        if kept.is_empty() || kept != words || !spelled.is_ascii() {
            parts.push(format!("{:08x}", checksum(stem)));
        }
        Self(parts.join("-").into())
    }

    /// Returns `NAME.wasm`, the file that a new handler gets when it is uploaded.
    pub fn default_file_name(&self) -> String {
        format!("{self}{EXTENSION}")
    }
}

/// Returns a file name without its `.wasm`, which can have capital letters. Returns `None` for other extensions.
pub fn wasm_stem(file_name: &str) -> Option<&str> {
    let (stem, extension) = file_name.split_at_checked(file_name.len().checked_sub(EXTENSION.len())?)?;
    extension.eq_ignore_ascii_case(EXTENSION).then_some(stem)
}

/// Returns the text in lower case, and its Latin letters without accents.
fn spell_in_ascii(text: &str) -> String {
    let mut spelled = String::new();
    for letter in text.chars().flat_map(char::to_lowercase) {
        match SPELLINGS.iter().find(|(letters, _)| letters.contains(letter)) {
            Some((_, spelling)) => spelled.push_str(spelling),
            // Files from macOS have accents as characters of their own.
            None if ('\u{300}'..='\u{36f}').contains(&letter) => {}
            None => spelled.push(letter),
        }
    }
    spelled
}

/// Returns the FNV-1a hash, which is the same on all machines and in all versions.
fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_readable_and_never_change() {
        for (file, name) in [
            ("cart.wasm", "cart"),
            ("cart", "cart"),
            ("a--b-.wasm", "a--b-"),
            ("my_app.wasm", "my-app"),
            ("calculator.composed.wasm", "calculator-composed"),
            ("My App (1).WASM", "my-app-1"),
            ("Käse.wasm", "kase"),
            ("Ka\u{308}se.wasm", "kase"),
            ("2048.wasm", "handler-2048"),
            ("Queue.wasm", "handler-queue"),
            ("db:orders.wasm", "db-orders"),
            ("订单.wasm", "handler-055338a0"),
            ("订单_v2.wasm", "v2-bc8b18c9"),
            (".wasm", "handler-811c9dc5"),
        ] {
            assert_eq!(HandlerName::from_file_name(file).as_str(), name, "{file}");
        }
    }

    #[test]
    fn files_that_differ_in_lost_letters_get_different_names() {
        let long = |end: &str| format!("{}{end}.wasm", "x".repeat(200));
        for (one, other) in [("订单.wasm", "库存.wasm"), (&long("a"), &long("b"))] {
            assert_ne!(
                HandlerName::from_file_name(one),
                HandlerName::from_file_name(other)
            );
        }
    }

    proptest! {
        #[test]
        fn every_name_can_be_deployed_and_names_its_own_file(file in "(\\PC{0,80}|[a-zA-Z0-9_. -]{0,80})(\\.wasm)?") {
            let name = HandlerName::from_file_name(&file);
            prop_assert!(is_plain(name.as_str()) && !name.is_reserved());
            prop_assert_eq!(HandlerName::from_file_name(&name.default_file_name()), name);
        }
    }
}
