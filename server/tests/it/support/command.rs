//! Runs commands to their end.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use cleave_common::test_seed::seeded_command;

use super::WATCHDOG;

/// Output and exit status of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        assert_eq!(
            self.code,
            Some(0),
            "stdout: {}\nstderr: {}",
            self.stdout,
            self.stderr
        );
        self
    }

    #[track_caller]
    pub(crate) fn failed(self, code: i32) -> Self {
        assert_eq!(
            self.code,
            Some(code),
            "stdout: {}\nstderr: {}",
            self.stdout,
            self.stderr
        );
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> serde_json::Value {
        let parsed = serde_json::from_str(&self.stdout);
        parsed.unwrap_or_else(|error| panic!("{error} in {}\nstderr: {}", self.stdout, self.stderr))
    }
}

/// Runs `cleave` with these arguments in the root of the repository.
pub(crate) fn cleave(arguments: &[&str]) -> CommandOutput {
    cleave_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), arguments)
}

/// Runs `cleave` in a directory. Kills it after the watchdog. Load tests are not stored with those of the user.
pub(crate) fn cleave_in(directory: &Path, arguments: &[&str]) -> CommandOutput {
    let mut command = seeded_command(env!("CARGO_BIN_EXE_cleave"));
    command
        .args(arguments)
        .current_dir(directory)
        .env_remove("RUST_LOG")
        .env("XDG_STATE_HOME", env!("CARGO_TARGET_TMPDIR"))
        .stdin(Stdio::null());
    finish(&mut command)
}

/// Runs a command to its end. Kills it after the watchdog.
pub(crate) fn finish(command: &mut Command) -> CommandOutput {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let pid = child.id();
    let (done, over) = std::sync::mpsc::channel::<()>();
    let watchdog = std::thread::spawn(move || {
        let began = Instant::now();
        if over.recv_timeout(WATCHDOG) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            super::process::send_signal(pid, libc::SIGKILL);
            panic!("the command ran {:?} and was killed", began.elapsed());
        }
    });
    let output = child.wait_with_output().expect("its output can be read");
    drop(done);
    let in_time = watchdog.join().is_ok();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let ran = CommandOutput {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    };
    assert!(in_time, "{command:?} hung: {ran:?}");
    ran
}
