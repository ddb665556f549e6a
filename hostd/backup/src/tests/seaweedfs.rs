//! An S3 server on the loopback interface. The tests of the CLI include this file too.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// `make test` installs it (.ci/tools.sh).
const WEED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/bin/weed");

pub struct SeaweedFs {
    process: Child,
    port: u16,
    directory: TempDir,
}

impl SeaweedFs {
    /// Starts a server that has the bucket `vault`, and the access key `tester`.
    pub fn start(secret: &str) -> Self {
        assert!(Path::new(WEED).exists(), "{WEED} is missing: run `make test`");
        let directory = TempDir::new().unwrap();
        let identity = serde_json::json!({
            "name": "tester",
            "credentials": [{ "accessKey": "tester", "secretKey": secret }],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        fs::write(directory.path().join("s3.json"), serde_json::json!({ "identities": [identity] }).to_string())
            .unwrap();
        let listeners = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners.map(|listener| listener.local_addr().unwrap().port());
        let mut command = Command::new(WEED);
        command.args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=128", "-master.peers=none"]);
        command.args(["-volume.max=32", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]);
        for (service, ports) in ["s3", "master", "volume", "filer"].iter().zip(ports.chunks(2)) {
            command.args([format!("-{service}.port={}", ports[0]), format!("-{service}.port.grpc={}", ports[1])]);
        }
        let log = File::create(directory.path().join("log")).unwrap();
        command.current_dir(directory.path()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut server = Self { process: command.spawn().unwrap(), port: ports[0], directory };

        let deadline = Instant::now() + Duration::from_secs(120);
        while !server.create_bucket(secret) {
            let is_starting = server.process.try_wait().unwrap().is_none() && Instant::now() < deadline;
            assert!(is_starting, "{}", fs::read_to_string(server.directory.path().join("log")).unwrap());
            std::thread::sleep(Duration::from_millis(200));
        }
        server
    }

    fn create_bucket(&self, secret: &str) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "30", "-X", "PUT"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("tester:{secret}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &self.url("vault")]);
        curl.output().unwrap().status.success()
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/{path}", self.port)
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
