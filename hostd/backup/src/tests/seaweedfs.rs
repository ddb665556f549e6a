//! An S3 server on the loopback interface. The tests of the CLI include this file too.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// Where `make test` installs it (.ci/tools.sh). The tests of two crates at different depths include this file.
const WEED: &str = "target/tools/bin/weed";

pub(crate) struct SeaweedFs {
    process: Child,
    port: u16,
    secret: String,
    directory: TempDir,
}

impl SeaweedFs {
    /// Starts a server that has the bucket `vault`, and the access keys `tester` and `host`.
    pub(crate) fn start(secret: &str) -> Self {
        let mut candidates = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|it| it.join(WEED));
        let weed = candidates.find(|it| it.exists()).unwrap_or_else(|| panic!("{WEED} is missing: run `make test`"));
        let directory = TempDir::new().unwrap();
        let identity = |name: &str, actions: &[&str]| serde_json::json!({ "name": name, "credentials": [{ "accessKey": name, "secretKey": secret }], "actions": actions });
        let identities =
            [identity("tester", &["Admin", "Read", "Write", "List"]), identity("host", &["Read", "Write", "List"])];
        fs::write(directory.path().join("s3.json"), serde_json::json!({ "identities": identities }).to_string())
            .unwrap();
        let listeners = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners.map(|listener| listener.local_addr().unwrap().port());
        let mut command = Command::new(weed);
        command.args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=128", "-master.peers=none"]);
        command.args(["-volume.max=32", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]);
        for (service, ports) in ["s3", "master", "volume", "filer"].iter().zip(ports.chunks(2)) {
            command.args([format!("-{service}.port={}", ports[0]), format!("-{service}.port.grpc={}", ports[1])]);
        }
        let log = File::create(directory.path().join("log")).unwrap();
        command.current_dir(directory.path()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut server =
            Self { process: command.spawn().unwrap(), port: ports[0], secret: secret.to_owned(), directory };

        let deadline = Instant::now() + Duration::from_secs(120);
        while server.request("tester", "PUT", "vault", "").is_none() {
            let is_starting = server.process.try_wait().unwrap().is_none() && Instant::now() < deadline;
            assert!(is_starting, "{}", fs::read_to_string(server.directory.path().join("log")).unwrap());
            std::thread::sleep(Duration::from_millis(200));
        }
        server
    }

    /// Returns the response if the request succeeds. curl signs a query as it is, so it must be sorted.
    pub(crate) fn request(&self, user: &str, method: &str, path: &str, body: &str) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "60", "-X", method]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{user}:{}", self.secret)]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &self.url(path)]);
        if path == "locked" {
            curl.args(["-H", "x-amz-bucket-object-lock-enabled: true"]);
        }
        if !body.is_empty() {
            curl.args(["-H", "Content-Type: application/octet-stream", "--data-binary", body]);
        }
        let output = curl.output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Creates the bucket `locked` with Object Lock. The access key `host` cannot delete in it.
    pub(crate) fn create_locked_bucket(&self) {
        self.request("tester", "PUT", "locked", "").unwrap();
        self.set_default_retention("COMPLIANCE", 1);
        let policy = serde_json::json!({ "Version": "2012-10-17", "Statement": [{
            "Effect": "Deny",
            "Principal": "*",
            "Condition": { "StringEquals": { "aws:username": "host" } },
            "Action": ["s3:DeleteObject", "s3:DeleteObjectVersion", "s3:PutBucketObjectLockConfiguration"],
            "Resource": ["arn:aws:s3:::locked", "arn:aws:s3:::locked/*"],
        }] });
        self.request("tester", "PUT", "locked?policy=", &policy.to_string()).unwrap();
    }

    pub(crate) fn set_default_retention(&self, mode: &str, days: u32) {
        let settings = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
             <Mode>{mode}</Mode><Days>{days}</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
        );
        self.request("tester", "PUT", "locked?object-lock=", &settings).unwrap();
    }

    /// The key and the id of each version in the bucket `locked`, without the delete markers.
    pub(crate) fn versions(&self) -> Vec<(String, String)> {
        let listing = self.request("tester", "GET", "locked?versions=", "").unwrap();
        let field = |version: &str, name: &str| {
            version.split_once(&format!("<{name}>")).unwrap().1.split_once('<').unwrap().0.to_owned()
        };
        listing.split("<Version>").skip(1).map(|it| (field(it, "Key"), field(it, "VersionId"))).collect()
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/{path}", self.port)
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
