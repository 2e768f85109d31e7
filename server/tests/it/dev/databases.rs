//! `cleave dev` treats its databases as scratch data.

use std::fs;

use super::{FREE_PORTS, PROJECT, project, source, start_dev, with_note, write};
use crate::support::{Slot, read_component};

const DATABASE: &str = "[database.app]\nmigrations = 'sql'\n[handler.stock]\ndatabases = ['app']\n";

#[test]
fn applied_files_are_printed_and_a_conflict_names_the_reset_that_ends_it() {
    let _slot = Slot::take();
    let project = project();
    let root = project.path();
    write(&root.join("cleave.toml"), format!("{PROJECT}{DATABASE}"));
    write(&root.join("sql/1_tags.sql"), "CREATE TABLE tags (id bigint)");
    write(&root.join("sql/2_later.sql"), "");
    let mut dev = start_dev(root, &FREE_PORTS);
    dev.wait_for_output("applied the migration 1_tags.sql");
    dev.wait_for_output("stock serves version");

    // As after a switch to another branch.
    fs::remove_file(root.join("sql/1_tags.sql")).unwrap();
    write(&root.join("sql/1_users.sql"), "CREATE TABLE users (id bigint)");
    fs::write(source(root), with_note(read_component("catalog"))).unwrap();
    let folder = dev.wait_for_output("stop `cleave dev` and delete `");
    let (_, output) = dev.stop_with_signal(libc::SIGINT);
    assert!(
        output.contains("the number of another one") && !output.contains("2_later"),
        "{output}"
    );

    fs::remove_dir_all(root.join(folder.split('`').next().unwrap())).unwrap();
    let mut dev = start_dev(root, &FREE_PORTS);
    dev.wait_for_output("applied the migration 1_users.sql");
    let (_, output) = dev.stop_with_signal(libc::SIGINT);
    assert!(!output.contains("accept-loss"), "{output}");
}
