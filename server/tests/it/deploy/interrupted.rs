//! A node that is killed during a deployment.

use std::fs;

use crate::support::Home;

#[test]
fn start_removes_unfinished_uploads_and_no_other_file() {
    let mut home = Home::with(&[]).start();
    home.kill();
    let others = [".cart.mine.upload", ".hidden", "cart.0123abcd.upload"];
    for name in others.iter().chain(&[".cart.0123abcd.upload"]) {
        fs::write(home.folder().join(name), "half").unwrap();
    }

    home.restart();

    let entries = fs::read_dir(home.folder()).unwrap();
    let mut left = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
    left.sort();
    assert_eq!(left, others);
}
