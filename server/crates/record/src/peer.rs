//! `Peer`: a small server in the framework of the recorded program. Measured and rehearsed calls go to it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cleave_load_predict::systems::CallTimes;
use rustix::process::{Signal, kill_process_group};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::program;
use crate::tracers::Language;

/// Maximum time of a script until its result, which usually takes 3 s.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The interpreter and the libraries of a program.
#[derive(Debug, Clone)]
pub struct Runtime {
    pub language: Language,
    pub interpreter: PathBuf,
    pub libraries: Vec<String>,
}

/// A script of a tracer. It ends with this value, together with its children.
struct Script(Child);

#[derive(Deserialize)]
pub struct Address {
    pub port: u16,
    /// The framework and its server.
    pub name: String,
}

pub struct Peer {
    pub address: Address,
    _script: Script,
}

impl Runtime {
    pub async fn start_peer(&self, tracers: &Path) -> Result<Peer, String> {
        let mut script = self.start(tracers, "peer", None)?;
        Ok(Peer {
            address: script.result().await?,
            _script: script,
        })
    }

    /// Times calls to a peer. Returns their costs as attributes of a resource.
    pub async fn measure_calls(&self, tracers: &Path) -> Result<Vec<(&'static str, String)>, String> {
        let peer = self.start_peer(tracers).await?;
        let times: CallTimes = self
            .start(tracers, "measure", Some(peer.address.port))?
            .result()
            .await?;
        Ok(times.attributes(&peer.address.name))
    }

    fn start(&self, tracers: &Path, name: &str, port: Option<u16>) -> Result<Script, String> {
        let script = match self.language {
            Language::Python => format!("python/{name}.py"),
            Language::Node => format!("node/{name}.cjs"),
        };
        let child = Command::new(&self.interpreter)
            .arg(tracers.join(script))
            .args(port.map(|port| port.to_string()))
            .args(&self.libraries)
            // These options may load code of the program.
            .env_remove("NODE_OPTIONS")
            .env_remove("NODE_USE_ENV_PROXY")
            .current_dir(tracers)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Ctrl-C is for the program, whose last requests still need the peer.
            .process_group(0)
            .spawn();
        child.map(Script).map_err(|error| error.to_string())
    }
}

impl Script {
    /// Returns its first line of JSON. The user's `sitecustomize.py` or libraries can print too.
    async fn result<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let (stdout, stderr) = self
            .0
            .stdout
            .as_mut()
            .zip(self.0.stderr.as_mut())
            .expect("both are pipes");
        let read = async {
            let mut lines = BufReader::new(stdout).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                if let Ok(result) = serde_json::from_slice(&line) {
                    return Ok(result);
                }
            }

            let mut errors = String::new();
            let _ = stderr.read_to_string(&mut errors).await;
            Err(errors
                .lines()
                .rfind(|line| line.contains("Error"))
                .unwrap_or("it ended early")
                .to_owned())
        };
        tokio::time::timeout(TIMEOUT, read)
            .await
            .map_err(|_| format!("no result within {TIMEOUT:?}"))?
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        if let Some(group) = program::pid(&self.0) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
