//! Finds the migrations in a folder by their names.
//!
//! Each visible `.sql` file is a migration, reverts one, or is an error. None is passed over.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::Path;

use crate::Misconfiguration;

/// Maximum depth of subfolders. It ends a cycle of links.
const DEPTH_MAX: usize = 8;
/// Number of digits in a date with its time, such as `20240313170000`.
const TIME_DIGITS: usize = 14;
/// Names of a migration that has a folder of its own, as with Diesel and Prisma.
const NAMES_IN_FOLDER: [&str; 2] = ["up.sql", "migration.sql"];
const UP_WORDS: [&str; 3] = ["up", "do", "upgrade"];
const DOWN_WORDS: [&str; 5] = ["down", "undo", "downgrade", "rollback", "revert"];

/// Returns the paths of the migrations within a folder, by their numbers. Blocks.
pub(super) fn list(folder: &Path) -> Result<BTreeMap<i64, String>, Misconfiguration> {
    let mut names = Vec::new();
    find_sql_files(folder, "", &mut names)?;

    let mut migrations = BTreeMap::new();
    for name in without_down_files(names) {
        let number =
            number(&name).map_err(|error| error.about(&format!("`{}`", folder.join(&name).display())))?;
        if let Some(other) = migrations.insert(number, name.clone()) {
            return Err(Misconfiguration::new(
                format!("the migrations `{other}` and `{name}` have the same number"),
                "give a new one to the file that has not run",
            ));
        }
    }
    Ok(migrations)
}

/// Returns the key by which migrations are sorted. Only newer versions of Diesel add a counter to the time.
pub(super) fn order(name: &str, number: i64) -> (i64, i64) {
    let digits = number.to_string();
    let is_dated = name.contains('/') && starts_with_date(&digits);
    let time = digits.get(..TIME_DIGITS).filter(|_| is_dated);
    (time.and_then(|time| time.parse().ok()).unwrap_or(number), number)
}

/// Returns the part of a name behind its number, as it is recorded.
pub(super) fn description(name: &str) -> &str {
    let parts = match name.split_once('/') {
        Some((folder, _)) => folder.split_once('_'),
        None => name.split_once(['_', '-', '.']),
    };
    parts.unwrap_or_default().1.trim_end_matches(".sql")
}

/// Returns the words and numbers of a name in lower case.
pub(super) fn words(name: &str) -> Vec<String> {
    let words = name.split(|c: char| !c.is_alphanumeric());
    words
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .collect()
}

fn find_sql_files(folder: &Path, prefix: &str, names: &mut Vec<String>) -> Result<(), Misconfiguration> {
    let shown = folder.display();
    if prefix.matches('/').count() > DEPTH_MAX {
        return Err(Misconfiguration::new(
            format!("the folder `{shown}` is nested too deeply"),
            "move it away",
        ));
    }

    let unreadable = |error| format!("the folder `{shown}` cannot be read: {error}");
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || name == "lost+found" {
            continue;
        }
        if path.is_dir() {
            find_sql_files(&path, &format!("{prefix}{name}/"), names)?;
        } else if name.to_ascii_lowercase().ends_with(".sql") {
            names.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}

fn without_down_files(mut names: Vec<String>) -> Vec<String> {
    let all: HashSet<Vec<String>> = names.iter().map(|name| words(name)).collect();
    names.retain(|name| !is_down_file(name) && !reverts_another(&words(name), &all));
    names.sort();
    names
}

/// Returns true for names such as `1_a.down.sql`, `1.undo.a.sql`, `1_a/down.sql` and Flyway's `U1__a.sql`.
fn is_down_file(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_of_flyway = matches!(lower.as_bytes(), [b'u', b'0'..=b'9', ..]) && lower.contains("__");
    let mut parts = lower.split(['.', '/']);
    let is_down = |part: &str| DOWN_WORDS.contains(&part);
    let is_up = parts.clone().any(|part| UP_WORDS.contains(&part));
    is_of_flyway || lower.ends_with(".down.sql") || !is_up && parts.any(is_down)
}

/// Returns true for `1_a_down.sql` beside `1_a_up.sql` or `1_a.sql`. Alone, `1_scale_down.sql` is a migration.
fn reverts_another(words: &[String], all: &HashSet<Vec<String>>) -> bool {
    let exists_with = |index: usize, replacement: Option<&str>| {
        let mut other = words.to_vec();
        other.splice(index..=index, replacement.map(str::to_owned));
        all.contains(&other)
    };
    (0..words.len())
        .filter(|index| DOWN_WORDS.contains(&words[*index].as_str()))
        .any(|index| exists_with(index, None) || UP_WORDS.iter().any(|up| exists_with(index, Some(*up))))
}

fn number(name: &str) -> Result<i64, Misconfiguration> {
    let digits = match name.split_once('/') {
        None => name.split(['_', '-', '.']).next().unwrap_or_default().to_owned(),
        Some((folder, file)) if NAMES_IN_FOLDER.contains(&file.to_ascii_lowercase().as_str()) => {
            folder_digits(folder)
        }
        Some(_) => {
            return Err(Misconfiguration::new(
                "is in a subfolder, where it would not run",
                "move it up to the other migrations, or out of their folder",
            ));
        }
    };
    let number = digits.strip_prefix('V').unwrap_or(&digits).parse().ok();
    number.ok_or_else(|| Misconfiguration::new("has no number", "name it like `0001_create_orders.sql`"))
}

/// Returns the number in the name of a folder. A date always gets a whole time, however that is written.
fn folder_digits(folder: &str) -> String {
    let mut parts = folder.split('_').map(|part| part.replace('-', ""));
    let first = parts.next().unwrap_or_default();
    let mut time = first.clone();
    for part in parts {
        if time.len() + part.len() > TIME_DIGITS || !part.bytes().all(|byte| byte.is_ascii_digit()) {
            break;
        }
        time.push_str(&part);
    }

    // In `20_240313_a`, the number is 20.
    if first.len() >= 4 && starts_with_date(&time) {
        format!("{time:0<TIME_DIGITS$}")
    } else {
        first
    }
}

fn starts_with_date(digits: &str) -> bool {
    let pair = |index: usize| digits.get(index..index + 2)?.parse::<u8>().ok();
    matches!(
        (pair(0), pair(4), pair(6)),
        (Some(20), Some(1..=12), Some(1..=31))
    )
}
