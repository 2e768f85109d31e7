//! `Folder`: the files of a cluster. It has no other state, so a second process can work with a running cluster.
//!
//! | path | content |
//! |---|---|
//! | `control-plane/` | the data, keys and logs of the real programs, with `kubeconfig` and `audit.log` |
//! | `images/NAME/` | the root folder of containers |
//! | `logs/POD.log` | the output of all pods that had this name, and what the kubelet did with them |
//! | `pods/POD/` | the volumes of a pod, and the id of its process |
//! | `claims/` | the volumes that outlive their pods |
//! | `hosts` | `/etc/hosts` of all pods |
//!
//! Pods of different namespaces must have different names.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::{image, process};

/// Number of lines that [`Folder::log_tails`] has of each pod.
const TAIL_LINES: usize = 30;

#[derive(Debug, Clone)]
pub struct Folder(PathBuf);

impl Folder {
    /// Opens the folder of a cluster, and creates it if necessary.
    pub fn open(path: &Path) -> Result<Self> {
        for part in ["control-plane", "images", "logs"] {
            fs::create_dir_all(path.join(part)).with_context(|| format!("create {}", path.display()))?;
        }
        Ok(Self(path.canonicalize()?))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.control_plane().join("kubeconfig")
    }

    /// Returns the file in which the API server records each request of a service account, as a line of JSON.
    pub fn audit_log(&self) -> PathBuf {
        self.control_plane().join("audit.log")
    }

    pub fn log(&self, pod: &str) -> PathBuf {
        self.0.join(format!("logs/{pod}.log"))
    }

    /// Returns the ends of the logs of all pods that ever ran, for a failed test.
    pub fn log_tails(&self) -> String {
        let entries = fs::read_dir(self.0.join("logs")).into_iter().flatten().flatten();
        let mut logs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        logs.sort();

        logs.iter().map(|log| tail(log)).collect::<Vec<_>>().join("\n")
    }

    /// Builds an image. The binary `cleave` stands for the base of the Dockerfile, and `context` has the files to copy.
    pub fn add_image(&self, name: &str, cleave: &Path, dockerfile: &str, context: &Path) -> Result<()> {
        let built = image::build(&self.image(name), cleave, dockerfile, context);
        built.with_context(|| format!("build the image `{name}`"))
    }

    /// Returns a command that runs a program of the image in the container of a pod, as `kubectl exec` does.
    pub fn exec(&self, pod: &str, program: &str) -> Result<Command> {
        let pid = self.pid(pod)?.as_raw_nonzero().to_string();
        let process = Path::new("/proc").join(&pid);
        let owner = process.metadata()?;
        let variables = fs::read_to_string(process.join("environ"))?;

        let mut command = process::command("nsenter");
        command
            .args(["--target", &pid])
            .args(["--mount", "--uts", "--net", "--pid", "--root", "--wd"])
            .arg(format!("--setuid={}", owner.uid()))
            .arg(format!("--setgid={}", owner.gid()))
            .arg(program)
            .envs(variables.split('\0').filter_map(|pair| pair.split_once('=')));
        Ok(command)
    }

    /// Kills the container of a pod with SIGKILL, as a lack of memory does. The kubelet starts it again.
    pub fn kill(&self, pod: &str) -> Result<()> {
        Ok(kill_process(self.pid(pod)?, Signal::KILL)?)
    }

    pub(crate) fn control_plane(&self) -> PathBuf {
        self.0.join("control-plane")
    }

    pub(crate) fn image(&self, name: &str) -> PathBuf {
        self.0.join("images").join(name.replace('/', "_"))
    }

    pub(crate) fn pod(&self, name: &str) -> PathBuf {
        self.0.join("pods").join(name)
    }

    pub(crate) fn claim(&self, uid: &str) -> PathBuf {
        self.0.join("claims").join(uid)
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.0.join("hosts")
    }

    /// Returns the file with the id of a container's first process. It exists while the container runs.
    pub(crate) fn pid_file(&self, pod: &str) -> PathBuf {
        self.pod(pod).join("pid")
    }

    pub(crate) fn pid(&self, pod: &str) -> Result<Pid> {
        let line = fs::read_to_string(self.pid_file(pod)).unwrap_or_default();
        let id = line.strip_suffix('\n').and_then(|id| id.parse().ok());
        id.and_then(Pid::from_raw)
            .with_context(|| format!("the pod `{pod}` has no running container"))
    }
}

/// Returns the last lines of a log, below its name.
pub(crate) fn tail(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();

    let last = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
    format!("--- the end of {} ---\n{last}", log.display())
}
