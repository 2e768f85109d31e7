//! `Reader`: follows the steps of a page, with one terminal for its commands and one for the node.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cleave_common::test_port::reserve_address;

use crate::page::Step;
use crate::terminal::Terminal;

/// The addresses in the commands of the pages.
const INGRESS: &str = "http://127.0.0.1:8080";
const SERVER: &str = "http://127.0.0.1:7070";
/// End of the command of the tutorial that reads what a queue delivers.
const READS_DELIVERY: &str = r#"/me -H "Authorization: Bearer $TOKEN""#;
/// Maximum time until that delivery.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Reader {
    pub terminal: Terminal,
    /// The terminal of `cleave demo` or `cleave dev`.
    node: Option<Terminal>,
    ingress: String,
    server: String,
    /// All that the commands have printed.
    pub output: Vec<String>,
    pub folder: tempfile::TempDir,
}

impl Reader {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        for name in ["bin", "tmp"] {
            fs::create_dir(folder.path().join(name)).expect("a directory");
        }
        // Another process makes the copy. A file that this one writes cannot run while another test forks.
        let mut terminal = open_terminal(folder.path(), folder.path());
        terminal.run(&format!("cp '{}' bin/cleave", env!("CARGO_BIN_EXE_cleave")));

        // Until a node runs, nothing answers.
        let unused = format!("http://{}", reserve_address());
        terminal.run(&format!("export CLEAVE_SERVER={unused}"));
        Self {
            terminal,
            node: None,
            ingress: unused.clone(),
            server: unused,
            output: Vec::new(),
            folder,
        }
    }

    /// Opens another terminal in the current directory.
    pub fn open_terminal(&mut self) -> Terminal {
        let directory = self.directory();
        open_terminal(self.folder.path(), &directory)
    }

    /// Returns the current directory.
    pub fn directory(&mut self) -> PathBuf {
        self.terminal.run("pwd").into()
    }

    pub fn follow(&mut self, step: &Step) {
        match step {
            Step::Run(commands, _) if commands == "cleave demo" => self.start_demo(),
            Step::Run(commands, _) if commands == "cleave dev" => self.start_dev(),
            Step::Run(commands, expected) => self.run(commands, expected.as_deref()),
            Step::Excerpt { path, text } => {
                let file = fs::read_to_string(self.directory().join(path)).unwrap_or_default();
                let mut lines = file.lines().map(str::trim);
                for shown in text.lines().map(str::trim) {
                    assert!(
                        lines.any(|line| line == shown),
                        "`{path}` lacks `{shown}`:\n{file}"
                    );
                }
            }
            Step::Write { path, text, appends } => {
                let file = self.directory().join(path);
                let before = appends.then(|| fs::read_to_string(&file).expect("the file exists") + "\n");
                fs::write(file, before.unwrap_or_default() + text).expect("the folder exists");
            }
        }
    }

    /// Runs commands. They must print the expected JSON at once, unless they only read what a queue delivers.
    pub fn run(&mut self, commands: &str, expected: Option<&str>) {
        let commands = commands
            .replace(INGRESS, &self.ingress)
            .replace(SERVER, &self.server);
        let may_wait = commands.trim_end().ends_with(READS_DELIVERY);
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let mut output = self.terminal.run(&commands);
        while expected.is_some_and(|json| without_id(json) != without_id(&output)) {
            assert!(
                may_wait && Instant::now() < deadline,
                "{output}\nis not\n{expected:?}"
            );
            output = self.terminal.run(&format!("sleep 1\n{commands}"));
        }
        self.output.push(output);
    }

    /// Opens the home page of the application, as a browser would.
    pub fn open_home_page(&self) {
        let host = self.ingress.trim_start_matches("http://");
        let mut stream = TcpStream::connect(host).expect("the ingress listens");
        write!(
            stream,
            "GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
        )
        .expect("it reads the request");

        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("it responds");
        let response = String::from_utf8_lossy(&response);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }

    /// Presses Ctrl-C in the terminal of the node, if one runs.
    pub fn stop_node(&mut self) {
        if let Some(mut node) = self.node.take() {
            node.interrupt();
        }
    }

    fn start_demo(&mut self) {
        let output = self.start_node("cleave demo", |line| line.starts_with("Ctrl-C stops"));
        self.use_addresses(&output, "The shop   http://", "Cleave     http://");
    }

    fn start_dev(&mut self) {
        let is_last = |line: &str| line.starts_with("  shell ") || line == "waiting for a change";
        let output = self.start_node("cleave dev", is_last);
        assert!(output.contains(" serves version "), "{output}");
        self.use_addresses(&output, "  page     http://", "CLEAVE_SERVER=http://");
    }

    /// Replaces the node, and returns the output of its start.
    fn start_node(&mut self, command: &str, is_last: impl Fn(&str) -> bool) -> String {
        self.stop_node();
        let mut node = self.open_terminal();
        node.start(&format!("{command} --ui 127.0.0.1:0 --ingress 127.0.0.1:0"));
        let output = self.node.insert(node).read_until(is_last);
        self.output.push(output.clone());
        output
    }

    fn use_addresses(&mut self, output: &str, ingress_label: &str, server_label: &str) {
        let address = |label: &str| {
            let (_, rest) = output.split_once(label)?;
            Some(format!("http://{}", rest.split(['/', ' ', '\n']).next()?))
        };
        // A project that has only functions has no page.
        self.ingress = address(ingress_label).unwrap_or_default();
        self.server = address(server_label).expect("the node prints its address");
        self.terminal.run(&format!("CLEAVE_SERVER={}", self.server));
    }
}

/// Opens a terminal that keeps its files in the reader's folder, `$HERE`, and opens no browser.
fn open_terminal(folder: &Path, directory: &Path) -> Terminal {
    let mut terminal = Terminal::open();
    terminal.run(&format!(
        r#"HERE='{}'; cd '{}'; unset DISPLAY WAYLAND_DISPLAY
        export PATH="$HERE/bin:$PATH" XDG_STATE_HOME="$HERE/state" TMPDIR="$HERE/tmp""#,
        folder.display(),
        directory.display()
    ));
    terminal
}

/// Parses a response, and removes the random id of a note.
fn without_id(json: &str) -> Option<serde_json::Value> {
    let mut value: serde_json::Value = serde_json::from_str(json).ok()?;
    if let Some(object) = value.as_object_mut() {
        object.remove("id");
    }
    Some(value)
}
