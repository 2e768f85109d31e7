//! Tests with valid and invalid files.

use super::*;

const VALID: &str = r#"(component
    (core module $m (func (export "f") (result i32) i32.const 7))
    (core instance $i (instantiate $m))
    (func $f (result u32) (canon lift (core func $i "f")))
    (instance $o (export "seven" (func $f)))
    (export "test:one/numbers@1.0.0" (instance $o)))"#;

const WITH_IMPORTS: &str = r#"(component
    (import "test:two/letters@1.0.0" (instance $n (export "a" (func (result u32)))))
    (core module $m (func (export "f") (result i32) i32.const 7))
    (core instance $i (instantiate $m))
    (func $f (result u32) (canon lift (core func $i "f")))
    (instance $o (export "seven" (func $f)))
    (export "test:three/other@1.0.0" (instance $o)))"#;

#[test]
fn checks_files_and_resolves_imports_among_them() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path
    };
    let files = vec![
        write("numbers.wasm", &wat::parse_str(VALID).unwrap()),
        write("needy.wasm", &wat::parse_str(WITH_IMPORTS).unwrap()),
        write("text.wasm", b"hello"),
        write("Numbers.wasm", &wat::parse_str(VALID).unwrap()),
        folder.path().join("gone.wasm"),
        write("mute.wasm", &wat::parse_str("(component)").unwrap()),
    ];
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::system());
    let trial = Arc::new(Trial::new(&Config::default()));
    let runtime = cleave_host_bindings::runtime(&folder.path().join("code"), trial, recorder).unwrap();
    let checked = check(&runtime, files, &Config::default());
    let judged: Vec<bool> = checked.iter().map(|checked| checked.outcome.is_ok()).collect();
    assert_eq!(judged, [true, true, false, false, false, false]);
    let known: Artifacts = checked
        .iter()
        .filter_map(|checked| checked.outcome.as_ref().ok())
        .map(|good| (good.name.clone(), Arc::clone(&good.accepted.artifact)))
        .collect();
    let config = Config::parse(
        "[placement]\ngroups = [[\"needy\"]]\n[queue.news]\nhandler = \"numbers\"\n[queue.mail]\nhandler = \"postman\"\n",
    )
    .unwrap();
    let report = Report {
        checked: &checked,
        resolution: &cleave_wiring::resolve(&known, &config.wiring()),
        config: &config,
        public: &Default::default(),
    };
    let text = report.text();
    for part in [
        "seven: func() -> u32",
        "no file given here",
        "numbers.wasm  ok",
        "needy.wasm  ok, with missing imports",
        "no handler serves `test:two/letters@1.0.0`; its calls of `a` fail with `not-found`",
        "missing: test:two/letters@1.0.0, imported by needy",
        "`groups` has no effect in the mode `together`",
        "messages in `news` cannot be processed: `numbers` does not export `cleave:queue/consumer@0.1.0`",
        "missing: postman, which receives the messages of the queue mail",
        "limits    memory 64MiB, tables 100000,",
        "granted   interfaces all, queues [], topics [], hosts []",
    ] {
        assert!(text.contains(part), "`{part}` is missing in:\n{text}");
    }
    assert!(
        text.contains("2 of 6 can be served (1 with missing imports), 4 rejected"),
        "{text}"
    );
    let json = report.json();
    assert_eq!(json[0]["exports"][0]["functions"][0]["name"], "seven");
    assert_eq!(json[1]["waiting"][0], "test:two/letters@1.0.0");
    assert_eq!(json[1]["missing"][0]["functions"], serde_json::json!(["a"]));
    assert!(
        json[5]["reason"]
            .as_str()
            .unwrap()
            .contains("it cannot be called")
    );
    assert!(json[2]["reason"].as_str().unwrap().contains("text"));
}

#[tokio::test]
async fn handler_with_settings_needs_none_of_them() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("numbers.wasm");
    std::fs::write(&file, wat::parse_str(VALID).unwrap()).unwrap();
    let config = "[handler.numbers]\nsecrets = { key = \"env:CLEAVE_TEST_VARIABLE_THAT_IS_NOT_SET\" }\n";
    let config = Config::parse(config).unwrap();
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::system());
    let trial = Arc::new(Trial::new(&config));
    let runtime =
        cleave_host_bindings::runtime(&folder.path().join("code"), Arc::clone(&trial) as _, recorder)
            .unwrap();
    let mut checked = check(&runtime, vec![file], &config);
    trial.start_all(&runtime, &mut checked).await;
    let rejection = checked[0].outcome.as_ref().err();
    assert!(rejection.is_none(), "{rejection:?}");
}
