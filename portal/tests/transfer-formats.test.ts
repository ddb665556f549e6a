// The file formats of imports and exports, without a browser. GNU tar and qemu-img produce the inputs and judge the outputs.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { closeSync, mkdtempSync, openSync, readFileSync, readSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { after, test } from "node:test";
import { gzipSync } from "node:zlib";
import { transferInEnglish } from "../src/i18n/transfer-en.ts";
import { tarHeader } from "../src/site-settings/tar.ts";
import { detectFileFormat } from "../src/storage/image.ts";
import { TransferError } from "../src/transfer/errors.ts";
import { type ImportImage, planImage } from "../src/transfer/images.ts";
import { readManifest, verifyChecksums } from "../src/transfer/manifest.ts";
import { openSource, type ImportSource } from "../src/transfer/source.ts";
import { tarMembers } from "../src/transfer/tar-reader.ts";
import { GRAIN_BYTES, streamOptimizedVmdk } from "../src/transfer/vmdk.ts";

const dir = mkdtempSync(join(tmpdir(), "quorate-transfer-"));
after(() => rmSync(dir, { recursive: true }));

const sh = (script: string) => execFileSync("sh", ["-ec", script], { cwd: dir, encoding: "utf8" });
const blobOf = (data: Buffer | string) => new Blob([typeof data === "string" ? data : Uint8Array.from(data)]);
const contentOf = (name: string) => readFileSync(join(dir, name));
const textOf = (error: unknown) => (error instanceof TransferError ? error.text(transferInEnglish.messages) : String(error));
const outcomeOf = (work: Promise<unknown>) => work.then(() => "accepted", textOf);

/** A lazy view of a file, because a Blob of Node.js cannot hold 8 GiB. */
function lazyBlob(name: string, offset = 0, size = statSync(join(dir, name)).size): Blob {
  const arrayBuffer = () => {
    assert.ok(size <= 1 << 20, "only headers are read");
    const [file, bytes] = [openSync(join(dir, name), "r"), new Uint8Array(size)];
    readSync(file, bytes, 0, size, offset);
    closeSync(file);
    return Promise.resolve(bytes.buffer);
  };
  const slice = (start: number, end: number) => lazyBlob(name, offset + start, Math.min(end, size) - start);
  return { size, arrayBuffer, slice } as Blob;
}

test("the tar reader finds long names in the ustar, GNU and pax formats", async () => {
  const path = `${"d".repeat(90)}/디스크-${"n".repeat(60)}.vmdk`;
  sh(`mkdir ${"d".repeat(90)}; printf disk >${path}; printf envelope >a.ovf; ln -s a.ovf link`);
  for (const format of ["ustar", "gnu", "pax"]) {
    sh(`tar --format=${format} -cf long.tar ${"d".repeat(90)} link a.ovf`);
    const members = await tarMembers(blobOf(contentOf("long.tar")), "long.tar");
    const found = await Promise.all(members.map(async (it) => `${it.path}: ${await it.content.text()}`));
    assert.deepEqual(found, [`${path}: disk`, "a.ovf: envelope"], format);
  }
});

test("tar sizes above 8 GiB are read and written", async () => {
  const size = 9 * 2 ** 30 + 512;
  for (const [format, headerBytes] of Object.entries({ gnu: 512, pax: 1536 })) {
    sh(`truncate -s ${size} big; tar --format=${format} -cf - big | head -c ${headerBytes} >big.tar; truncate -s +${size + 1024} big.tar`);
    const members = await tarMembers(lazyBlob("big.tar"), "big.tar");
    assert.deepEqual(
      members.map((it) => [it.path, it.content.size]),
      [["big", size]],
    );
  }
  writeFileSync(join(dir, "big.tar"), tarHeader("", "disk1.vmdk", size, 0));
  truncateSync(join(dir, "big.tar"), 512 + size + 1024);
  assert.match(sh("tar -tvf big.tar"), new RegExp(` ${size} .* disk1.vmdk\n$`));
});

test("truncated, damaged, compressed and sparse archives are rejected", async () => {
  sh("head -c 700 /dev/urandom >one; cp one two; tar --format=ustar -cf two.tar one two; truncate -s 1M hole; echo x >>hole");
  const whole = contentOf("two.tar");
  const outcome = (data: Buffer) => outcomeOf(tarMembers(blobOf(data), "a.ova"));
  assert.match(await outcome(whole.subarray(0, 1600)), /truncated/);
  assert.match(await outcome(whole.subarray(0, 2700)), /truncated/);
  assert.match(await outcome(Buffer.from(whole).fill("x", 1536, 1537)), /header at byte 1536 is damaged/);
  assert.match(await outcome(gzipSync(whole)), /not a tar archive/);
  for (const format of ["gnu", "pax"]) {
    sh(`tar --format=${format} --sparse -cf sparse.tar hole`);
    assert.match(await outcome(contentOf("sparse.tar")), /sparse members/, format);
  }
});

