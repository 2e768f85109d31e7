//! The files that the build of a Python handler puts into its component.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::finish;

const SUPPORT_FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/templates/python/shared/src/cleave");

/// Takes the steps of a build that choose the files. The real ones need `componentize-py` and some minutes.
const LIST_FILES: &str = "
import pathlib, sys
sys.path.insert(0, 'src/cleave')
import build, bundle
build.write_ignored(['locale/*.mo'])
bundle.PROJECT, bundle.OUTPUT = pathlib.Path('src'), pathlib.Path('build')
print(*(file.relative_to('src') for file in bundle.project_files()))
print(*bundle.notes())";

fn write_project(root: &Path) {
    fs::create_dir_all(root.join("src/locale")).expect("the folder is writable");
    fs::create_dir(root.join("src/cleave")).expect("the folder is writable");
    for name in ["build.py", "bundle.py"] {
        fs::copy(
            Path::new(SUPPORT_FILES).join(name),
            root.join("src/cleave").join(name),
        )
        .expect("the template has it");
    }

    fs::write(root.join(".gitignore"), "*.local.json\n*.mo\n*_pb2.py\n").expect("the folder is writable");
    for name in ["api_pb2.py", "locale/de.mo", "page.html", "settings.local.json"] {
        fs::write(root.join("src").join(name), "").expect("the folder is writable");
    }
}

#[test]
#[ignore = "needs git, python3"]
fn python_build_takes_only_code_and_named_files_of_what_git_ignores() {
    // The last repository ignores the whole project, as one for a home folder does.
    for repository in [None, Some("app"), Some(".")] {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("app");
        write_project(&root);
        fs::write(folder.path().join(".gitignore"), "*\n").unwrap();
        if let Some(repository) = repository {
            finish(
                Command::new("git")
                    .arg("init")
                    .arg(folder.path().join(repository)),
            )
            .ok();
        }

        let listed = finish(
            Command::new("python3")
                .args(["-B", "-c", LIST_FILES])
                .current_dir(&root),
        )
        .ok();
        let (files, note) = listed.stdout.split_once('\n').unwrap();
        assert_eq!(files, "api_pb2.py locale/de.mo page.html", "{repository:?}");
        assert!(note.contains("settings.local.json"), "{note}");
    }
}
