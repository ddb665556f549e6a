//! Images that are refreshed from a URL. The server is the test's own, on loopback.

use super::urls::serve;
use crate::site::{TestDir, until};

#[test]
fn an_image_follows_its_url_and_survives_a_failed_refresh() {
    let dir = TestDir::new();
    let (host, server) = (dir.site("n1"), serve(dir.path("two")));
    let publish = |model: &str| {
        dir.sh(&format!(
            "head -c 1M /dev/urandom >{model}; qemu-img convert -O qcow2 {model} two/cloud.qcow2
            cd two; sha512sum cloud.qcow2 >SUMS"
        ))
    };
    let assert_is = |disk: &str, model: &str| {
        dir.sh(&format!("qemu-img compare {model} {}", host.ok(&format!("disk paths {disk}"))));
    };
    let refresh = || host.ok("image-source refresh base");
    publish("first");
    let url = format!("http://user:secret@{server}/private");
    host.ok(&format!("image-source create base --url {url}/cloud.qcow2?t=secret --checksum-url {url}/SUMS --keep 2"));
    host.ok("vm create old --firmware bios --image base");
    host.rejects("vm create direct --firmware bios --disk id=root,path=disk:base", "attach a copy");
    // An unchanged checksum needs no download.
    dir.sh("rm two/cloud.qcow2");
    assert!(refresh().contains("version 1"));

    publish("second");
    assert!(refresh().contains("version 2"));
    host.ok("vm create new --firmware bios --image base");
    for (disk, model) in [("old-root", "first"), ("base-v1", "first"), ("new-root", "second")] {
        assert_is(disk, model);
    }

    publish("third");
    dir.sh("echo damage >>two/cloud.qcow2");
    host.rejects("image-source refresh base", "its checksum is");
    assert_is("base", "second");
    let status = || {
        let output = host.command("status").output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    until("the alarm is raised", || status().contains("cannot refresh image base"));
    for line in ["-o json image-source show base", "-o json events --entity image_source/base"] {
        let printed = host.ok(line);
        assert!(printed.contains("/private/cloud.qcow2") && !printed.contains("secret"), "{printed}");
    }

    // Without a checksum URL, the image itself is compared.
    publish("third");
    host.ok("image-source set base --checksum-url none");
    for _ in 0..2 {
        assert!(refresh().contains("version 3"));
    }
    assert_is("base", "third");
    assert_eq!(host.names("disk"), ["base", "base-v2", "new-root", "old-root"]);
    until("the alarm ends", || !status().contains("cannot refresh"));

    dir.sh("echo '{\"error\":\"maintenance\"}' >two/cloud.raw");
    host.ok(&format!("image-source set base --url {url}/cloud.raw"));
    host.rejects("image-source refresh base", "no whole sectors");
    assert_is("base", "third");
}
