// The pure parts of the VM forms: rejections without CLI advice, and cloud-init settings.

import assert from "node:assert/strict";
import { test } from "node:test";
import { cloudInitDraft, firstBootOf, passwordOf } from "../src/vms/cloud-init.ts";
import { incrementName, withoutCliAdvice } from "../src/vms/rejection.ts";

test("a rejection keeps its cause and the advice that needs no CLI", () => {
  for (const [text, expected] of [
    ["a TPM requires UEFI; add `--firmware uefi`", "a TPM requires UEFI"],
    ["an empty disk requires a size, such as `--size 20GiB`", "an empty disk requires a size"],
    ["100 is too many for Secure Boot; use 1 to 64, or `--secure-boot false`", "100 is too many for Secure Boot; use 1 to 64"],
    ["snapshots of VM a include it; delete them, or run `quorate disk copy d NAME`", "snapshots of VM a include it; delete them"],
    [
      "not a valid hostname; specify one of letters a-z, digits and - with --hostname",
      "not a valid hostname; specify one of letters a-z, digits and -",
    ],
    ["Windows requires `--firmware uefi` or `--firmware bios`; use `--os other`", "Windows requires UEFI or BIOS firmware"],
    ["VM a--b already exists; choose another name", "VM a--b already exists; choose another name"],
  ] as const)
    assert.equal(withoutCliAdvice(text), expected);
});

test("the name that replaces a taken one counts up", () => {
  assert.deepEqual(["web", "web9", "db-007"].map(incrementName), ["web-2", "web10", "db-008"]);
});

test("cloud-init settings with two gateways and DHCP survive the form", () => {
  const firstBoot = {
    host_name: "web",
    user: { name: "anna", ssh_keys: ["ssh-ed25519 AAAA one", "ssh-ed25519 BBBB two"] },
    interfaces: [
      { nic: "lan", addresses: ["192.0.2.5/24"], gateway: "192.0.2.1" },
      { nic: "lan", addresses: ["2001:db8::5/64"], gateway: "2001:db8::1" },
      { nic: "lan", addresses: ["dhcp"], gateway: null },
    ],
    dns: ["192.0.2.53"],
    user_data: "#cloud-config\n  x: 1\n",
  };
  assert.deepEqual(firstBootOf(cloudInitDraft(firstBoot)), firstBoot);
  assert.equal(firstBootOf(cloudInitDraft(null)), null);
});

test("an untouched password field keeps the stored password", () => {
  const draft = cloudInitDraft(null);
  const drafts = [draft, { ...draft, password: " new " }, { ...draft, removesPassword: true }];
  assert.deepEqual(drafts.map(passwordOf), [{}, { password: " new " }, { password: "" }]);
});

test("editing the hostname keeps interface entries that the form cannot express", () => {
  const interfaces = [
    { nic: "lan", addresses: ["192.0.2.5/24"], gateway: "192.0.2.1" },
    { nic: "lan", addresses: ["198.51.100.5/24"], gateway: null },
  ];
  const stored = { host_name: "old", user: null, interfaces, dns: [], user_data: null };
  assert.deepEqual(firstBootOf({ ...cloudInitDraft(stored), hostname: "new" }, stored), { ...stored, host_name: "new" });
});
