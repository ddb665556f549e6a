"""Open streams that keep moving data slowly, so that none of them finishes or stalls by itself."""

import contextlib
import ssl
import time
from collections.abc import Callable, Collection

from clients import Response, is_closed

STEP_INTERVAL_S = 0.05


class Stream:
    def __init__(self, response: Response, is_read: bool = True) -> None:
        assert response.status in (0, 100, 101, 200), f"the stream did not open: {response.status} {response.text}"
        self.connection, self.is_upload, self.is_read = response.connection, response.status == 100, is_read
        self.connection.setblocking(False)
        self.ended_at: float | None = None

    def has_ended(self) -> bool:
        """Moves one piece of data."""
        if is_closed(self.connection):
            return True
        try:
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if self.is_upload:
                    self.connection.send(b"x" * 512)
                if self.is_read:
                    data = self.connection.recv(16 << 10)
                    # The response to an upload, or the last chunk of a body, ends a stream but not its connection.
                    return not data or self.is_upload or data == b"0\r\n\r\n" or data.endswith(b"\r\n0\r\n\r\n")
        except OSError:
            return True
        return False


def run_streams(streams: Collection[Stream], is_done: Callable[[], bool], timeout_s: float) -> None:
    """Also returns at the timeout, so that the caller can report everything that is still open."""
    deadline = time.monotonic() + timeout_s
    while True:
        for stream in streams:
            if not stream.ended_at and stream.has_ended():
                stream.ended_at = time.monotonic()
        if is_done() or time.monotonic() > deadline:
            return
        time.sleep(STEP_INTERVAL_S)
