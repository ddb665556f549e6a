"""The load generator: anonymous clients that connect again whenever hostd closes their connection."""

import asyncio
import asyncio.sslproto
import itertools
import ssl
import time
from collections import Counter
from collections.abc import Awaitable
from dataclasses import dataclass

from sites import API_PORT, OVIRT_PORT, VNC_PORT, Site

CONNECT_TIMEOUT_S = 30
# A connection that is still open after this long counts as held. Only those get a share of the TLS handshakes.
HELD_AFTER_S = 0.5
SLOW_BYTE_INTERVAL_S = 3
FILLER = b"a" * (16 << 10)
# The default read buffer is 256 KiB for each connection.
asyncio.sslproto.SSLProtocol.max_size = len(FILLER)  # type: ignore[misc]


@dataclass(frozen=True)
class Behavior:
    """A client sends `prefix`, then `filler_bytes`, and then either nothing or, if it is slow, single bytes."""

    name: str
    prefix: bytes = b""
    filler_bytes: int = 0
    is_slow: bool = False
    alpn: str | None = None


def http_behaviors(*requests: str) -> list[Behavior]:
    behaviors = [Behavior("idle after TLS", alpn="http/1.1")]
    for request in requests:
        head = f"{request} HTTP/1.1\r\nHost: hostd\r\nContent-Type: application/json\r\n".encode()
        sized = head + b"Content-Length: %d\r\n\r\n"
        behaviors += [
            Behavior("slow headers", head + b"X-Filler: ", is_slow=True, alpn="http/1.1"),
            Behavior("slow body", sized % (60 << 10), 48 << 10, is_slow=True, alpn="http/1.1"),
            Behavior("oversized headers", head + b"X-Filler: ", 256 << 10, alpn="http/1.1"),
            Behavior("oversized body", sized % (1 << 30), 2 << 20, alpn="http/1.1"),
        ]
    return behaviors


IDLE = Behavior("idle")
# The header of a handshake record of 16 KiB.
SLOW_TLS = Behavior("slow TLS handshake", b"\x16\x03\x01\x40\x00", is_slow=True)
# The connection preface and an empty SETTINGS frame.
IDLE_HTTP2 = Behavior("idle HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", alpn="h2")
VNC_AUTHENTICATION = b"RFB 003.008\n\x02"
PLAIN_BEHAVIORS = {
    API_PORT: [IDLE, SLOW_TLS],
    OVIRT_PORT: [IDLE, SLOW_TLS],
    VNC_PORT: [
        IDLE,
        Behavior("slow VNC handshake", VNC_AUTHENTICATION, is_slow=True),
        Behavior("oversized VNC handshake", VNC_AUTHENTICATION, 32 << 10),
    ],
}
TLS_BEHAVIORS = {
    API_PORT: [IDLE_HTTP2, *http_behaviors("POST /v1/session/oidc/start", "POST /v1/session")],
    OVIRT_PORT: http_behaviors("POST /ovirt-engine/sso/oauth/token", "PUT /images/unknown"),
}
BEHAVIOR_NAMES = sorted({it.name for each in (*PLAIN_BEHAVIORS.values(), *TLS_BEHAVIORS.values()) for it in each})


class RateLimit:
    def __init__(self, per_second: int) -> None:
        self.interval_s, self.next_at = 1 / per_second, 0.0

    async def acquire(self) -> None:
        now = time.monotonic()
        self.next_at = max(self.next_at, now) + self.interval_s
        await asyncio.sleep(self.next_at - now)

    def try_acquire(self) -> bool:
        """Allows a burst of one second's worth."""
        now = time.monotonic()
        if now < self.next_at:
            return False
        self.next_at = max(self.next_at, now - 1) + self.interval_s
        return True


