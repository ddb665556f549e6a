// Checks that the message catalogs cover the server's events, notices and rejection reasons.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { en } from "../src/i18n/en.tsx";
import { ko } from "../src/i18n/ko.tsx";
import { reasonInKorean } from "../src/i18n/reasons-ko.ts";

/** Returns the first capture of each match of `pattern` in the Rust sources below `dir`, which may also be one file. */
function findInRust(dir: string, pattern: RegExp): string[] {
  const files = dir.endsWith(".rs") ? [dir] : readdirSync(dir, { recursive: true, encoding: "utf8" }).map((name) => join(dir, name));
  const texts = files.filter((path) => path.endsWith(".rs")).map((path) => readFileSync(path, "utf8"));
  return texts.flatMap((text) => [...text.matchAll(pattern)].map(([, capture = ""]) => capture));
}

test("every event kind has a message", () => {
  const kinds = findInRust("../statemachine/src", /^ {4}\d+ ([A-Z]\w+) (?:version \d+ )?level \d+/gm);
  assert.ok(kinds.length > 70, `too few matches in events.rs: ${kinds.join(" ")}`);
  assert.deepEqual(
    kinds.filter((kind) => !en.event(kind) || !ko.event(kind)),
    [],
  );
});

test("every notice and alarm has a Korean translation", () => {
  const dirs = [".", "api", "node", "agent", "service", "rest"].map((crate) => `../hostd/${crate}/src`);
  const codes = dirs.flatMap((dir) => findInRust(dir, /Message::new\(\s*"([a-z-]+)"/g));
  assert.ok(codes.length > 20, `too few matches in the sources: ${codes.join(" ")}`);
  assert.deepEqual(
    codes.filter((code) => !ko.messages[code]),
    [],
  );
});

test("VM state and scheduler rejection reasons have Korean translations", () => {
  const states = findInRust("../statemachine/src/decide", /wrong_state\(\w+, "([^"]+)"\)/g);
  const hosts = findInRust("../statemachine/src/scheduler", /Some\("([^"]+)"\.to_owned\(\)\)/g);
  assert.ok(states.length > 4 && hosts.length > 3, `too few matches in the sources: ${[...states, ...hosts].join("; ")}`);
  assert.deepEqual(
    [...states, ...hosts].filter((why) => /[a-z]{4}/.test(reasonInKorean(why))),
    [],
  );
  assert.equal(reasonInKorean("8 MiB of memory requested, 1 of 4 MiB free"), "메모리 8 MiB 필요, 4 MiB 중 1 MiB 남음");
  assert.equal(
    reasonInKorean("n1: in maintenance; n2: 2048 MiB requested, 12 of 1024 MiB free; and 3 more hosts"),
    "n1: 유지 보수 중; n2: 메모리 2048 MiB 필요, 1024 MiB 중 12 MiB 남음; 외 호스트 3대",
  );
});

test("the reasons of the network filter have Korean translations", () => {
  assert.equal(
    reasonInKorean(
      "n1: it has not reported the status of its networks yet; n2: network lab failed: EPERM; n3: most hosts cannot be reached over its overlay",
    ),
    "n1: 네트워크 상태를 아직 보고하지 않음; n2: lab 네트워크 구성 실패: EPERM; n3: 오버레이로 대부분의 호스트에 연결할 수 없음",
  );
});

/** Returns the sentences in the Rust functions with these names, with sample values for the placeholders. */
function sentencesIn(dir: string, names: string): string[] {
  const functions = findInRust(dir, new RegExp(String.raw`^(( *)(?:pub\S* )?fn (?:${names})[(<][^]*?\n\2\})`, "gm"));
  assert.ok(functions.length >= names.split("|").length, `some of ${names} are missing from ${dir}`);
  const literals = functions.flatMap((code) => [...code.matchAll(/"((?:[^"\\]|\\[^])*)"/g)].map(([, text = ""]) => text));
  return literals
    .map((text) => text.replace(/\\\n */g, "").replace("with {}", "with 2 guests"))
    .map((text) => text.replace(/\{(?:power|quorum)\}/g, "").replace(/\{\w*(?::\?)?\}/g, "7"))
    .filter((text) => text.includes(" "));
}

test("the results of a network check have Korean translations", () => {
  const sentences = sentencesIn("../hostd/network/overlay/src/physical", "diagnose|cause").map((text) => text.replace("2 guests", "n2"));
  assert.ok(sentences.length > 8, `too few matches in the sources: ${sentences.join("; ")}`);
  assert.deepEqual(
    sentences.map(reasonInKorean).filter((text) => /[a-z]{3}/.test(text)),
    [],
  );
});

test("the steps of the explanation of a connection have Korean translations", () => {
  const fragments = sentencesIn("../statemachine/src/network", "filter_step|path_step|outbound");
  const problems = ["the VM is not running", "its link is down", "it only receives mirrored frames"];
  const steps = [
    ...fragments.map((text) => text.replace(/^7 rules of/, "inbound rules of")),
    ...problems.map((problem) => `7 uses NIC 7 on network 7, 192.0.2.7, but ${problem}`),
  ];
  assert.ok(fragments.length > 12, `too few matches in the sources: ${fragments.join("; ")}`);
  assert.deepEqual(
    steps.map(reasonInKorean).filter((text) => /[a-z]{3}/.test(text.replace(/`[^`]*`/g, ""))),
    [],
  );
});

test("the fencing summary on the host page has a Korean translation", () => {
  const fencing = "../statemachine/src/fencing";
  const sentences = [
    ...sentencesIn(fencing, "outlook|general_outlook|exceptions|single_voter_warning|hardware_obstacle|disarmed"),
    ...sentencesIn(fencing, "suspended_watchdog|suspected_partition|failing_devices|unverified_devices|no_verified_device"),
    ...sentencesIn("../hostd/service/src", "last_tests"),
    ...sentencesIn("../hostd/node/src", String.raw`alarm(?=\(member: &Member, state: &State, host: HostId\))`),
  ];
  const hasEnglish = (text: string) => /[a-z]{3}/.test(text.replace(/`[^`]*`|hostd\.toml|kdump|seq|storage 해제/g, ""));
  assert.deepEqual(sentences.map(reasonInKorean).filter(hasEnglish), []);
  assert.equal(
    reasonInKorean("it is unreachable, with 1 guest that must wait: 2 of 3 hosts are unreachable, which suggests a network failure"),
    "연결할 수 없으며 게스트 1개가 대기해야 합니다: 호스트 3대 중 2대에 연결할 수 없어 네트워크 장애가 의심됩니다",
  );
});

test("the rejections of cluster changes, reboots and searches have Korean translations", () => {
  const sentences = [
    ...sentencesIn("../statemachine/src/decide/cluster.rs", "create|checked_name|check_settings|check_cpu|remove|schedule"),
    ...sentencesIn("../statemachine/src/decide/cluster.rs", "move_host|move_vm|in_affinity_group"),
    ...sentencesIn("../statemachine/src/decide/reboot.rs", "request"),
    ...sentencesIn("../hostd/api/src/search/parse.rs", "parse|tokens|term|comparison"),
  ];
  // Shorter texts are field names, and "one of" is translated with the sentence around it.
  const reasons = sentences.filter((text) => text.split(" ").length > 2 && !text.startsWith("one of "));
  assert.ok(reasons.length > 25, `too few matches in the sources: ${reasons.join("; ")}`);
  assert.deepEqual(
    reasons.map(reasonInKorean).filter((text) => /[a-z]{3}/.test(text.replace(/`[^`]*`/g, ""))),
    [],
  );
  assert.equal(
    reasonInKorean('"x" is not a value of vcpus; use a whole number'),
    '"x": vcpus 필드의 값이 아닙니다. 사용할 수 있는 값: 정수',
  );
});
