#!/usr/bin/env python3
"""Compares the public Rust API of the working tree with each release, using cargo-semver-checks.

Exits 1 on a breaking change that no release has shipped and accepted-breaks.txt does not list. `make semver` installs
the tool and runs this.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from merge import ROOT, merge

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[1]
TARGET = REPOSITORY / "target"
WORK = TARGET / "semver"
ACCEPTED = HERE / "accepted-breaks.txt"
# The exit status with which cargo-semver-checks reports findings; any other nonzero status is a failure of the tool.
FINDINGS_STATUS = 100


def read_accepted() -> dict[str, set[str]]:
    """Returns the accepted breaks by release, newest release first. The sections define which releases are checked."""
    accepted: dict[str, set[str]] = {}
    section: set[str] = set()
    for line in ACCEPTED.read_text().splitlines():
        if header := re.fullmatch(r"\[(\w+)\]", line):
            section = accepted.setdefault(header[1], set())
        elif line and not line.startswith("#"):
            section.add(line)
    return accepted


def export_release(release: str, tree: Path) -> None:
    """Unpacks a release and gives it today's lock file, features and profiles, so that it reuses built dependencies."""
    shutil.rmtree(tree, ignore_errors=True)
    tree.mkdir(parents=True)
    archive = subprocess.run(["git", "archive", release], cwd=REPOSITORY, stdout=subprocess.PIPE, check=False)
    if archive.returncode != 0:
        sys.exit(f"semver: cannot export release {release}; in a shallow clone, run `git fetch --unshallow` first")
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    # Cargo also reads the repository's .cargo, above the tree, and would pass the flags twice.
    shutil.rmtree(tree / ".cargo", ignore_errors=True)
    shutil.copy(REPOSITORY / "Cargo.lock", tree)
    shutil.copytree(REPOSITORY / "common/workspace-hack", tree / "workspace-hack", dirs_exist_ok=True)
    manifest = (tree / "Cargo.toml").read_text().partition("\n[profile.")[0]
    manifest += "".join((REPOSITORY / "Cargo.toml").read_text().partition("\n[profile.")[1:])
    if '"workspace-hack",' not in manifest:
        manifest = manifest.replace("members = [", 'members = ["workspace-hack",', 1)
    # With today's version, cargo would take today's artifacts in the shared target directory for the release's.
    manifest = re.sub(r'(?m)^version = ".*"', f'version = "0.0.0-r{release}"', manifest, count=1)
    (tree / "Cargo.toml").write_text(manifest)


def document(tree: Path, output: Path) -> None:
    for stale in TARGET.glob("doc/*.json"):
        stale.unlink()
    environment = {**os.environ, "RUSTDOC": str(HERE / "rustdoc-json"), "CARGO_TARGET_DIR": str(TARGET)}
    subprocess.run(["cargo", "doc", "--workspace", "--no-deps", "--lib"], cwd=tree, env=environment, check=True)
    crates = {path.stem: json.loads(path.read_text()) for path in sorted(TARGET.glob("doc/*.json"))}
    partial = output.with_suffix(".partial")
    partial.write_text(json.dumps(merge(crates)))
    partial.rename(output)


def baseline(release: str) -> Path:
    """A release never changes, so its JSON is generated once for each version of rustdoc."""
    version = subprocess.check_output(["rustdoc", "--version"], text=True).split()[1]
    output = WORK / f"{release}-rustdoc-{version}.json"
    if not output.exists():
        export_release(release, WORK / release)
        document(WORK / release, output)
    return output


def parse_findings(report: str) -> set[str]:
    findings = set()
    for lint, body in re.findall(r"(?ms)^--- failure (\w+):.*?^Failed in:\n(.*?)(?:\n\n|\Z)", report):
        for line in body.splitlines():
            findings.add(f"{lint}: " + re.sub(r":0\b", "", line.strip().replace(f"{ROOT}::", "")))
    return findings


def compare(old: Path, new: Path) -> set[str]:
    # The explicit release type overrides the version numbers, by which 0.4 could break the API of 0.3.
    command = ["cargo-semver-checks", "semver-checks", "--color", "never", "--release-type", "minor"]
    command += ["--baseline-rustdoc", str(old), "--current-rustdoc", str(new)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    (WORK / f"{old.stem}-to-{new.stem}.log").write_text(result.stdout + result.stderr)
    findings = parse_findings(result.stdout)
    if result.returncode != (FINDINGS_STATUS if findings else 0):
        sys.exit(f"{result.stderr}semver: cargo-semver-checks exited with {result.returncode} on {old}")
    return findings


def former_names(current: Path) -> dict[str, set[str]]:
    """Returns the aliases of each renamed item, by its current name."""
    index = json.loads(current.read_text())["index"]
    names: dict[str, set[str]] = {}
    for item in index.values():
        inner = item["inner"]
        if "use" in inner:
            alias, target = inner["use"]["name"], inner["use"]["id"]
        elif "type_alias" in inner:
            alias, target = item["name"], inner["type_alias"]["type"].get("resolved_path", {}).get("id")
        else:
            continue
        if (name := index.get(str(target), {}).get("name")) and name != alias:
            names.setdefault(name, set()).add(alias)
    return names


def identity(finding: str) -> str:
    """Omits the item's directory, and the name of a private field: only the first of those is a break."""
    return re.sub(r"(adds_private_field: field \w+)\.\w+", r"\1", re.sub(r" in (file )?[\w-]+$", "", finding))


def unshipped(findings: set[str], shipped: set[str], aliases: dict[str, set[str]]) -> set[str]:
    """A finding quotes today's name and directory of its item, which may have changed since the break was shipped."""
    identities = set(map(identity, shipped))

    def spellings(text: str) -> set[str]:
        words = re.finditer(r"\w+", text)
        return {text} | {text[: it.start()] + old + text[it.end() :] for it in words for old in aliases.get(it[0], ())}

    return {finding for finding in findings if identities.isdisjoint(spellings(identity(finding)))}


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    WORK.mkdir(parents=True, exist_ok=True)
    current = WORK / "current.json"
    document(REPOSITORY, current)
    aliases = former_names(current)
    # A break against a newer release is usually one against the older releases too; it is listed and reported once.
    known: set[str] = set()
    failed = False
    releases = read_accepted()
    newest = next(iter(releases))
    for release, accepted in releases.items():
        findings = compare(baseline(release), current)
        # Undoing a break that the newest release shipped would break the code that was written for that release.
        shipped = compare(baseline(release), baseline(newest)) if release != newest else set()
        new = unshipped(findings, shipped, aliases) - accepted - known
        known |= accepted | findings
        print(f"semver: {release}: {len(findings)} breaking changes, {len(new)} of them new")
        for finding in sorted(new):
            print(finding)
        for finding in sorted(accepted - findings):
            print(f"semver: no longer occurs, remove it from {ACCEPTED.name}: {finding}")
        failed |= bool(new)
    if failed:
        print(f"semver: restore the API, or list the break in {ACCEPTED.relative_to(REPOSITORY)} and in CHANGELOG.md")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
