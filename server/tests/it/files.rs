//! Handlers with read-only, temporary and data folders, through WASI 0.2 and 0.3.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{
    Home, HomeBuilder, JoinedMachine, Response, cleave, cleave_in, cluster_address, component, is_ready,
    wait_for,
};

/// The guests for both versions of WASI. They have the same commands.
const GUESTS: [&str; 2] = ["files", "files-async"];
const CALL_TIMEOUT_MS: Option<u64> = Some(60_000);
const FULL: &str = "insufficientspace";
const DENIED: &str = "notpermitted";
/// Pause between two calls under load.
const PAUSE: Duration = Duration::from_millis(2);

/// Returns a home node with both guests, which have the same keys.
fn with_keys(keys: &str) -> HomeBuilder {
    let sections = GUESTS.map(|guest| format!("[handler.{guest}]\n{keys}\n"));
    Home::with(&["guests/files", "guests/files-async"]).more_rules(&sections.concat())
}

fn call(home: &Home, guest: &str, commands: &[&str]) -> Response {
    home.call_within(
        &format!("test:{guest}/script"),
        "run",
        &json!([commands]),
        CALL_TIMEOUT_MS,
    )
}

#[track_caller]
fn run(home: &Home, guest: &str, commands: &[&str]) -> Vec<String> {
    let response = call(home, guest, commands);
    let results = serde_json::from_value(response.expect::<Value>()["result"].clone());
    results.unwrap_or_else(|_| panic!("{}", response.text()))
}

/// Runs commands in one call, and compares the result of each.
#[track_caller]
fn check(home: &Home, guest: &str, script: &[(&str, &str)]) {
    let commands: Vec<_> = script.iter().map(|(command, _)| *command).collect();
    let results = run(home, guest, &commands);
    let actual: Vec<_> = commands
        .into_iter()
        .zip(results.iter().map(String::as_str))
        .collect();
    assert_eq!(actual, script, "{guest}");
}

/// Waits until a handler has logged a text, and checks that it has done so once.
#[track_caller]
fn assert_logged_once(home: &Home, guest: &str, text: &str) {
    let count = wait_for(text, || {
        let logs = cleave(&["logs", guest, "--server", &home.url()]).ok().stdout;
        let count = logs.matches(text).count();
        if count > 0 { Ok(count) } else { Err(logs) }
    });
    assert_eq!(count, 1, "{text}");
}

/// Creates a folder with a page, and with files that no guest may see.
fn site() -> tempfile::TempDir {
    let site = tempfile::tempdir().expect("a folder");
    fs::create_dir_all(site.path().join("src/pages")).expect("a folder");
    for (name, text) in [
        ("src/pages/index", "one"),
        ("src/.env", "KEY=1"),
        ("outside", "secret"),
    ] {
        fs::write(site.path().join(name), text).expect("a file");
    }
    site
}

