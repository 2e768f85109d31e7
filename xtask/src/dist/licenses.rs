//! Collects the licences of third-party software in one text. Each licence appears once, below the packages that use
//! it.
//!
//! Licence files of a package are included, also those of code that it bundles. A package without files gets the
//! standard text of its SPDX expression and the names of its authors. If there is no such text either, this is an
//! error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::dependencies::Dependency;
use crate::project::read_text;

/// Beginnings of the names of licence and notice files.
const NOTICES: [&str; 7] = [
    "license",
    "licence",
    "copying",
    "copyright",
    "notice",
    "unlicense",
    "ofl-",
];
const RULE: &str = "================================================================================";

/// Licence texts with their users. Texts that differ only in white space are the same.
#[derive(Default)]
pub struct Licenses {
    groups: BTreeMap<String, Group>,
}

struct Group {
    text: String,
    users: BTreeSet<String>,
}

/// Standard texts for packages without licence files.
pub struct StandardTexts {
    texts: BTreeMap<&'static str, String>,
}

impl Licenses {
    pub fn add(&mut self, user: &str, text: &str) {
        let key: Vec<&str> = text.split_whitespace().collect();
        let group = self.groups.entry(key.join(" ")).or_insert_with(|| Group {
            text: text
                .lines()
                .map(str::trim_end)
                .collect::<Vec<_>>()
                .join("\n")
                .trim_matches('\n')
                .to_owned(),
            users: BTreeSet::new(),
        });
        group.users.insert(user.to_owned());
    }

    /// Adds every licence and notice file of a folder, and returns their number.
    pub fn add_folder(&mut self, user: &str, folder: &Path) -> Result<usize> {
        let texts =
            notices(folder, false).with_context(|| format!("read licences in {}", folder.display()))?;
        for text in &texts {
            self.add(user, text);
        }
        Ok(texts.len())
    }

    pub fn add_dependency(&mut self, dependency: &Dependency, standard: &StandardTexts) -> Result<()> {
        let Dependency {
            name,
            version,
            license,
            authors,
            folder,
        } = dependency;
        let user = format!("{name} {version} ({license})");
        if self.add_folder(&user, folder)? > 0 {
            return Ok(());
        }
        let authors = match authors.as_slice() {
            [] => format!("the authors of {name}"),
            authors => authors.join(", "),
        };
        let texts = standard
            .texts_for(license)
            .with_context(|| format!("{name} {version} has no licence file"))?;
        for text in texts {
            self.add(&format!("{user}, copyright: {authors}"), text);
        }
        Ok(())
    }

    /// Returns the complete text. Licences with the most users come first.
    pub fn text(&self) -> String {
        let mut groups: Vec<&Group> = self.groups.values().collect();
        groups.sort_by_key(|group| (std::cmp::Reverse(group.users.len()), &group.users));
        let mut text = String::from(
            "Cleave contains third-party software and fonts. Each licence applies to the packages that are listed above it.\n",
        );
        for group in groups {
            let users: Vec<&str> = group.users.iter().map(String::as_str).collect();
            text.push_str(&format!(
                "\n{RULE}\n{}\n{RULE}\n\n{}\n",
                users.join("\n"),
                group.text
            ));
        }
        text
    }
}

impl StandardTexts {
    /// Reads the texts in `packaging/licenses` and the two licences of this project.
    pub fn read(root: &Path) -> Result<Self> {
        let read = |path: &str| read_text(&root.join(path));
        let mit = read("LICENSE-MIT")?;
        let apache = read("LICENSE-APACHE")?;
        let exception = read("packaging/licenses/LLVM-exception.txt")?;
        let bsd = read("packaging/licenses/BSD-3-Clause.txt")?;
        // The copyright lines are above the text.
        let mit: Vec<&str> = mit
            .lines()
            .filter(|line| !line.starts_with("Copyright"))
            .collect();
        let texts = BTreeMap::from([
            ("MIT", mit.join("\n")),
            ("Apache-2.0 WITH LLVM-exception", format!("{apache}\n{exception}")),
            ("Apache-2.0", apache),
            ("BSD-3-Clause", bsd),
        ]);
        Ok(Self { texts })
    }

