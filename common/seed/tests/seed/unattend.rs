//! The unattend CD-ROM, as `xorriso` reads it, and the validation of its file.

use std::process::Command;

use seed::unattend::{MAX_BYTES, image, normalized};

/// Runs `script` in a directory that has the image as `cd.iso`.
fn read_image(text: &str, script: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cd.iso"), image(text)).unwrap();
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn of_size(bytes: usize) -> String {
    let text = |filler: &str| format!("<unattend>서버{filler}</unattend>");
    text(&"x".repeat(bytes - text("").len()))
}

#[test]
fn both_directory_trees_have_the_file_under_both_names() {
    for (tree, names, bytes) in [
        ("norock", "Autounattend.xml\nUnattend.xml\n", 2049),
        ("nojoliet", "AUTOUNATTEND.XML\nUNATTEND.XML\n", MAX_BYTES),
    ] {
        let text = normalized(&of_size(bytes)).unwrap();
        let script = format!(
            "xorriso -abort_on WARNING -read_fs {tree} -osirrox on -indev cd.iso -extract / files >&2
             chmod u+w files; ls files; cat files/*"
        );
        assert_eq!(read_image(&text, &script), format!("{names}{text}{text}"));
    }
}

/// The target of a migration rebuilds the CD-ROM under the running guest, possibly with a later release.
#[test]
fn the_image_never_changes() {
    let digest = read_image("<unattend/>", "sha256sum <cd.iso");
    assert_eq!(&digest[..64], "408d8c3716c9ace3407063ba924f1c972c1f92f73a09b15b824940647885833f");
}

#[test]
fn the_stored_file_declares_utf8_and_has_no_bom() {
    let body = "\r\n<unattend xmlns=\"urn:schemas-microsoft-com:unattend\"><!-- é --></unattend>\r\n";
    let expected = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?>{body}");
    for start in ["\u{feff}<?xml version='1.0' encoding='UTF-16'?>", "\r\n <?xml version=\"1.0\" standalone=\"yes\"?>"]
    {
        assert_eq!(normalized(&format!("{start}{body}")).unwrap(), expected);
    }
    for unchanged in [&expected, "<unattend/>", "<?xml-stylesheet href='a'?><unattend/>"] {
        assert_eq!(normalized(unchanged).unwrap(), unchanged);
    }
}

#[test]
fn an_invalid_file_is_rejected_with_the_cause() {
    for (text, expected) in [
        ("#cloud-config\n", "not well-formed XML"),
        (" \n", "not well-formed XML"),
        ("<unattend>\n<settings></unattend>", "mismatched end tag at 2:"),
        ("<unattend><a wcm:action='add'/></unattend>", "undeclared namespace prefix at 1:"),
        ("<!DOCTYPE unattend [<!ENTITY a 'b'>]><unattend/>", "DTD"),
        (&"<a>".repeat(MAX_BYTES / 3), "not well-formed XML"),
        ("<domain type='kvm'/>", "its root element is <domain>"),
        (&of_size(MAX_BYTES + 1), "it has 65537 bytes"),
    ] {
        let error = normalized(text).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_deeply_nested_file_is_rejected() {
    let text = format!("<unattend>{}{}</unattend>", "<a>".repeat(9000), "</a>".repeat(9000));
    let error = normalized(&text).unwrap_err().to_string();
    assert!(error.contains("more than 128 levels"), "{error}");
}
