//! Gives a file of each kind to each place that takes files. A wrong one is named for what it is, with its own command.

use std::io::Write;
use std::path::Path;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerState;
use cleave_protocol::file_kind::FileKind::{self, *};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::support::{Home, Req, cleave, cleave_in, read_component};

/// Commands with the kinds that they take. `FILE` is the file, and `NODE` the options that reach the node.
const COMMANDS: [(&str, &[FileKind]); 17] = [
    ("deploy FILE NODE", &[Component, CoreModule]),
    ("canary start hello FILE NODE", &[Component, CoreModule]),
    ("check FILE", &[Component, CoreModule]),
    ("proto FILE", &[Component, CoreModule]),
    (
        "up FILE --data unused --ui 127.0.0.1:0 --ingress 127.0.0.1:0",
        &[Component, CoreModule],
    ),
    // The import looks into gzip, and names what it finds there.
    ("trace --import FILE NODE", &[Traces, Gzip]),
    ("predict --traces FILE", &[Traces, Gzip]),
    ("load --scenario FILE --once NODE", &[Scenario]),
    ("load scenario --from FILE", &[Recording]),
    ("load show ./FILE", &[]),
    ("load --compare together,FILE NODE", &[Config]),
    ("restore FILE --data unused", &[Backup]),
    (
        "up --config FILE --data unused --ui 127.0.0.1:0 --ingress 127.0.0.1:0",
        &[Config],
    ),
    ("check hello.wasm --config FILE", &[Config]),
    ("dev --config FILE --once", &[Config]),
    ("place FILE NODE", &[Config]),
    ("wit FILE", &[Proto]),
];

/// A file, with words that its error must have.
struct Sample {
    kind: FileKind,
    content: Vec<u8>,
    remedy: &'static str,
}

impl Sample {
    /// Returns a name that does not give the kind away.
    fn file_name(&self) -> String {
        format!("file-{}", self.kind as u8)
    }

    #[track_caller]
    fn assert_named(&self, place: &str, message: &str) {
        let reason = format!("the file is {}, not ", self.kind.name());
        assert!(
            message.contains(&reason) && message.contains(self.remedy),
            "{:?} for `{place}`: {message}",
            self.kind
        );
    }
}

fn of_repository(path: &str) -> Vec<u8> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::fs::read(root.join(path)).expect("the repository has the file")
}

fn samples(home: &Home, folder: &Path) -> Vec<Sample> {
    let read = |path: &Path| std::fs::read(path).expect("the file was written");
    let backup = folder.join("backup");
    cleave(&["backup", &backup.to_string_lossy(), "--server", &home.url()]).ok();

    let mut code = walkdir::WalkDir::new(home.data().join("code"))
        .into_iter()
        .flatten();
    let precompiled = code.find(|entry| entry.path().extension().is_some_and(|end| end == "cwasm"));
    let precompiled = precompiled.expect("the node has compiled a component");

    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(b"notes").expect("memory takes it");
    let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12345\n";
    let recording = r#"{"log": {"version": "1.2", "creator": {}, "entries": []}}"#;

    let files: [(FileKind, Vec<u8>, &str); 20] = [
        (
            Component,
            read_component("examples/hello"),
            "`cleave deploy FILE`",
        ),
        (CoreModule, b"\0asm\x01\0\0\0".into(), "`cleave deploy FILE`"),
        (WasmText, "(component)".into(), "`wasm-tools parse"),
        (Precompiled, read(precompiled.path()), "the `.wasm`"),
        (NativeCode, read(Path::new("/bin/sh")), "wasm32-wasip2"),
        (LfsPointer, pointer.into(), "`git lfs pull`"),
        (
            Html,
            "\n<!DOCTYPE html>\n<title>Not found</title>".into(),
            "raw file",
        ),
        (Archive, b"PK\x03\x04\x14\0\0\0\x08\0\xd8".into(), "unpack"),
        (Gzip, gzip.finish().expect("memory takes it"), "`gunzip`"),
        (Backup, read(&backup), "`cleave restore FILE`"),
        (Sqlite, read(&home.data().join("queue.db")), "`sqlite3"),
        (
            Traces,
            r#"{"resourceSpans": []}"#.into(),
            "`cleave trace --import FILE`",
        ),
        (Recording, recording.into(), "`cleave load scenario --from FILE`"),
        (
            Scenario,
            of_repository("load/scenarios/shop.toml"),
            "`cleave load --scenario FILE`",
        ),
        (
            Config,
            of_repository("examples/cleave.toml"),
            "`cleave up --config FILE`",
        ),
        (SpinManifest, "spin_manifest_version = 2\n".into(), "`source`"),
        (
            Proto,
            "// Stock\nsyntax = \"proto3\";\n".into(),
            "`cleave wit FILE`",
        ),
        (Wit, of_repository("handlers/wit/shop.wit"), "`cleave new"),
        (Picture, b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR".into(), "another file"),
        (Pdf, b"%PDF-1.7\n%\xe2\xe3\xcf\xd3\n".into(), "another file"),
    ];
    let sample = |(kind, content, remedy)| Sample {
        kind,
        content,
        remedy,
    };
    files.map(sample).into()
}

#[test]
#[ignore = "needs components"]
fn a_file_in_the_wrong_place_is_named_with_its_command() {
    let home = Home::with(&["examples/hello"]).start();
    let folder = tempfile::tempdir().unwrap();
    let samples = samples(&home, folder.path());
    std::fs::write(folder.path().join("hello.wasm"), read_component("examples/hello")).unwrap();
    for sample in &samples {
        std::fs::write(folder.path().join(sample.file_name()), &sample.content).unwrap();
    }
    let others =
        |taken: &'static [FileKind]| samples.iter().filter(move |sample| !taken.contains(&sample.kind));

    for (command, taken) in COMMANDS {
        for sample in others(taken) {
            let line = command
                .replace("FILE", &sample.file_name())
                .replace("NODE", &format!("--server {}", home.url()));
            let output = cleave_in(folder.path(), &Vec::from_iter(line.split(' ')));
            assert!(matches!(output.code, Some(1 | 2)), "{line}: {output:?}");
            sample.assert_named(command, &(output.stdout + &output.stderr));
        }
    }

    for sample in others(&[Traces, Gzip]) {
        let request = Req::to(&endpoints::IMPORT_TRACES).body("application/json", sample.content.clone());
        sample.assert_named("the import", &home.api.send(request).problem(400).detail);
    }

    for sample in others(&[Component, CoreModule]) {
        let name = sample.file_name();
        std::fs::write(home.folder().join(format!("{name}.wasm")), &sample.content).unwrap();
    }
    for sample in others(&[Component, CoreModule]) {
        let handler = home.wait_handler(&sample.file_name(), "rejected for its content", |handler| {
            matches!(&handler.state, HandlerState::Rejected { reason, .. } if !reason.contains("empty"))
        });
        sample.assert_named("the handlers folder", &format!("{:?}", handler.state));
    }
}

#[test]
fn every_section_identifies_a_configuration() {
    let example = String::from_utf8(of_repository("examples/cleave.toml")).unwrap();
    let lines = example.lines().map(|line| line.trim_start_matches('#'));
    let headers = Vec::from_iter(lines.filter(|line| line.starts_with('[')));

    assert!(headers.len() > 20, "{headers:?}");
    for header in headers {
        assert_eq!(FileKind::of(header.as_bytes()), Some(Config), "{header}");
    }
}
