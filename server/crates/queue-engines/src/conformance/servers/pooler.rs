//! `Pooler`: a real PgBouncer in front of a Postgres server. Tests declare it with `#[ignore = "needs pgbouncer"]`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Instant;

use super::{START_TIMEOUT, Server, pause, postgres_user, reserve_address};

/// A running pooler. Dropping it ends its process.
#[derive(Debug)]
pub struct Pooler {
    process: Child,
    port: u16,
}

impl Server {
    /// Writes a file in the folder of a Postgres server, which only its user can read. Its data is in `data/`.
    pub fn write_private(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::write(&path, content).expect("the temporary directory is writable");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the file was just written");
        if let Some((user, group)) = postgres_user() {
            chown(&path, Some(user), Some(group)).expect("root can change the owner of its file");
        }
        path
    }
}

impl Pooler {
    /// Starts the pooler. `settings` are lines of `pgbouncer.ini`.
    pub fn start(server: &Server, settings: &str) -> Self {
        let users = server.write_private("pooler-users", "\"postgres\" \"\"\n");
        // Only root has the folder of Debian's package on its `PATH`.
        let debian = Path::new("/usr/sbin/pgbouncer");
        let program = if debian.exists() { debian } else { Path::new("pgbouncer") };

        let port = reserve_address().port();
        let log = server.write_private(&format!("pooler-{port}.log"), "");
        let config = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = {}\nlogfile = {}\n{settings}\n",
            server.port,
            users.display(),
            log.display()
        );
        let mut command = server.new_command(program);
        command
            .arg(server.write_private("pooler.ini", config))
            .stderr(Stdio::null());
        let process = command
            .spawn()
            .expect("`cargo xtask test --install` installs `pgbouncer` on Debian");

        let mut pooler = Self { process, port };
        let deadline = Instant::now() + START_TIMEOUT;
        while matches!(pooler.process.try_wait(), Ok(None)) && Instant::now() < deadline {
            if fs::read_to_string(&log).is_ok_and(|log| log.contains("process up")) {
                return pooler;
            }
            pause();
        }
        panic!("`pgbouncer` does not start with `{settings}`")
    }

    /// Returns the address for clients.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