test("manifests are verified in the spellings of VMware, VirtualBox, OpenSSL and PowerShell", async () => {
  const data = randomBytes(1000);
  const hex = (algorithm: string) => createHash(algorithm).update(data).digest("hex");
  const outcome = async (manifest: Buffer | string, content: Buffer) =>
    outcomeOf(verifyChecksums(blobOf(content), await readManifest(blobOf(manifest)), [], new AbortController().signal));
  const manifests = [
    `SHA256(a (1).vmdk)= ${hex("sha256")}\n`,
    `SHA1 (a (1).vmdk) = ${hex("sha1").toUpperCase()}\r\n`,
    `SHA2-512(./a (1).vmdk)= ${hex("sha512")}`,
    Buffer.from(`\ufeffSHA256(a (1).vmdk)= ${hex("sha256")}\r\n`, "utf16le"),
    Buffer.from(`\ufeffSHA256(a (1).vmdk)= ${hex("sha256")}\r\n`, "utf16le").swap16(),
  ];
  for (const manifest of manifests) {
    assert.equal(await outcome(manifest, data), "accepted");
    assert.match(await outcome(manifest, data.subarray(1)), /^Cannot import a \(1\).vmdk: its SHA\d+ checksum differs/);
  }
  assert.match(await outcome(`MD5(a)= ${hex("md5")}`, data), /unknown type “MD5”/);
});

/** Returns the file, format, size and notices of the first image, or why it cannot be imported. */
function planned(files: Record<string, Buffer | string>, ...images: Partial<ImportImage>[]): Promise<string> {
  const members = Object.entries(files).map(([path, data]) => ({ path, content: blobOf(data) }));
  const source: ImportSource = {
    fileName: "",
    definitionBase64: "",
    isOvf: false,
    isArchive: false,
    members,
    manifest: [],
    hasManifest: false,
  };
  return plannedFrom(source, images);
}

async function plannedFrom(source: ImportSource, images: Partial<ImportImage>[], selection?: File): Promise<string> {
  const flags = { gzip: false, chunked: false, encrypted: false, has_backing: false };
  const all = images.map((it) => ({ location: "there", file: null, format: null, empty_bytes: null, ...flags, ...it }));
  const plan = await planImage(source, all[0] ?? assert.fail(), all, selection);
  if (!("file" in plan)) return "error" in plan ? textOf(plan.error) : "empty";
  const { name, format, isGzip, content, notices } = plan.file;
  return [name, format, isGzip ? "gzip" : content.size, ...notices.map((text) => text(transferInEnglish.messages))].join(" ");
}

test("a signature decides the format of an image, unless the definition declares it raw", async () => {
  sh("qemu-img create -q -f qcow2 base.qcow2 1M; qemu-img create -q -f qcow2 -b base.qcow2 -F qcow2 top.qcow2");
  const [a, size] = [contentOf("base.qcow2"), contentOf("base.qcow2").length];
  assert.equal(await planned({ a }, { location: "local:100/a" }), `a qcow2 ${size}`);
  assert.match(await planned({ a }, { location: "local:100/b" }), /names no file for local:100\/b/);
  assert.equal(await planned({ a: gzipSync(a) }, { file: "a", gzip: true }), "a qcow2 gzip");
  assert.match(await planned({ a }, { file: "a", format: "vmdk" }), /^a qcow2 \d+ .* the definition declares vmdk/);
  assert.match(await planned({ a }, { file: "a", format: "raw" }), /^a raw \d+ a has the signature of another format/);
  assert.match(await planned({ a: gzipSync(a) }, { file: "a", format: "raw" }), /^a raw \d+ a has the signature/);
  assert.equal(await planned({ "a.gz": gzipSync("data") }, { file: "a.gz", format: "raw" }), "a.gz raw gzip");
  assert.match(await planned({ a }, { file: "a", gzip: true }), /^Cannot decompress a/);
  assert.match(await planned({ a: contentOf("top.qcow2") }, { file: "a" }), /depends on a backing image/);
  assert.match(await planned({ a }, { file: "a", has_backing: true }), /depends on a backing image/);
  assert.match(await planned({ a }, { file: "a", encrypted: true }), /is encrypted/);
  assert.match(await planned({ a }, { file: "/x/a" }, { file: "/y/a" }), /Another disk has the same file name/);
});

test("a flat VMDK and chunks are assembled only if they are complete", async () => {
  sh("qemu-img create -q -f vmdk -o subformat=monolithicFlat esx.vmdk 1M");
  const [descriptor, flat] = [contentOf("esx.vmdk"), contentOf("esx-flat.vmdk")];
  const esx = (files: Record<string, Buffer>) => planned({ "esx.vmdk": descriptor, ...files }, { file: "esx.vmdk", format: "vmdk" });
  assert.equal(await esx({ "esx-flat.vmdk": flat }), "esx-flat.vmdk raw 1048576");
  assert.match(await esx({ "esx-flat.vmdk": flat.subarray(512) }), /wrong size/);
  assert.match(await esx({}), /^esx-flat.vmdk is not among the files/);
  const chunked = { file: "a", chunked: true };
  assert.equal(await planned({ "a.000000000": "12", "a.000000001": "3" }, chunked), "a raw 3");
  assert.match(await planned({ "a.000000000": "12", "a.000000002": "3" }, chunked), /^a.000000001 is not among the files/);
});