fn files_key(site: &Path) -> String {
    format!("files = {{ \"/app\" = {:?} }}\n", site.join("src"))
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a folder").flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

#[test]
#[ignore = "needs components"]
fn no_path_or_link_leads_out_of_a_folder() {
    let site = site();
    let keys = files_key(site.path()) + "temp_folder = \"1MiB\"\ndata_folder = \"1MiB\"";
    let home = with_keys(&keys).start();
    let outside = site.path().join("outside");
    let deep = "d".repeat(250);
    for guest in GUESTS {
        check(
            &home,
            guest,
            &[("folders", "/ /app /data /tmp"), ("write /data:a 3 0", "ok")],
        );
        std::os::unix::fs::symlink(&outside, home.data().join("files").join(guest).join("link")).unwrap();
        let script = [
            ("list /app:.", "pages"),
            ("read /app:pages/index", "one"),
            ("read /app:pages/../pages/index", "one"),
            ("list /:.", ""),
            ("read /app:../index", DENIED),
            ("list /:..", DENIED),
            ("list /tmp:..", DENIED),
            ("read /data:../../identity/authority.pem", DENIED),
            (&format!("read /data:{}", outside.display()), DENIED),
            ("read /data:link", DENIED),
            ("write /data:link 1 0", DENIED),
            ("mkdir /data:../other", DENIED),
            ("rename /data:a /data:../a", DENIED),
            ("link /data:a /data:b", "unsupported"),
            ("symlink /data:up ..", "unsupported"),
            ("rename /data:a /tmp:a", "crossdevice"),
            ("write /app:pages/new 1 0", DENIED),
            ("append /app:pages/index 2", DENIED),
            ("truncate /app:pages/index", DENIED),
            ("delete /app:pages/index", DENIED),
            ("rename /app:pages /app:other", DENIED),
            ("mkdir /app:other", DENIED),
            ("read /app:pages/index", "one"),
        ];
        check(&home, guest, &script);
        assert_logged_once(
            &home,
            guest,
            "writing in `/app/pages` instead of `/data` or `/tmp` is denied\n",
        );

        let nested = |depth| format!("/data:{}", vec![deep.as_str(); depth].join("/"));
        let commands: Vec<_> = (1..=5).map(|depth| format!("mkdir {}", nested(depth))).collect();
        let results = run(
            &home,
            guest,
            &commands.iter().map(String::as_str).collect::<Vec<_>>(),
        );
        assert_eq!(results, ["ok", "ok", "ok", "ok", "nametoolong"]);
        let script = [
            (&*format!("mkdir /data:e{deep}"), "ok"),
            (
                &format!("rename /data:{deep} /data:e{deep}/{deep}"),
                "nametoolong",
            ),
            (&format!("list {}", nested(4)), ""),
        ];
        check(&home, guest, &script);
        let results = run(&home, guest, &["keep /data:a"; 257]);
        assert_eq!(results[255..], ["ok", "insufficientmemory"]);
        check(&home, guest, &[("close", "ok"), ("size /data:a", "3")]);
    }
    assert_eq!(fs::read_to_string(outside).unwrap(), "secret");
}

/// Commands for the folder `@` with their results. The quota has 65,536 bytes, and each name counts 4,096.
const QUOTA_SCRIPT: [(&str, &str); 21] = [
    ("write @:a 61440 0", "ok"),
    ("append @:a 1", FULL),
    ("write @:a 1 61440", FULL),
    ("write @:a 9000 100", "ok"),
    ("write @:b 0 0", FULL),
    ("mkdir @:a.lock", "ok"),
    ("rmdir @:a.lock", "ok"),
    ("size @:a", "61440"),
    ("truncate @:a", "ok"),
    ("write @:a 1 61440", FULL),
    ("resize @:a 9223372036854775807", FULL),
    ("resize @:a 20000", "ok"),
    ("resize @:b 37345", FULL),
    ("delete @:b", "ok"),
    ("write @:b 28672 0", "ok"),
    ("rename @:b @:a", "ok"),
    ("keep @:a", "ok"),
    ("delete @:a", "ok"),
    ("resize @:b 28673", FULL),
    ("close", "ok"),
    ("append @:b 61440", "ok"),
];

#[test]
#[ignore = "needs components"]
fn quota_is_exact_after_every_kind_of_change_and_a_restart() {
    let mut home =
        with_keys("data_folder = \"64KiB\"\ntemp_folder = { size = \"64KiB\", path = \"/scratch\" }").start();
    for (guest, folder) in GUESTS
        .into_iter()
        .flat_map(|guest| [(guest, "/data"), (guest, "/scratch")])
    {
        // Many denials do not hide a full folder, neither in the same call nor later.
        for round in 0..5 {
            let commands: Vec<_> = (0..17)
                .map(|number| format!("write /:{round}/{number}/a 1 0"))
                .collect();
            let full = format!("resize {folder}:a {}", if round == 4 { 1 << 20 } else { 0 });
            let commands: Vec<_> = commands.iter().chain([&full]).map(String::as_str).collect();
            run(&home, guest, &commands);
        }
        let full = format!("the folder `{folder}` is full: it holds at most 64KiB");
        assert_logged_once(&home, guest, &full);
        let script = QUOTA_SCRIPT.map(|(command, result)| (command.replace('@', folder), result));
        check(
            &home,
            guest,
            &script
                .each_ref()
                .map(|(command, result)| (command.as_str(), *result)),
        );
        check(&home, guest, &[(&format!("append {folder}:b 1"), FULL)]);
        assert_logged_once(&home, guest, &full);
    }
    let temporary = home.data().join("code/temporary");
    let abandoned = names_in(&temporary);
    assert_eq!(abandoned.len(), 3, "one for each instance, and the root");
    home.kill();
    home.restart();
    assert_eq!(names_in(&temporary), ["root"]);
    for guest in GUESTS {
        check(
            &home,
            guest,
            &[
                ("append /data:b 1", FULL),
                ("list /scratch:.", ""),
                ("delete /data:b", "ok"),
            ],
        );
        let commands: Vec<_> = (0..21).map(|number| format!("mkdir /data:{number}")).collect();
        let results = run(
            &home,
            guest,
            &commands.iter().map(String::as_str).collect::<Vec<_>>(),
        );
        assert_eq!(results[19..], ["ok", FULL], "16 fit, and 4 are the reserve");
    }
}

#[test]
#[ignore = "needs components"]
fn trap_removes_the_temporary_folder_and_the_locks_of_sqlite() {
    let home = with_keys("data_folder = \"1MiB\"\ntemp_folder = \"1MiB\"")
        .placement("apart")
        .start();
    for guest in GUESTS {
        let files = [
            "write /data:db 9 0",
            "write /data:db-journal 9 0",
            "write /tmp:upload 9 0",
        ];
        let commands = [
            &files[..],
            &["mkdir /data:db.lock", "mkdir /data:own.lock", "trap"],
        ]
        .concat();
        assert!(call(&home, guest, &commands).text().contains("trapped"));
        let folder = home.data().join("files").join(guest);
        let backup = pause(&folder);
        home.call_within(&format!("test:{guest}/script"), "run", &json!([[]]), Some(200));
        assert!(folder.join("db.lock").exists(), "nothing changes during a backup");
        drop(backup);
        wait_for("an instance", || {
            let answer = call(&home, guest, &[]);
            answer
                .status
                .is_success()
                .then_some(())
                .ok_or_else(|| answer.text())
        });
        check(
            &home,
            guest,
            &[("list /data:.", "db db-journal own.lock"), ("list /tmp:.", "")],
        );
    }
    let refused = cleave(&["scale", "files=2", "--server", &home.url()]).stderr;
    assert!(
        refused.contains("only one instance can use its `data_folder`"),
        "{refused}"
    );
    wait_for("the removal of the folders of trapped instances", || {
        let names = names_in(&home.data().join("code/temporary"));
        if names.len() == 3 { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

/// Makes changes in a data folder wait, as a backup does.
fn pause(folder: &Path) -> fs::File {
    let folder = fs::File::open(folder).expect("the folder exists");
    folder.lock().expect("a lock");
    folder
}

#[test]
#[ignore = "needs components"]
fn long_call_ends_when_another_instance_waits_for_the_data_folder() {
    let home = with_keys("data_folder = \"1MiB\"").start();
    let hand_over = |guest: &str| {
        check(&home, guest, &[("write /data:a 1 0", "ok")]);
        let files = home.data().join("files");
        let backup = pause(&files.join(guest));
        let waiting = fs::File::open(files.join(format!(".{guest}.waiting"))).unwrap();
        waiting.lock_shared().unwrap();
        let ended = call(&home, guest, &["write /data:a 1 0"]).text();
        assert!(
            ended.contains("a new one has waited 3 s for the data folder"),
            "{ended}"
        );
        drop(waiting);
        // The write that waits keeps the folder locked, as a frozen process would.
        wait_for("the reason", || {
            let interface = format!("test:{guest}/script");
            let failed = home
                .call_within(&interface, "run", &json!([[]]), Some(300))
                .text();
            failed
                .contains("an earlier instance still has")
                .then_some(())
                .ok_or(failed)
        });
        drop(backup);
        check(&home, guest, &[("size /data:a", "1")]);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| hand_over(GUESTS[0]));
        hand_over(GUESTS[1]);
    });
}

#[test]
#[ignore = "needs components"]
fn denials_suggest_only_lines_that_work() {
    let rules = "[handler.files-async]\ntemp_folder = { size = \"1MiB\", path = \"/var/lib/notes\" }";
    let home = Home::with(&["guests/files", "guests/files-async"])
        .more_rules(rules)
        .start();
    let writes = [
        "write /:tmp/a 1 0",
        "write /:srv/./a 1 0",
        "write /:../../etc/a 1 0",
    ];
    assert_eq!(run(&home, "files", &writes), [DENIED; 3]);
    for line in [
        "write `temp_folder = \"64MiB\"`",
        "write `data_folder = { size = \"1GiB\", path = \"/srv\" }`",
        "(`/` is read-only, use `/data`) is denied",
    ] {
        assert_logged_once(&home, "files", line);
    }
    let results = run(&home, "files", &["keep /:."; 9]);
    assert_eq!(results[7..], ["ok", "insufficientmemory"], "it has no folder");

    let script = [
        ("mkdir /:var", "exist"),
        ("mkdir /:var/lib/", "exist"),
        ("mkdir /var/lib/notes:.", "exist"),
        ("write /:tmp/a 1 0", DENIED),
    ];
    check(&home, "files-async", &script);
    let line = "`/tmp` instead of `/var/lib/notes` is denied; to allow it, write `data_folder";
    assert_logged_once(&home, "files-async", line);
}

#[test]
#[ignore = "needs components"]
fn open_files_are_limited_for_all_instances_and_all_handlers() {
    let rules = GUESTS.map(|guest| format!("[handler.{guest}]\ntemp_folder = \"1MiB\"\n"));
    let launcher = ["sh", "-c", "ulimit -n 512; exec \"$@\"", "sh"].map(str::to_owned);
    let home = Home::with(&["guests/files", "guests/files-async", "guests/tcp-client"])
        .more_rules(&rules.concat())
        .launcher(launcher.into())
        .start();
    for guest in GUESTS {
        let commands = [&["write /tmp:a 1 0"][..], &["keep /tmp:a"; 129]].concat();
        assert_eq!(run(&home, guest, &commands)[128..], ["ok", "insufficientmemory"]);
        assert_logged_once(&home, guest, "has its limit of 128 on this node");
    }
    let serve = || {
        home.call_within("test:tcp/client", "serve", &json!([]), CALL_TIMEOUT_MS)
            .text()
    };
    assert!(serve().contains("newsocketlimit"));
    assert_logged_once(&home, "tcp-client", "half of its limit of open files");
    check(&home, "files", &[("close", "ok")]);
    assert!(serve().contains("accessdenied accessdenied"));
}

/// A second instance would find the folder `busy`, or lose a byte of the count.
const ROUND: [&str; 4] = [
    "mkdir /data:busy",
    "append /data:a 1",
    "append /data:b 1",
    "rmdir /data:busy",
];

#[test]
#[ignore = "needs components"]
fn one_instance_has_the_data_folder_through_deployments_moves_and_backups() {
    let site = site();
    let home = with_keys(&(files_key(site.path()) + "data_folder = \"1MiB\"")).start();
    let backup = home.data().with_file_name("backup.tar.gz");
    let is_done = AtomicBool::new(false);
    let rounds = GUESTS.map(|_| AtomicU64::new(0));
    let advance = || {
        for rounds in &rounds {
            let before = rounds.load(Ordering::Relaxed);
            wait_for("further calls", || {
                (rounds.load(Ordering::Relaxed) > before + 4)
                    .then_some(())
                    .ok_or_else(String::new)
            });
        }
    };
    std::thread::scope(|scope| {
        for (guest, rounds) in GUESTS.iter().zip(&rounds) {
            let home = &home;
            let is_done = &is_done;
            // Calls of one shared instance run at the same time, so that guest has one caller.
            for _ in 0..if *guest == "files" { 3 } else { 1 } {
                scope.spawn(move || {
                    while !is_done.load(Ordering::Relaxed) {
                        assert_eq!(run(home, guest, &ROUND), ["ok"; 4]);
                        rounds.fetch_add(1, Ordering::Relaxed);
                        std::thread::sleep(PAUSE);
                    }
                });
            }
        }
        let changes = scope.spawn(|| {
            advance();
            home.place_apart();
            advance();
            for guest in GUESTS {
                let before = home.wait_serving(guest).version;
                fs::write(site.path().join("src/new"), "").unwrap();
                home.install_component(guest, &format!("guests/{guest}"));
                home.wait_handler(guest, "replaced", |handler| handler.version != before);
            }
            advance();
            cleave(&["backup", backup.to_str().unwrap(), "--server", &home.url()]).ok();
            home.place(&json!({"mode": "together"}));
            advance();
        });
        let outcome = changes.join();
        is_done.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    let restored = with_keys("data_folder = \"1MiB\"")
        .beside(&home)
        .restored(&backup, &["--as-copy", "--force"])
        .start();
    for (guest, rounds) in GUESTS.iter().zip(rounds) {
        check(
            &home,
            guest,
            &[("size /data:b", &rounds.into_inner().to_string())],
        );
        let sizes = run(&restored, guest, &["size /data:a", "size /data:b"]);
        let [a, b] = [0, 1].map(|index| sizes[index].parse::<u64>().unwrap());
        assert!(
            b > 0 && (a == b || a == b + 1),
            "the backup shows one moment: {a} and {b}"
        );
    }
}

#[test]
#[ignore = "needs components"]
fn read_only_folders_follow_their_version_to_another_machine_and_data_stays_at_home() {
    let site = site();
    let keys = files_key(site.path());
    let rules = format!(
        "[code]\nformer_versions = 0\n[handler.files]\n{keys}machines = [\"b\"]\n[handler.files-async]\ndata_folder = \"1MiB\"\n"
    );
    let home = Home::with(&["guests/files", "guests/files-async"])
        .more_rules(&rules)
        .placement("apart")
        .before_its_machines()
        .cluster(cluster_address(1, 10_443))
        .start();
    let machine = JoinedMachine::join(&home, "b", cluster_address(2, 10_443));
    machine.wait(&home, "ready", is_ready);
    let wait_for_page = |text: &str| {
        wait_for("the page", || {
            let page = call(&home, "files", &["read /app:pages/index"]).text();
            if page.contains(&format!("[\"{text}\"]")) { Ok(()) } else { Err(page) }
        });
    };
    wait_for_page("one");
    check(&home, "files", &[("write /:tmp/a 1 0", DENIED)]);
    assert_logged_once(
        &home,
        "files",
        "write `temp_folder = \"64MiB\"` under [handler.files]",
    );

    fs::write(site.path().join("src/pages/index"), "two").unwrap();
    check(&home, "files", &[("read /app:pages/index", "one")]);
    home.install_component("files", "guests/files");
    wait_for_page("two");
    let nodes = home.nodes();
    assert_eq!(
        nodes.iter().filter(|node| node.name.machine().is_some()).count(),
        1,
        "{nodes:?}"
    );
    check(&home, "files-async", &[("write /data:a 1 0", "ok")]);
    assert!(home.data().join("files/files-async/a").exists());
}

#[test]
#[ignore = "needs components"]
fn built_component_carries_the_folders_of_its_project() {
    let site = site();
    fs::create_dir(site.path().join("out")).unwrap();
    fs::copy(component("guests/files"), site.path().join("out/built.wasm")).unwrap();
    let config =
        "[dev]\nbuild = [\"true\"]\ncomponent = \"out/built.wasm\"\nfiles = { \"/app\" = \"src\" }\n";
    fs::write(
        site.path().join("cleave.toml"),
        format!("{config}handler = \"site\"\n"),
    )
    .unwrap();
    cleave_in(site.path(), &["dev", "--once"]).ok();
    let report = cleave_in(site.path(), &["check", "site.wasm", "--json"])
        .ok()
        .json();
    assert_eq!(
        report[0]["files"],
        json!([{"path": "/app", "files": 1, "size_bytes": 3}])
    );

    std::os::unix::fs::symlink("../outside", site.path().join("src/leak")).unwrap();
    let refused = cleave_in(site.path(), &["dev", "--once"]).failed(1);
    assert!(
        refused.stderr.contains("the link `leak` leads outside"),
        "{refused:?}"
    );
}