class Load:
    def __init__(self, site: Site, leader: str, destination: str, connect_rate: int, tls_rate: int) -> None:
        # Uneven, so that one listener has more clients than connection slots.
        shares = {
            leader: {API_PORT: 10, OVIRT_PORT: 2, VNC_PORT: 1},
            destination: {API_PORT: 4, OVIRT_PORT: 2, VNC_PORT: 1},
        }
        self.targets = [(site.address(host), port) for host in shares for port in Counter(shares[host]).elements()]
        self.sources = site.load_addresses
        self.connects, self.handshakes = RateLimit(connect_rate), RateLimit(tls_rate)
        self.plain_behaviors = {port: itertools.cycle(it) for port, it in PLAIN_BEHAVIORS.items()}
        self.tls_behaviors = {port: itertools.cycle(it) for port, it in TLS_BEHAVIORS.items()}
        self.contexts = {alpn: site.tls_context(alpn) for alpn in ("http/1.1", "h2")}
        self.opened = self.failed_connects = self.held_now = 0
        self.duration_s = 0.0
        self.held_by_port: Counter[int] = Counter()
        self.held_by_behavior: Counter[str] = Counter()
        self.held_samples: list[int] = []

    async def run(self, clients: int, until: Awaitable[object]) -> None:
        routes = itertools.islice(itertools.cycle(itertools.product(self.sources, self.targets)), clients)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self.run_client(source, *target)) for source, target in routes]
            tasks.append(group.create_task(self.sample()))
            started = time.monotonic()
            await until
            self.duration_s = time.monotonic() - started
            # In Python 3.11, a cancellation is lost if it coincides with a connection error.
            while tasks := [task for task in tasks if task.cancel()]:
                await asyncio.wait(tasks, timeout=1)

    async def sample(self) -> None:
        while True:
            self.held_samples.append(self.held_now)
            await asyncio.sleep(1)

    async def run_client(self, source: str, address: str, port: int) -> None:
        while True:
            await self.connects.acquire()
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    reader, writer = await asyncio.open_connection(address, port, local_addr=(source, 0))
            except OSError:
                self.failed_connects += 1
                continue
            self.opened += 1
            transport, closed = writer.transport, asyncio.create_task(read_until_closed(reader))
            try:
                if not await closes_within(closed, HELD_AFTER_S):
                    await self.hold(writer, closed, address, port)
            finally:
                closed.cancel()
                # Python 3.11 raises if the transport has closed itself after flushing its buffer.
                if transport.get_protocol() is not None:
                    transport.abort()

    async def hold(self, writer: asyncio.StreamWriter, closed: asyncio.Task[None], address: str, port: int) -> None:
        uses_tls = port in TLS_BEHAVIORS and self.handshakes.try_acquire()
        behavior = next((self.tls_behaviors if uses_tls else self.plain_behaviors)[port])
        self.held_by_port[port] += 1
        self.held_now += 1
        try:
            if writer.is_closing():
                return
            if behavior.alpn:
                await start_tls(writer, self.contexts[behavior.alpn], address)
            self.held_by_behavior[behavior.name] += 1
            for chunk in [behavior.prefix] + [FILLER] * (behavior.filler_bytes // len(FILLER)):
                if closed.done() or writer.is_closing():
                    return
                writer.write(chunk)
                await writer.drain()
                # A drain that need not wait does not yield, and a reset would go unnoticed.
                await asyncio.sleep(0)
            while not await closes_within(closed, SLOW_BYTE_INTERVAL_S if behavior.is_slow else None):
                writer.write(b"a")
        except OSError:
            # hostd may reset the connection at any time.
            return
        finally:
            self.held_now -= 1


async def start_tls(writer: asyncio.StreamWriter, context: ssl.SSLContext, address: str) -> None:
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        try:
            await writer.start_tls(context, server_hostname=address)
        except AttributeError as error:
            # asyncio has no transport to return if the connection closes just as the handshake ends.
            raise ConnectionResetError from error


async def closes_within(closed: asyncio.Task[None], timeout_s: float | None) -> bool:
    await asyncio.wait([closed], timeout=timeout_s)
    return closed.done()


async def read_until_closed(reader: asyncio.StreamReader) -> None:
    try:
        while await reader.read(len(FILLER)):
            pass
    except OSError:
        return
