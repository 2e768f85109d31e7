//! What `cleave record` costs the recorded program, with the two shops in `server/tracers/benchmark`.
//!
//! Each shop runs twice, and the two take turns. A shop tells its own CPU time and memory at `/usage`.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde::Deserialize;

use crate::process::program;
use crate::table::{Bound, Row, measure_paired};

const TURNS: usize = 10;
/// Requests of one turn.
const REQUESTS: u32 = 300;
/// Node.js needs thousands of requests until its compiler has settled.
const WARM_UP_TURNS: usize = 10;

struct Shop {
    process: Child,
    url: String,
}

#[derive(Deserialize)]
struct Usage {
    cpu_us: f64,
    /// The highest resident memory so far.
    memory_kb: f64,
}

pub fn rows() -> Vec<Row> {
    let packages =
        PathBuf::from(std::env::var_os("CLEAVE_TRACER_PACKAGES").expect("`cargo xtask bench` sets it"));
    let shops = [
        (
            "flask",
            "venv/bin/python",
            "main.py",
            ["flask_cpu", "flask_memory_growth"],
        ),
        (
            "express",
            "runtimes/bin/node",
            "main.cjs",
            ["express_cpu", "express_memory_growth"],
        ),
    ];

    let mut rows = Vec::new();
    for (folder, interpreter, main, [cpu_row, memory_row]) in shops {
        let output = tempfile::tempdir().expect("a folder for the recording");
        let interpreter = packages.join(interpreter);
        let mut record = Command::new(program("cleave"));
        record
            .args(["record", "--modules", "catalog,orders,prices", "--output"])
            .arg(output.path());
        let recorded = Shop::start(record.arg("--").arg(&interpreter).arg(main), folder, &packages);
        let plain = Shop::start(Command::new(&interpreter).arg(main), folder, &packages);

        let measure =
            |turns| measure_paired(turns, || recorded.cpu_per_request(), || plain.cpu_per_request());
        measure(WARM_UP_TURNS);
        let before = recorded.usage().memory_kb;
        rows.push(measure(TURNS).row(cpu_row, Bound::AtMost(1.5), 1.15, ("recorded", "plain", "µs")));

        let after = recorded.usage().memory_kb;
        let detail = format!("{before} kB after half of the requests, {after} kB after all");
        rows.push(Row::at_most(memory_row, after / before, (1.1, 1.0), &detail));
    }
    rows
}

impl Shop {
    fn start(command: &mut Command, folder: &str, packages: &Path) -> Self {
        let mut process = command
            .current_dir(
                Path::new(env!("CARGO_MANIFEST_DIR"))
                    .join("../tracers/benchmark")
                    .join(folder),
            )
            .env("NODE_PATH", packages.join("node_modules"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the shop starts");

        let mut lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        let port = lines
            .next()
            .and_then(Result::ok)
            .expect("the shop prints its port");
        Self {
            process,
            url: format!("http://127.0.0.1:{port}"),
        }
    }

    fn get(&self, path: &str) -> Vec<u8> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--fail-early", "--noproxy", "*"]);
        let output = curl
            .arg(format!("{}{path}", self.url))
            .output()
            .expect("curl starts");
        assert!(output.status.success(), "{path}: {}", output.status);
        output.stdout
    }

    fn usage(&self) -> Usage {
        serde_json::from_slice(&self.get("/usage")).expect("JSON")
    }

    fn cpu_per_request(&self) -> f64 {
        let before = self.usage().cpu_us;
        self.get(&format!("/carts/[1-{REQUESTS}]"));
        (self.usage().cpu_us - before) / f64::from(REQUESTS)
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        // This closes the input, at whose end a shop exits.
        let _ = self.process.wait();
    }
}