    /// Returns the texts of the first alternative with known texts only: `MIT/Apache-2.0`, `(MIT OR Zlib) AND ISC`.
    fn texts_for(&self, expression: &str) -> Result<Vec<&str>> {
        let expression = expression.replace('/', " OR ");
        let mut texts = Vec::new();
        for part in expression.split(" AND ") {
            let mut choices = part.split(" OR ").map(|name| name.trim_matches(['(', ')', ' ']));
            match choices.find_map(|name| self.texts.get(name)) {
                Some(text) => texts.push(text.as_str()),
                None => bail!(
                    "packaging/licenses has no text for `{part}`: add it, and its name to dist/licenses.rs"
                ),
            }
        }
        Ok(texts)
    }
}

/// Returns the licence and notice files in a folder and its subfolders. In a folder `LICENSES`, all files count.
fn notices(folder: &Path, all: bool) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    let mut entries = fs::read_dir(folder)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let kind = entry.file_type()?;
        if kind.is_dir() {
            texts.extend(notices(&entry.path(), all || name == "licenses")?);
        } else if kind.is_file() && (all || is_notice(&name)) && !name.ends_with(".rs") {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(texts)
}

fn is_notice(name: &str) -> bool {
    NOTICES.iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dependency(license: &str, folder: &Path) -> Dependency {
        Dependency {
            name: "kettle".into(),
            version: "1.2.3".into(),
            license: license.into(),
            authors: vec!["Robin Thimble".into()],
            folder: folder.to_path_buf(),
        }
    }

    fn standard() -> StandardTexts {
        StandardTexts {
            texts: BTreeMap::from([("MIT", "be free".to_owned()), ("ISC", "be brief".to_owned())]),
        }
    }

    #[test]
    fn groups_packages_with_equal_texts() {
        let mut licenses = Licenses::default();
        licenses.add("b", "Do  as\nyou like.\n");
        licenses.add("c", "Ask first.");
        licenses.add("a", "Do as you\n like.");
        let text = licenses.text();
        assert_eq!(text.matches("you like").count(), 1, "{text}");
        assert!(
            text.contains(&format!("{RULE}\na\nb\n{RULE}\n\nDo  as\nyou like.\n")),
            "{text}"
        );
        assert!(text.find("you like") < text.find("Ask first"));
    }

    #[test]
    fn a_package_brings_its_files_or_gets_the_standard_text() {
        let folder = std::env::temp_dir().join(format!("xtask-licenses-{}", std::process::id()));
        fs::create_dir_all(folder.join("LICENSES")).unwrap();
        let mut licenses = Licenses::default();
        licenses
            .add_dependency(&dependency("MIT/Zlib", &folder), &standard())
            .unwrap();
        let text = licenses.text();
        assert!(
            text.contains("kettle 1.2.3 (MIT/Zlib), copyright: Robin Thimble") && text.contains("be free"),
            "{text}"
        );

        fs::write(folder.join("license.rs"), "no text").unwrap();
        assert!(
            licenses
                .add_dependency(&dependency("Zlib", &folder), &standard())
                .is_err()
        );
        fs::write(folder.join("LICENSES/Zlib.txt"), "do not lie").unwrap();
        licenses
            .add_dependency(&dependency("Zlib", &folder), &standard())
            .unwrap();
        assert!(licenses.text().contains("do not lie") && !licenses.text().contains("no text"));
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn every_part_of_an_expression_needs_a_text() {
        let standard = standard();
        assert_eq!(
            standard.texts_for("(Zlib OR MIT) AND ISC").unwrap(),
            ["be free", "be brief"]
        );
        assert!(standard.texts_for("MIT AND Zlib").is_err());
    }
}
