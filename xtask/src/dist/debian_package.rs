//! Writes a `.deb`: an `ar` archive with a version, the control files and the files to install.
//!
//! This needs none of Debian's tools, so it works on any Linux. Files below `etc/` are configuration files, which
//! Debian keeps if the user changed them. All other files are listed in `md5sums`.

use anyhow::{Context, Result, ensure};

use super::binary::Requirements;
use super::tree::Tree;
use crate::command;

/// Revision of the package, increased when the same version is packed differently.
const REVISION: &str = "1";
pub const MAINTAINER: &str = "The Cleave contributors <cleave@example.org>";
const DESCRIPTION: &str = "\
Description: host for WebAssembly components, in one process or in many
 Cleave runs business modules, compiled to WebAssembly components, together in
 one process or apart in many, without rebuilding them, and measures what the
 difference costs. It traces every call, puts queues between modules by
 configuration, and shows all of it in a web UI.";

/// Folder of the configuration files, which Debian calls conffiles.
const CONFIGURATION: &str = "etc/";

/// Converts a version for Debian, so that a pre-release sorts before its release.
pub fn version(version: &str) -> String {
    format!("{}-{REVISION}", version.replace('-', "~"))
}

/// Packs `files`. Adds generated control files to those in `control`, which are scripts.
pub fn pack(
    files: &Tree,
    control: &Tree,
    version: &str,
    requirements: &Requirements,
    time: u64,
) -> Result<Vec<u8>> {
    let entries = files.entries()?;
    let is_conffile = |path: &str| path.starts_with(CONFIGURATION);
    let paths = entries
        .iter()
        .filter(|entry| !entry.is_folder())
        .map(|entry| entry.path.as_str());
    let (conffiles, others): (Vec<&str>, Vec<&str>) = paths.partition(|path| is_conffile(path));
    let conffiles: String = conffiles.iter().map(|path| format!("/{path}\n")).collect();
    control.add("conffiles", conffiles)?;
    let sums = command::capture_stdout(command::program("md5sum").current_dir(&files.root).args(others));
    control.add("md5sums", sums.context("checksums are made by coreutils")?)?;
    // Debian counts whole kibibytes, and one for each folder.
    let kibibytes: u64 = entries
        .iter()
        .map(|entry| entry.bytes.div_ceil(1024).max(1))
        .sum();
    control.add("control", control_file(version, requirements, kibibytes))?;
    let members = [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", control.tar_gz("./", time)?),
        ("data.tar.gz", files.tar_gz("./", time)?),
    ];
    ar(&members, time)
}

fn control_file(version: &str, requirements: &Requirements, kibibytes: u64) -> String {
    let mut depends = vec![format!("libc6 (>= {})", requirements.glibc)];
    depends.extend(requirements.packages.iter().map(|package| (*package).to_owned()));
    format!(
        "Package: cleave\nVersion: {version}\nArchitecture: {}\nMaintainer: {MAINTAINER}\nInstalled-Size: {kibibytes}\n\
         Depends: {}\nRecommends: ca-certificates\nSection: devel\nPriority: optional\n{DESCRIPTION}\n",
        requirements.debian_architecture,
        depends.join(", ")
    )
}

/// Writes an `ar` archive, as described in `deb(5)`.
fn ar(members: &[(&str, Vec<u8>)], time: u64) -> Result<Vec<u8>> {
    const NAME_BYTES_MAX: usize = 16;
    let mut archive = b"!<arch>\n".to_vec();
    for (name, content) in members {
        ensure!(
            name.len() <= NAME_BYTES_MAX,
            "`{name}` is too long for a member of an `ar`"
        );
        let header = format!(
            "{name:<16}{time:<12}{:<6}{:<6}{:<8}{:<10}`\n",
            0,
            0,
            "100644",
            content.len()
        );
        archive.extend(header.bytes());
        archive.extend(content);
        // Members begin at even offsets.
        if content.len() % 2 == 1 {
            archive.push(b'\n');
        }
    }
    Ok(archive)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_begin_at_even_places_behind_headers_of_sixty_bytes() {
        let archive = ar(&[("one", b"abc".to_vec()), ("two", b"de".to_vec())], 7).unwrap();
        let text = String::from_utf8(archive).unwrap();
        let header =
            |name: &str, bytes: &str| format!("{name:<16}7           0     0     100644  {bytes:<10}`\n");
        assert_eq!(
            text,
            format!("!<arch>\n{}abc\n{}de", header("one", "3"), header("two", "2"))
        );
        assert_eq!(header("one", "3").len(), 60);
        assert!(ar(&[("a-name-of-17-byte", Vec::new())], 0).is_err());
    }

    #[test]
    fn a_pre_release_is_older_than_its_release() {
        assert_eq!(version("0.2.0"), "0.2.0-1");
        assert_eq!(version("0.2.0-rc.1"), "0.2.0~rc.1-1");
    }
}
