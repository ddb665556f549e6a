//! Images from a URL. The servers are the test's own, on loopback.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;

use crate::site::{Host, TestDir};

/// Serves the files of `root` until the process ends. Returns its address.
pub(super) fn serve(root: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head[0].split([' ', '?']).nth(1).unwrap();
            let (directory, name) = path.rsplit_once('/').unwrap();
            // The credentials are user:secret.
            let is_authorized = head.iter().any(|line| line.ends_with("Basic dXNlcjpzZWNyZXQ="));
            let (status, body) = match (directory, fs::read(root.join(name))) {
                ("/latest", _) => (format!("302 Found\r\nLocation: /{name}"), Vec::new()),
                (to, _) if to.starts_with("/to/") => {
                    (format!("302 Found\r\nLocation: http://{}/{name}", &to[4..]), Vec::new())
                }
                ("/inner", _) => (format!("302 Found\r\nLocation: /private/{name}"), Vec::new()),
                ("/loop", _) => (format!("302 Found\r\nLocation: {path}"), Vec::new()),
                ("/private", _) if !is_authorized => ("401 Unauthorized".to_owned(), Vec::new()),
                (_, Ok(body)) => ("200 OK".to_owned(), body),
                (_, Err(_)) => ("404 Not Found".to_owned(), Vec::new()),
            };
            let length = body.len() + usize::from(directory == "/short");
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
            let _ = stream.write_all(&[head.as_bytes(), &body].concat());
        }
    });
    address
}

/// Returns whether the command succeeded, and all that it printed.
fn run(host: &Host, line: &str) -> (bool, String) {
    let output = host.command(line).env("NO_PROXY", "127.0.0.1").env("no_proxy", "127.0.0.1").output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!printed.contains("secret"), "{printed}");
    (output.status.success(), printed)
}

#[test]
fn images_are_downloaded_verified_and_unpacked() {
    let dir = TestDir::new();
    let (host, server) = (dir.site("n1"), serve(dir.path("two")));
    dir.sh("truncate -s 3M disk; head -c 1M /dev/urandom >>disk; truncate -s 5M disk; cd two
        qemu-img convert -O qcow2 ../disk cloud.qcow2; cp ../disk plain.raw; xz -0 <cloud.qcow2 >xz.qcow2.xz
        gzip <../disk >gzip.img.gz; zstd <../disk >zstd.raw.zst; xorriso -as mkisofs -quiet -o setup.iso ../writer.o");
    let checksum = |algorithm: &str, file: &str| {
        format!("--checksum {algorithm}:{}", dir.sh(&format!("{algorithm}sum <two/{file} | cut -d ' ' -f 1")))
    };
    let expected = fs::read(dir.path("disk")).unwrap();
    for (file, url, algorithm) in [
        ("plain.raw", format!("http://{server}"), "sha256"),
        ("xz.qcow2.xz", format!("http://{server}/latest"), "sha512"),
        ("gzip.img.gz", format!("http://user:secret@{server}/private"), "sha256"),
        ("zstd.raw.zst", format!("http://{server}"), "sha512"),
    ] {
        let (ok, printed) = run(&host, &format!("disk upload {url}/{file}?token=secret {}", checksum(algorithm, file)));
        assert!(ok && host.content(file.split('.').next().unwrap()) == expected, "{file}: {printed}");
    }
    let create = format!("vm create web --image http://{server}/cloud.qcow2 {}", checksum("sha512", "cloud.qcow2"));
    assert!(run(&host, &create).0 && host.content("web-root") == expected);
    let (ok, printed) = run(&host, &format!("disk upload http://{server}/setup.iso"));
    assert!(ok && printed.contains("is not verified"), "{printed}");
    assert_eq!(host.json("disk show setup.iso")["item"]["content"], "iso");
    assert!(host.content("setup.iso") == fs::read(dir.path("two/setup.iso")).unwrap());
    host.ok(&format!("disk upload two/xz.qcow2.xz --name local {}", checksum("sha256", "xz.qcow2.xz")));
}

#[test]
fn a_failed_download_or_a_wrong_checksum_leaves_no_disk() {
    let dir = TestDir::new();
    let (host, server) = (dir.site("n1"), serve(dir.path("two")));
    dir.sh("head -c 100K /dev/urandom >two/image; echo '<!DOCTYPE html>' >two/page");
    let (url, wrong) = (format!("http://user:secret@{server}"), format!("--checksum sha256:{}", "0".repeat(64)));
    for (line, error) in [
        (format!("disk upload {url}/image {wrong}"), "no disk was created"),
        (format!("vm create web --image {url}/image {wrong}"), "no disk was created"),
        (format!("disk upload two/image {wrong}"), "no disk was created"),
        (format!("disk upload {url}/missing?token=secret"), "404 Not Found"),
        (format!("disk upload http://{server}/private/image"), "401 Unauthorized"),
        (format!("disk upload {url}/loop/image"), "redirects more than 10 times"),
        (format!("disk upload {url}/short/image"), "the transfer failed after"),
        (format!("disk upload {url}/page"), "it is a web page"),
        (format!("disk upload ftp://user:secret@{server}/image"), "use http or https"),
        (format!("disk upload {url}x/image"), "its URL is invalid"),
        (format!("disk upload {url}/image --checksum md5:{}", "0".repeat(32)), "sha256: and 64 hexadecimal digits"),
    ] {
        let (ok, printed) = run(&host, &line);
        assert!(!ok && printed.contains(error), "{line}: {printed}");
    }
    assert_eq!([host.names("disk"), host.names("vm")].concat(), [""; 0]);
}

#[test]
fn credentials_follow_redirects_only_within_their_server() {
    let dir = TestDir::new();
    let (host, [own, other]) = (dir.site("n1"), [(); 2].map(|()| serve(dir.path(""))));
    let upload = |to: &str| run(&host, &format!("disk upload http://user:secret@{own}/to/{to}/inner/writer.raw"));
    let (ok, printed) = upload(&other);
    assert!(!ok && printed.contains("401"), "{printed}");
    assert!(upload(&own).0);
}
