//! A private PostgreSQL server for a test, from Debian's package, on a socket in a temporary directory.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

pub(crate) struct Postgres {
    home: TempDir,
    bin_dir: PathBuf,
}

impl Postgres {
    pub(crate) fn start() -> Postgres {
        let versions = std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is installed; `make setup` does it");
        let bin_dir = versions.flatten().map(|version| version.path().join("bin")).max().expect("a version of it");
        let home = tempfile::Builder::new().prefix("dwh-postgres").tempdir_in("/tmp").expect("a directory");
        let server = Postgres { home, bin_dir };
        // PostgreSQL does not run as root.
        if rustix::process::geteuid().is_root() {
            let owned = Command::new("chown").arg("postgres").arg(server.home.path()).status();
            assert!(owned.expect("chown runs").success());
        }
        let data = server.data();
        server.run("initdb", &["-D", &data, "-A", "trust", "-U", "postgres", "--no-sync"]);
        let options =
            format!("-k {} -c listen_addresses= -c fsync=off -c timezone=Asia/Kolkata", server.home.path().display());
        let log = format!("{data}/log");
        server.run("pg_ctl", &["-D", &data, "-o", &options, "-l", &log, "-w", "start"]);
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@localhost/postgres?host={}", self.home.path().display())
    }

    fn data(&self) -> String {
        self.home.path().join("data").display().to_string()
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let program = self.bin_dir.join(program);
        let mut command = match rustix::process::geteuid().is_root() {
            true => Command::new("setpriv"),
            false => Command::new(&program),
        };
        if rustix::process::geteuid().is_root() {
            command.args(["--reuid", "postgres", "--regid", "postgres", "--clear-groups", "--"]).arg(&program);
        }
        let done =
            command.args(arguments).current_dir(self.home.path()).env_clear().env("PATH", "/usr/bin:/bin").output();
        let done = done.expect("it runs");
        assert!(done.status.success(), "{}: {}", program.display(), String::from_utf8_lossy(&done.stderr));
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.run("pg_ctl", &["-D", &self.data(), "-m", "immediate", "-w", "stop"]);
    }
}
