//! `Terminal`: a shell that keeps its directory and variables between commands, and ends at the first one that fails.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use cleave_common::test_seed::seeded_command;
use rustix::process::{Pid, Signal, kill_process_group};

/// Maximum time for one block of commands, which can install packages or compile three interpreters.
const TIMEOUT: Duration = Duration::from_secs(900);
const END: &str = "end of the commands";
/// The shell survives Ctrl-C. Its process group ends with the test, also if that is killed.
const SETUP: &str = "trap : INT; (exec >/dev/null 2>&1; while kill -0 $PPID; do sleep 1; done; kill 0) &";

pub struct Terminal {
    shell: Child,
    lines: Receiver<String>,
}

impl Terminal {
    pub fn open() -> Self {
        let mut command = seeded_command("sh");
        command.arg("-e").env_remove("RUST_LOG").process_group(0);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.spawn().expect("there is a shell");
        let output = BufReader::new(shell.stdout.take().expect("it is piped"));
        let (sender, lines) = mpsc::sync_channel(100_000);
        std::thread::spawn(move || {
            // If nobody reads the lines, the commands must still be able to write them.
            output
                .lines()
                .map_while(Result::ok)
                .for_each(|line| drop(sender.try_send(line)));
        });

        let mut terminal = Self { shell, lines };
        terminal.run(SETUP);
        terminal
    }

    /// Runs commands and returns what they print, also to standard error.
    pub fn run(&mut self, commands: &str) -> String {
        self.start(commands);
        self.read_to_end()
    }

    /// Presses Ctrl-C, and returns what the started commands print until they have succeeded.
    pub fn interrupt(&mut self) -> String {
        kill_process_group(Pid::from_child(&self.shell), Signal::INT).expect("the shell runs");
        self.read_to_end()
    }

    fn read_to_end(&mut self) -> String {
        let output = self.read_until(|line| line == END);
        output.trim_end_matches(END).trim().to_owned()
    }

    /// Starts commands without waiting for them.
    pub fn start(&mut self, commands: &str) {
        println!("$ {commands}");
        let input = self.shell.stdin.as_mut().expect("it is piped");
        writeln!(input, "{{\n{commands}\n}} </dev/null 2>&1\nprintf '\\n{END}\\n'").expect("the shell runs");
    }

    /// Returns the output up to a line, including it.
    pub fn read_until(&mut self, is_last: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + TIMEOUT;
        let mut lines = Vec::new();
        loop {
            let line = self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let line = line.unwrap_or_else(|_| panic!("a command failed or hangs:\n{}", lines.join("\n")));
            println!("{line}");
            let has_ended = is_last(&line);
            lines.push(line);
            if has_ended {
                return lines.join("\n");
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
    }
}
