//! The commands of the guests `files` and `files-async`. A file is written as `FOLDER:PATH`, such as `/data:a/b`.

use std::cell::RefCell;

use super::wasi::filesystem::preopens::get_directories;
use super::wasi::filesystem::types::{Descriptor, DescriptorFlags, ErrorCode, OpenFlags, PathFlags};
use super::{list, read, write};

thread_local! {
    /// Files that stay open.
    static KEPT: RefCell<Vec<Descriptor>> = const { RefCell::new(Vec::new()) };
}

/// Runs commands. Each result is a value, `ok`, or the name of an error.
pub(super) async fn run(commands: Vec<String>) -> Vec<String> {
    let mut results = Vec::new();
    for command in commands {
        let words: Vec<&str> = command.split(' ').collect();
        let result = run_one(&words).await;
        results.push(result.unwrap_or_else(|code| {
            let text = format!("{code:?}");
            let name = text.split('"').nth(1).or_else(|| text.rsplit("::").next());
            name.unwrap_or_default().replace('-', "").to_lowercase()
        }));
    }
    results
}

async fn run_one(words: &[&str]) -> Result<String, ErrorCode> {
    let number = |word: &str| word.parse::<u64>().expect("a number");
    let bytes = |count: &str| vec![b'x'; number(count) as usize];
    let (folder, path) = locate(words.get(1).unwrap_or(&"/:"));
    let follow = PathFlags::SYMLINK_FOLLOW;
    let open = async |open, mode| wait!(folder.open_at(follow, path.as_str().into(), open, mode));
    let create = async || open(OpenFlags::CREATE, DescriptorFlags::WRITE).await;
    let existing = async || open(OpenFlags::empty(), DescriptorFlags::READ).await;
    let here = || path.as_str().into();
    match *words {
        ["folders"] => {
            return Ok(joined(
                get_directories().into_iter().map(|(_, path)| path).collect(),
            ));
        }
        ["list", _] => return Ok(joined(list(&existing().await?).await?)),
        ["read", _] => return Ok(String::from_utf8_lossy(&read(&existing().await?).await?).into_owned()),
        ["size", _] => return Ok(read(&existing().await?).await?.len().to_string()),
        ["write", _, count, offset] => write(&create().await?, bytes(count), Some(number(offset))).await?,
        ["append", _, count] => write(&create().await?, bytes(count), None).await?,
        ["resize", _, size] => wait!(create().await?.set_size(number(size)))?,
        ["truncate", _] => drop(open(OpenFlags::TRUNCATE, DescriptorFlags::WRITE).await?),
        ["keep", _] => {
            let file = existing().await?;
            KEPT.with_borrow_mut(|kept| kept.push(file));
        }
        ["close"] => drop(KEPT.take()),
        ["mkdir", _] => wait!(folder.create_directory_at(here()))?,
        ["rmdir", _] => wait!(folder.remove_directory_at(here()))?,
        ["delete", _] => wait!(folder.unlink_file_at(here()))?,
        ["symlink", _, target] => wait!(folder.symlink_at(target.into(), here()))?,
        ["rename", _, new] => {
            let (to, new) = locate(new);
            wait!(folder.rename_at(here(), &to, new.as_str().into()))?;
        }
        ["link", _, new] => {
            let (to, new) = locate(new);
            wait!(folder.link_at(PathFlags::empty(), here(), &to, new.as_str().into()))?;
        }
        _ => panic!("the script traps"),
    }
    Ok("ok".to_owned())
}

fn locate(file: &str) -> (Descriptor, String) {
    let (folder, path) = file.split_once(':').expect("a folder and a path");
    let found = get_directories().into_iter().find(|(_, name)| name == folder);
    (found.expect("the folder exists").0, path.to_owned())
}

fn joined(mut names: Vec<String>) -> String {
    names.sort();
    names.join(" ")
}
