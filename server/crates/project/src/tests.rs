//! Tests of the errors of incomplete projects.

use super::*;

#[test]
fn incomplete_projects_are_reported_with_a_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(CONFIG);
    let error = |text: Option<&str>| {
        if let Some(text) = text {
            std::fs::write(&file, text).unwrap();
        }
        let loaded = Project::load(&file).and_then(|mut project| project.choose(&[]));
        loaded.unwrap_err().to_string()
    };
    assert!(error(None).contains("cleave new"));
    assert!(error(Some("")).contains("has no `[dev]`"));
    assert!(error(Some("[dev]\n")).contains("has no `[dev] build`"));
    assert!(error(Some("[dev]\nbuild = [\"make\"]\n")).contains("has no `[dev] component`"));
    assert!(error(Some("[dev]\nbuild = \"make\"\n")).contains("array of strings"));
    assert!(error(Some("[dev.api]\n")).contains("has no `[dev.api] build`"));
    let keys = "build = [\"make\"]\ncomponent = \"a.wasm\"\n";
    assert!(error(Some(&format!("[dev.api]\n{keys}"))).contains("set `directory` in `[dev.api]`"));
    let twice = format!("[dev]\nhandler = \"api\"\n{keys}[dev.api]\n{keys}");
    assert!(error(Some(&twice)).contains("both build `api`"));
}