const fileOf = (name: string, data: Buffer | string) => new File([blobOf(data)], name);
function sourceOf(files: Record<string, Buffer | string>): Promise<ImportSource> {
  const selected = Object.entries(files).map(([name, data]) => fileOf(name, data));
  return openSource(selected, new AbortController().signal);
}

test("two descriptors of the same name do not share one flat extent", async () => {
  sh("qemu-img create -q -f vmdk -o subformat=monolithicFlat vm.vmdk 1M");
  const [descriptor, flat] = [fileOf("vm.vmdk", contentOf("vm.vmdk")), contentOf("vm-flat.vmdk")];
  const source = await sourceOf({ "vm.vmx": "", "vm-flat.vmdk": flat });
  const images = [{ file: "/vmfs/volumes/second/vm/vm.vmdk" }, { file: "vm.vmdk" }];
  assert.equal(await plannedFrom(source, images, descriptor), "Another disk has the same file name. Select vm-flat.vmdk.");
  assert.equal(await plannedFrom(source, images, fileOf("vm-flat.vmdk", flat)), "vm-flat.vmdk raw 1048576");
  assert.equal(await plannedFrom(source, images.slice(0, 1), descriptor), "vm-flat.vmdk raw 1048576");
});

test("a separately selected raw image is decompressed if the envelope declares gzip", async () => {
  const [source, images] = [await sourceOf({ "vm.ovf": "" }), [{ file: "a", format: "raw", gzip: true }]];
  assert.equal(await plannedFrom(source, images, fileOf("a", gzipSync("data"))), "a raw gzip");
  assert.equal(await plannedFrom(source, images, fileOf("a", "data")), "a raw 4");
});

test("the envelope's own manifest is used, and one without checksums is reported", async () => {
  const source = await sourceOf({ "old.mf": "SHA1(a)= 01", "vm.ovf": "", "vm.mf": "SHA1(a)= 02" });
  assert.deepEqual(source.manifest, [{ file: "a", algorithm: "SHA1", checksum: "02" }]);
  const plan = async (files: Record<string, string>) => plannedFrom(await sourceOf({ "vm.ovf": "", a: "data", ...files }), [{ file: "a" }]);
  assert.match(await plan({ "vm.mf": "0123  a\n" }), /a is not verified/);
  assert.equal(await plan({}), "a raw 4");
});

test("an empty or undecodable manifest is rejected", async () => {
  for (const manifest of ["\r\n", Buffer.from("SHA1(b\u00fcro.vmdk)= 01", "latin1")]) {
    assert.match(await sourceOf({ "vm.ovf": "", "vm.mf": manifest }).then(() => "accepted", textOf), /^The manifest is empty, or/);
  }
});

test("qemu-img reads the VMDK of an empty disk, and of a disk above 2 TiB", async () => {
  await writeFile(join(dir, "zero.vmdk"), streamOptimizedVmdk(1 << 20, Readable.from([])));
  sh("truncate -s 1M zero.raw; qemu-img check -f vmdk zero.vmdk; qemu-img compare -f vmdk -F raw zero.vmdk zero.raw");
  const offset = 2 ** 41 + GRAIN_BYTES;
  const parts = Readable.from([{ offset, bytes: new Uint8Array(512).fill(7) }]);
  await writeFile(join(dir, "large.vmdk"), streamOptimizedVmdk(offset + 512, parts));
  assert.match(sh("qemu-img info large.vmdk"), new RegExp(`\\(${offset + 512} bytes\\)`));
  sh(`qemu-img convert --image-opts driver=raw,offset=${offset - 512},file.driver=vmdk,file.file.filename=large.vmdk end.raw`);
  assert.deepEqual(contentOf("end.raw"), Buffer.alloc(1024).fill(7, 512));
});

test("a raw disk below its capacity is rejected, unless oVirt has rounded that", async () => {
  const outcome = async (attributes: string) => {
    const ovf = `<Envelope><File ovf:id="f" ovf:href="a"/><Disk ovf:fileRef="f" ${attributes}/></Envelope>`;
    return plannedFrom(await sourceOf({ "vm.ovf": ovf, a: Buffer.alloc(512) }), [{ file: "a", format: "raw" }]);
  };
  assert.equal(await outcome('ovf:capacity="512"'), "a raw 512");
  assert.match(await outcome('ovf:capacity="1024"'), /has 512 bytes, .* 1024 bytes/);
  assert.equal(await outcome('ovf:capacity="1" ovf:capacityAllocationUnits="byte * 2^30" ovf:volume-format="RAW"'), "a raw 512");
});

test("the name of an upload must match its content, unless it specifies raw", async () => {
  const vmdk = "KDMV".padEnd(512, "\0");
  assert.equal(await detectFileFormat(fileOf("a.img", vmdk)), "vmdk");
  assert.equal(await detectFileFormat(fileOf("a.raw", vmdk)), "raw");
  assert.equal(await detectFileFormat(fileOf("a.qcow2", "Access denied")), undefined);
});
