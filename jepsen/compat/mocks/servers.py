#!/usr/bin/env python3
"""servers.py DIRECTORY: a mock webhook receiver, SNMP manager, image server and OpenID Connect provider on loopback.

Each accepts only the secret that is in DIRECTORY, which proves that hostd still decrypts the copy in its log. Accepted
deliveries are printed, one a line, after the line `ready`.
"""

import base64
import hashlib
import hmac
import json
import socket
import ssl
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

ADDRESS = "127.0.0.1"
WEBHOOK_PORT, IMAGE_PORT, OIDC_PORT, SNMP_PORT = 8080, 8081, 8443, 1162
ISSUER = f"https://{ADDRESS}:{OIDC_PORT}"
CLIENT_ID = "quorate"
DIRECTORY = Path(sys.argv[1])


def secret(name: str) -> bytes:
    return (DIRECTORY / f"{name}.secret").read_bytes().strip()


def log(line: str) -> None:
    # One write, so that lines of different threads do not mix.
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str, stdin: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, check=True, cwd=DIRECTORY).stdout


class Handler(BaseHTTPRequestHandler):
    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["content-length"]))

    def respond(self, status: int, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class WebhookReceiver(Handler):
    """The path of a request is the name of its webhook."""

    def do_POST(self) -> None:
        name, body = self.path.strip("/"), self.body()
        signature = dict(part.split("=", 1) for part in self.headers["quorate-signature"].split(","))
        expected = hmac.new(secret(name), f"{signature['t']}.".encode() + body, hashlib.sha256).hexdigest()
        if signature["v1"] != expected:
            self.respond(403, {})
            return
        document = json.loads(body)
        event = document["data"] if "specversion" in document else document
        log(f"{name} {self.headers['content-type']} {event['kind']} {event['data'].get('name')}")
        self.respond(200, {})


class ImageServer(Handler):
    """Serves the files in the directory `published` beside DIRECTORY to the user `mirror`."""

    def do_GET(self) -> None:
        if self.headers["authorization"] != f"Basic {base64.b64encode(b'mirror:' + secret('images')).decode()}":
            self.respond(401, {})
            return
        body = (DIRECTORY.parent / "published" / Path(self.path).name).read_bytes()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class OidcProvider(Handler):
    """Signs in the user `dana`. There is no login page: the client passes the nonce as the authorization code."""

    def do_GET(self) -> None:
        if self.path == "/keys":
            modulus = openssl("rsa", "-in", "server.key", "-noout", "-modulus").decode().strip().split("=")[1]
            self.respond(200, {"keys": [{"kty": "RSA", "n": base64url(bytes.fromhex(modulus)), "e": "AQAB"}]})
            return
        endpoints = {"authorization_endpoint": "authorize", "token_endpoint": "token", "jwks_uri": "keys"}
        self.respond(200, {"issuer": ISSUER} | {key: f"{ISSUER}/{path}" for key, path in endpoints.items()})

    def do_POST(self) -> None:
        nonce = parse_qs(self.body().decode())["code"][0]
        credentials = base64.b64encode(f"{CLIENT_ID}:".encode() + secret("oidc")).decode()
        if self.headers["authorization"] != f"Basic {credentials}":
            self.respond(401, {"error": "invalid_client"})
            return
        claims = {"iss": ISSUER, "aud": CLIENT_ID, "sub": "4711", "exp": int(time.time()) + 600, "nonce": nonce}
        claims |= {"login": "dana", "name": "Dana Roy", "realm": {"roles": ["auditors"]}}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "typ": "JWT"}, claims))
        signature = openssl("dgst", "-sha256", "-sign", "server.key", stdin=signed.encode())
        self.respond(200, {"id_token": f"{signed}.{base64url(signature)}", "token_type": "Bearer"})


def main() -> None:
    receiver = ThreadingHTTPServer((ADDRESS, WEBHOOK_PORT), WebhookReceiver)
    images = ThreadingHTTPServer((ADDRESS, IMAGE_PORT), ImageServer)
    provider = ThreadingHTTPServer((ADDRESS, OIDC_PORT), OidcProvider)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(DIRECTORY / "server.pem", DIRECTORY / "server.key")
    provider.socket = tls.wrap_socket(provider.socket, server_side=True)
    traps = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    traps.bind((ADDRESS, SNMP_PORT))
    for server in (receiver, images, provider):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    log("ready")
    while True:
        # SNMPv2c carries the community in clear text.
        if secret("snmp") in traps.recv(65536):
            log("snmp trap")


if __name__ == "__main__":
    main()
