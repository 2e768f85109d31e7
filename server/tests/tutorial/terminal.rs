//! `Terminal`: a shell that keeps its directory and variables between commands, and ends at the first one that fails.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

/// Maximum time for one block of commands, which can install packages or compile three interpreters.
const TIMEOUT: Duration = Duration::from_secs(900);
const END: &str = "end of the commands";

pub struct Terminal {
    shell: Child,
    lines: Receiver<String>,
}

impl Terminal {
    pub fn open() -> Self {
        let mut command = Command::new("sh");
        command.arg("-e").env_remove("RUST_LOG");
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
        Self { shell, lines }
    }

    /// Runs commands and returns what they print, also to standard error.
    pub fn run(&mut self, commands: &str) -> String {
        self.start(commands);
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
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
