"""Creates image files from their names, `SEED_BYTES_CONTENT_VARIANT.FORMAT`, so that a script needs no other input."""

import random
import re
import subprocess
import tarfile
from pathlib import Path

from hosts import FILES, execute

NAME = re.compile(r"(?:/[\w/]+/)?(\d+)_(\d+)_([a-z0-9]+)_([a-z0-9]+)\.(raw|qcow2)")
SIZES = (1 << 20, 2 << 20, 1_000_448, 1_500_672, (1 << 20) + 512)
# A guest can store the signature of any format on its disk.
CONTENTS = ("random", "qcow2", "vmdk", "vhd", "iso", "tar", "gzip")
# In the disk of the UEFI variables; see vmm/control/src/variables/tpm.rs.
TPM_OFFSET = 0x10A000
QCOW2_VARIANTS = {
    "plain": "",
    "v2": "-o compat=0.10",
    "v2snapshot": "-o compat=0.10",
    "snapshot": "",
    "bitmap": "",
    "dirtybitmap": "",
    "compressed": "-c",
    "smallclusters": "-o cluster_size=512,refcount_bits=64",
    "largeclusters": "-o cluster_size=1M",
    "lazy": "-o lazy_refcounts=on,preallocation=metadata",
}


def empty_image(*options: str) -> bytes:
    execute("qemu-img", "create", *options, FILES / "inner", "512K")
    return (FILES / "inner").read_bytes()


def guest_content(seed: int, size: int, kind: str) -> bytes:
    rng, content = random.Random(seed), bytearray(size)
    for start in (*(rng.randrange(65536, size - 20_000) for _ in range(4)), size - 20_000):
        content[start : start + 20_000] = rng.randbytes(10_000) * 2
    start, signature = 0, b""
    match kind:
        case "qcow2" | "vmdk":
            signature = empty_image("-f", kind)
        case "vhd":
            start, signature = size - 512, empty_image("-f", "vpc", "-o", "subformat=fixed")[-512:]
        case "iso":
            start, signature = 32768, b"\x01CD001\x01"
        case "tar":
            signature = tarfile.TarInfo("file").tobuf()
        case "tpm":
            content, start, signature = bytearray(size), TPM_OFFSET, b"QUORTPM2" + rng.randbytes(1000)
        case "gzip":
            signature = b"\x1f\x8b\x08\x00"
    content[start : start + len(signature)] = signature
    return bytes(content)


def create(name: re.Match[str]) -> bytes:
    """Returns the content that a guest must see."""
    seed, size, kind, variant, image_format = name.groups()
    path: Path = FILES / name[0]
    path.parent.mkdir(exist_ok=True)
    content = guest_content(int(seed), int(size), kind)
    if image_format == "raw":
        path.write_bytes(content)
        return content
    (FILES / "source").write_bytes(content)
    execute("qemu-img", "convert", "-f", "raw", "-O", "qcow2", *QCOW2_VARIANTS[variant].split(), FILES / "source", path)
    if variant.endswith("snapshot"):
        execute("qemu-img", "snapshot", "-c", "internal", path)
    if variant.endswith("bitmap"):
        execute("qemu-img", "bitmap", "--add", path, "checkpoint")
    if variant == "dirtybitmap":
        # A crash leaves the bitmap marked as in use.
        subprocess.run(["qemu-io", "-f", "qcow2", "-c", "flush", "-c", "sigraise 9", path], check=False)
    return content
