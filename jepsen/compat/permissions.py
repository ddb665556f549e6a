"""Records what each user may do, and compares that after an upgrade. The script `permissions` runs it."""

import http.client
import itertools
import json
import re
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

SITE = Path("/run/site")
RECORD = SITE / "permissions.json"
OBJECTS = {
    "vm": ["least", "new-name", "tenant"],
    "disk": ["resized", "tenant-root"],
    "cluster": ["Default", "team"],
    "data_center": ["east"],
    "domain": ["data"],
    "group": ["web"],
    "host": ["h1"],
    "lun": ["tablespace"],
    "network": ["front"],
    "pool": ["lab"],
    "project": ["shop", "finance"],
    "repository": ["vault"],
    "set": ["blocklist"],
    "source": ["cloud"],
    "template": ["gold"],
}
# A pack with projects has these instead.
LEVEL_13_OBJECTS = {"vm": ["least", "tenant", "shop-web"], "disk": ["resized", "shop-web-root"]}
# Each entry gets a user for each built-in role, in addition to the users of the pack.
SCOPES = [[""], ["--cluster Default"], ["--vm least"]]
SHARED_OBJECTS = ["--storage data", "--template gold", "--network front", "--pool lab"]
LEVEL_12_SCOPES = [["--cluster team"], ["--cluster team", *SHARED_OBJECTS], SHARED_OBJECTS, ["--data-center Default"]]
LEVEL_13_SCOPES = [["--project shop"]]
# The state machine authorizes these writes, so they need a valid body. The others are denied before it is read.
BODIES: dict[str, list[dict[str, Any]]] = {
    "POST /v1/vms": [
        {"name": "probe", "spec": {"kernel": "/run/site/images/kernel"}},
        {"name": "probe", "spec": {"machine": "q-bios-1", "cdroms": [""]}},
    ],
    "PATCH /v1/vms/{vm}": [
        {"name": "probe"},
        {"spec": {"vcpus": 2}},
        {"plug": {"disks": [{"id": "probe", "path": "disk:resized"}]}},
        {"plug": {"nics": [{"id": "probe", "bridge": "br0"}]}},
    ],
    "POST /v1/vms/{vm}/snapshots": [{"name": "probe"}],
    "PUT /v1/vms/{vm}/cluster": [{"cluster": "Default"}, {"cluster": "team"}],
    "POST /v1/disks": [
        {"name": "probe", "bytes": 1 << 20, "storage": "data"},
        {"name": "probe", "copy_of": "resized"},
        {"name": "probe", "copy_of": "tenant-root"},
    ],
    "POST /v1/iso-images": [{"name": "probe", "bytes": 1 << 20}],
    "POST /v1/disks/{disk}/resize": [{"bytes": 60 << 20}],
    "POST /v1/disks/{disk}/move": [{"storage": "data"}],
    "POST /v1/clones": [{"name": "probe", "from": it} for it in ({"template": "gold"}, {"vm": "least"})],
    "POST /v1/templates": [{"name": "probe", "from": {"vm": vm}} for vm in OBJECTS["vm"]],
    "POST /v1/security-groups": [{"name": "probe"}],
}
# The items of these lists are compared too.
LISTS = ["vms", "disks", "templates", "pools", "storage", "clusters", "data-centers", "networks", "security-groups"]
LISTS += ["projects", "address-sets", "device-mappings", "luns", "image-sources"]

# Wrong results of earlier releases that were corrected: the user and request, the former outcome, and the present one.
CORRECTIONS = [
    # A tenant could not show a network that it could list.
    (r"\w+-4@local: GET /v1/networks/front ", "denied", "permitted"),
    # A tenant could read the security groups of others.
    (r"admin-4@local: GET /v1/security-groups ", "db web", ""),
    # This backup does not exist, which had another status than 404.
    (r".* /v1/repositories/vault/backups/1(/restore)? .*", "permitted", "hidden"),
    # Neither do this NIC and this webhook.
    (r".* (PATCH /v1/vms/[\w-]+/nics/1|DELETE /v1/webhooks/1) .*", "permitted", "hidden"),
]


def quorate(line: str) -> str:
    done = subprocess.run(["quorate", *line.split()], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"quorate {line}: {done.stderr}")
    return done.stdout.strip()


def has_projects(pack: Path) -> bool:
    return (pack / "answers/projects.json").exists()


