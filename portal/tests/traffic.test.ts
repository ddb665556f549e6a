// The text forms of rules, rates and endpoints, the copy of a NIC's policy, and the splitting of a pcapng stream.

import assert from "node:assert/strict";
import { test } from "node:test";
import { copyNic, nicArgument, nicFields, withDefaultSource } from "../src/networks/nic-draft.ts";
import { PcapngFile } from "../src/networks/pcapng.ts";
import { formatRules, type RuleDraft, rulesOf } from "../src/networks/security-groups.ts";
import { formatEndpoint, formatRate, parseCount, parseRate } from "../src/networks/syntax.ts";
import { HEADER_BLOCKS, PACKET_BLOCK } from "./pcapng.ts";

const DRAFT: RuleDraft = { direction: "in", protocol: "tcp", ports: "", peer: "any", cidrs: "" };

function ruleText(fields: Partial<RuleDraft>): string | null {
  const [first, ...others] = rulesOf({ ...DRAFT, ...fields });
  return first ? formatRules([first, ...others]) : null;
}

test("the rule form gives one rule for each port range and peer", () => {
  const fields = { ports: "80, 8000 - 8099", peer: "cidrs", cidrs: "192.0.2.7 2001:db8::1" } as const;
  assert.deepEqual(
    rulesOf({ ...DRAFT, ...fields }).map(({ ports, cidr, group }) => [ports?.first, ports?.last, cidr, group]),
    [
      [80, 80, "192.0.2.7/32", null],
      [80, 80, "2001:db8::1/128", null],
      [8000, 8099, "192.0.2.7/32", null],
      [8000, 8099, "2001:db8::1/128", null],
    ],
  );
  assert.equal(ruleText(fields), "in tcp 80,8000-8099 from 192.0.2.7/32,2001:db8::1/128");
  assert.equal(ruleText({ direction: "out", protocol: "udp", ports: "53", peer: "group:any" }), "out udp 53 to group any");
  assert.equal(ruleText({ protocol: "icmp", ports: "80", cidrs: "192.0.2.7" }), "in icmp", "hidden fields are ignored");
});

test("a malformed or missing value never widens a rule", () => {
  for (const ports of ["http", "44e", ",", "80-", "1-2-3", "65536", "-1"]) assert.equal(ruleText({ ports }), null, ports);
  for (const cidrs of ["", ",", "web", "192.0.2", "192.0.2.0/", "::1;id"]) assert.equal(ruleText({ peer: "cidrs", cidrs }), null, cidrs);
});

test("a rate needs its unit, and only an empty text removes the limit", () => {
  assert.deepEqual(["", "64kbit", " 100 mbit/s ", "2.5Gbit", "1.001Mbit"].map(parseRate), [0, 64, 100_000, 2_500_000, 1001]);
  for (const text of ["100", "100MB", "1,5Gbit", "-1Mbit", "0.1kbit", "9000Gbit", "Mbit"]) assert.equal(parseRate(text), null, text);
  assert.deepEqual([0, 2500, 2_500_000, 1_000_000].map(formatRate), ["", "2500kbit", "2500Mbit", "1Gbit"]);
});

test("a count is a whole number within its limit", () => {
  assert.deepEqual(
    ["1", " 60 ", "61", "0", "", "1.5", "1e1"].map((text) => parseCount(text, 60)),
    [1, 60, null, null, null, null, null],
  );
});

test("an IPv6 destination with a port has brackets", () => {
  assert.deepEqual(
    ["db/net1", "192.0.2.7", "fd00::1", "db@fd00::1"].map((endpoint) => formatEndpoint(endpoint, 22)),
    ["db/net1:22", "192.0.2.7:22", "[fd00::1]:22", "db@[fd00::1]:22"],
  );
  assert.equal(formatEndpoint("fd00::1", null), "fd00::1");
});

test("a copied NIC keeps its groups and limits, but not mirroring", () => {
  const kept = { network: "lab", security_groups: ["db", "web"], rate_in_kbps: 100_000, rate_out_kbps: 64 };
  const copy = withDefaultSource(copyNic({ id: "net0", bridge: "", mac: null, mirror: true, ...kept }), [], true);
  assert.deepEqual(nicFields(copy), kept);
  assert.equal(nicArgument(copy), "network=lab,group=db,group=web,rate-in=100Mbit,rate-out=64kbit");
});

test("a capture that stops at any byte keeps exactly its complete blocks", () => {
  const blocks = [...HEADER_BLOCKS, PACKET_BLOCK, PACKET_BLOCK];
  const stream = Buffer.concat(blocks);
  for (const chunkBytes of [1, 7, stream.length]) {
    for (let end = 0; end <= stream.length; end += 1) {
      const file = new PcapngFile();
      for (let start = 0; start < end; start += chunkBytes) file.push(stream.subarray(start, Math.min(end, start + chunkBytes)));
      const complete = blocks.filter((_, index) => Buffer.concat(blocks.slice(0, index + 1)).length <= end);
      assert.deepEqual(Buffer.concat(file.parts), Buffer.concat(complete));
      assert.equal(file.packets, complete.filter((block) => block === PACKET_BLOCK).length);
    }
  }
  assert.throws(() => new PcapngFile().push(Buffer.alloc(12)), /invalid length 0/);
});
