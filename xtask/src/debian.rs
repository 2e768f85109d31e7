//! Installs Debian packages as root, or prints the command to type. Downloads packages without installing them.
//!
//! Never asks a question and never removes a package. On other systems, the error names the missing packages.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};

use crate::command;
use crate::progress::print_detail;

/// Program that Debian's packages ask before they start a service. It exists only if an administrator has written it.
const SERVICE_POLICY: &str = "/usr/sbin/policy-rc.d";

/// Packages with a service of the same name. Tests start these servers themselves.
const SERVICES: [&str; 4] = ["redis-server", "postgresql", "pgbouncer", "nats-server"];

/// Whether this process may install packages and update their lists.
pub static MAY_CHANGE: OnceLock<bool> = OnceLock::new();

pub fn may_change() -> bool {
    MAY_CHANGE.get() == Some(&true)
}

/// Installs `packages`. Their services do not start, neither now nor with the system. `purpose` completes "needed for …"
/// in messages.
pub fn install(packages: &[&str], purpose: &str) -> Result<()> {
    check_rights(packages, purpose)?;
    let policy = ServicePolicy::deny()?;
    run_apt_get(packages, purpose)?;
    drop(policy);
    for service in packages.iter().filter(|package| SERVICES.contains(package)) {
        if Path::new("/run/systemd/system").is_dir() {
            command::run(command::program("systemctl").args(["disable", service]))
                .context("keep the installed service from starting with the system")?;
        }
    }
    Ok(())
}

/// Downloads a package into a folder. Its version is that for this system's release.
pub fn download(package: &str, folder: &Path) -> Result<()> {
    if command::on_path("apt-get").is_none() {
        bail!("`{package}` is needed from Debian, and this is not a Debian system");
    }
    // Otherwise apt would warn that its own user cannot write into the folder.
    let as_root = "APT::Sandbox::User=root";
    let mut apt_get = apt_get();
    apt_get.args(["--quiet=2", "--option", as_root, "download", package]);
    command::run(apt_get.current_dir(folder))
        .with_context(|| format!("download `{package}`; `apt-get update` as root updates the package lists"))
}

/// Updates the package lists if this process can. Container images often have none. If they exist, this takes seconds.
pub fn update_lists() -> Result<()> {
    if !may_change() || command::on_path("apt-get").is_none() || !is_root()? {
        return Ok(());
    }
    command::run(apt_get().arg("update").arg("--quiet=2")).context("update the package lists")
}

/// Denies the start of services until it is dropped. The policy of an administrator stays as it is.
struct ServicePolicy {
    is_ours: bool,
}

impl ServicePolicy {
    fn deny() -> Result<Self> {
        let file = std::fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o755)
            .open(SERVICE_POLICY);
        let mut file = match file {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                return Ok(Self { is_ours: false });
            }
            Err(error) => return Err(error).with_context(|| format!("create {SERVICE_POLICY}")),
        };
        let policy = Self { is_ours: true };
        // 101 means denied. If this process is killed and the file stays, it denies nothing any more.
        let script = format!(
            "#!/bin/sh\nkill -0 {} 2>/dev/null || exit 0\nexit 101\n",
            std::process::id()
        );
        file.write_all(script.as_bytes())
            .with_context(|| format!("write {SERVICE_POLICY}"))?;
        Ok(policy)
    }
}

impl Drop for ServicePolicy {
    fn drop(&mut self) {
        if self.is_ours {
            // If this fails, the file has no effect after this process.
            let _ = std::fs::remove_file(SERVICE_POLICY);
        }
    }
}

/// Returns an error with the remedy if this process cannot install packages.
fn check_rights(packages: &[&str], purpose: &str) -> Result<()> {
    let needed = format!("{} needed for {purpose}", packages.join(", "));
    if command::on_path("apt-get").is_none() {
        bail!("{needed}, and this is not a Debian system: install the equivalent by hand");
    }
    if !is_root()? {
        let packages = packages.join(" ");
        bail!("{needed}: run `sudo apt-get install --yes {packages}`, then start again");
    }
    if !may_change() {
        bail!("{needed}: add --install");
    }
    Ok(())
}

fn run_apt_get(packages: &[&str], purpose: &str) -> Result<()> {
    print_detail(&format!(
        "installing {} (needed for {purpose})",
        packages.join(", ")
    ));
    update_lists()?;
    let mut install = apt_get();
    install.args(["install", "--yes", "--no-remove", "--no-install-recommends"]);
    command::run(install.arg("--quiet=2").args(packages))
        .with_context(|| format!("install packages for {purpose}"))
}

fn apt_get() -> std::process::Command {
    let mut apt_get = command::program("apt-get");
    apt_get.env("DEBIAN_FRONTEND", "noninteractive");
    apt_get
}

fn is_root() -> Result<bool> {
    Ok(command::capture_stdout(command::program("id").arg("-u"))?.trim() == "0")
}