def create_tokens(pack: Path) -> dict[str, str]:
    scopes = SCOPES + (LEVEL_12_SCOPES if (pack / "answers/networks.json").exists() else [])
    scopes += LEVEL_13_SCOPES if has_projects(pack) else []
    for (number, options), role in itertools.product(enumerate(scopes), ("viewer", "operator", "admin")):
        quorate(f"user set {role}-{number}")
        for option in options:
            quorate(f"role grant {role} --user {role}-{number} {option}")
    users = json.loads(quorate("user list -o json"))["items"]
    # The directories do not run here. Their users have roles on the site, as the first three added users do.
    names = [it["name"] for it in users if it["name"].endswith("@local") and not it["disabled"]]
    return {name: quorate(f"user token {name}") for name in names}


def requests(pack: Path) -> list[tuple[str, str, str | None]]:
    """Every operation of the release, except those that would sign the user out. Writes are dry runs."""
    found: list[tuple[str, str, str | None]] = []
    objects = OBJECTS | (LEVEL_13_OBJECTS if has_projects(pack) else {})
    for route, methods in json.loads((pack / "answers/openapi.json").read_text())["paths"].items():
        keys = re.findall(r"{(\w+)}", route)
        for method, *values in itertools.product(map(str.upper, methods), *(objects.get(key, ["1"]) for key in keys)):
            path = route.format(**dict(zip(keys, values, strict=True)))
            if method == "GET":
                found.append((method, path, None))
            elif not route.startswith("/v1/session"):
                bodies = BODIES.get(f"{method} {route}", [{}])
                found += [(method, path, json.dumps(body | {"dry_run": True})) for body in bodies]
    return found


def send(
    connection: http.client.HTTPSConnection, method: str, path: str, body: str | None, token: str
) -> http.client.HTTPResponse:
    def attempt() -> http.client.HTTPResponse:
        connection.request(method, path, body, {"Authorization": f"Bearer {token}"})
        return connection.getresponse()

    try:
        return attempt()
    except (ConnectionError, ssl.SSLEOFError):
        # hostd may close the connection after a denied write, whose body it has not read.
        connection.close()
        return attempt()


def outcomes(pack: Path, tokens: dict[str, str]) -> dict[str, str]:
    tls = ssl.create_default_context(cafile=SITE / "h1/data/identity/ca.pem")
    connection = http.client.HTTPSConnection("192.0.2.11", 7443, timeout=60, context=tls)
    found = {}
    for (user, token), (method, path, body) in itertools.product(tokens.items(), requests(pack)):
        response = send(connection, method, path, body, token)
        if response.status in (401, 429):
            sys.exit(f"{user}: {method} {path} did not reach its permission check: {response.read()!r}")
        outcome = {403: "denied", 404: "hidden"}.get(response.status, "permitted")
        if (method, response.status) == ("GET", 200) and path.removeprefix("/v1/") in LISTS:
            outcome = " ".join(sorted(it["name"] for it in json.load(response)["items"]))
        # A stream has no end. Other connections are kept, because a handshake costs more than a request.
        if response.length is None:
            connection.close()
        else:
            response.read()
        found[f"{user}: {method} {path} {body or ''}"] = outcome
    return found


def is_correction(key: str, before: str, after: str) -> bool:
    return any(re.fullmatch(pattern, key) and (old, new) == (before, after) for pattern, old, new in CORRECTIONS)


def main() -> None:
    step, pack = sys.argv[1], Path(sys.argv[2])
    if step == "record":
        tokens = create_tokens(pack)
        RECORD.write_text(json.dumps([tokens, outcomes(pack, tokens)]))
        return
    tokens, before = json.loads(RECORD.read_text())
    after = outcomes(pack, tokens)
    differences = [(key, was, after[key]) for key, was in before.items() if was != after[key]]
    if step == "record-latest":
        lost = [key for key, _, now in differences if now == "denied"]
        print(f"the latest release changed {len(differences)} results, {len(lost)} of them to denied", *lost, sep="\n")
        RECORD.write_text(json.dumps([tokens, after]))
        return
    changed = [
        f"FAIL {key}: was {was!r}, is {now!r}" for key, was, now in differences if not is_correction(key, was, now)
    ]
    print(f"{len(differences) - len(changed)} corrected results")
    denied = list(before.values()).count("denied")
    print(*changed, f"{len(tokens)} users, {len(before)} requests, {denied} denied, {len(changed)} changed", sep="\n")
    sys.exit(bool(changed) or not denied)


if __name__ == "__main__":
    main()
