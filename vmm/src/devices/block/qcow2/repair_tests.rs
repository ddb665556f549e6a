//! Tests that the error for a rejected image names a command that really fixes it.

use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

use vmm_control::DiskFormat;

use super::ImageError;
use super::interop_tests::{Images, noise};

/// A file name that needs shell quoting.
const NAME: &str = "it's one disk.qcow2";

/// Runs the command from the error message and opens the resulting image.
fn run_suggested_fix(images: &Images, error: &ImageError, fixed: &str) {
    let text = error.to_string();
    let command = text.split('`').rfind(|part| part.starts_with("qemu-img")).unwrap_or_else(|| panic!("{text}"));
    let output = Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    images.open(&[(fixed, DiskFormat::Qcow2)]).unwrap();
}

#[test]
fn unsupported_images_can_be_converted() {
    let images = Images::new();
    images.raw("source.raw", &noise(1 << 20, 1));
    let make = |options: &[&str]| {
        images.qemu_img(&[&["convert", "-f", "raw", "-O", "qcow2"], options, &["source.raw", NAME]].concat());
        images.open(&[(NAME, DiskFormat::Qcow2)])
    };
    for options in [&["-c", "-o", "compression_type=zstd"][..], &["-o", "extended_l2=on"]] {
        let error = make(options).err().unwrap();
        assert!(matches!(error, ImageError::Unsupported { .. }), "{error}");
        run_suggested_fix(&images, &error, &format!("{NAME}.new"));
    }
    for options in ["lazy_refcounts=on", "compat=0.10", "cluster_size=2M"] {
        make(&["-o", options]).unwrap_or_else(|error| panic!("{options}: {error}"));
    }
}

#[test]
fn an_image_that_qemu_did_not_close_can_be_repaired() {
    let images = Images::new();
    images.qemu_img(&["create", "-f", "qcow2", "-o", "lazy_refcounts=on", NAME, "1M"]);
    // Sets the dirty bit, the lowest of the incompatible features.
    fs::File::options().write(true).open(images.path(NAME)).unwrap().write_at(&[1], 79).unwrap();
    let error = images.open(&[(NAME, DiskFormat::Qcow2)]).err().unwrap();
    assert!(matches!(error, ImageError::Damaged { .. }), "{error}");
    run_suggested_fix(&images, &error, NAME);
}

#[test]
fn the_error_for_an_unlisted_backing_file_suggests_a_fix() {
    let images = Images::new();
    images.raw("base.raw", &noise(1 << 20, 1));
    images.qemu_img(&["create", "-f", "qcow2", "-b", "base.raw", "-F", "raw", NAME]);
    let error = images.open(&[(NAME, DiskFormat::Qcow2)]).err().unwrap();
    let listed = format!("`backing={}:raw`", images.path("base.raw").display());
    assert!(error.to_string().contains(&listed), "{error}");
    run_suggested_fix(&images, &error, &format!("{NAME}.new"));
}
