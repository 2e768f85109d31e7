//! The file by which commands find a running node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use cleave_node::running_nodes::RunningNode;

/// Returns the key of the only node with this `XDG_STATE_HOME`. Panics if another user could read it.
pub(super) fn owner_key(state: &Path) -> String {
    let mut files = fs::read_dir(state.join("cleave/nodes")).expect("a node has made the folder");
    let file = files.next().and_then(Result::ok).expect("the node has a file");
    let mode = file.metadata().expect("it exists").permissions().mode();
    assert_eq!(mode & 0o077, 0, "{mode:o}");

    let text = fs::read(file.path()).expect("it is readable");
    serde_json::from_slice::<RunningNode>(&text)
        .expect("it is complete")
        .key
}
