"""What the test reports, and how it waits."""

import time
from collections.abc import Callable, Iterator

POLL_INTERVAL_S = 0.1


class Finding(Exception):
    """A violated check. It is raised if the round cannot continue. A shrunk script must violate the same check."""

    def __init__(self, check: str, detail: str) -> None:
        super().__init__(f"{check}: {detail}")
        self.check, self.detail = check, detail


class Unavailable(Exception):
    """A host gave no usable response, which a fault or a slow machine can cause."""


class Timeout:
    """Counts only a third of the time that polls take, so that it grows with the load, and ignores a long stall."""

    seconds = 180

    @classmethod
    def polls(cls) -> Iterator[None]:
        elapsed_s = 0.0
        while elapsed_s < cls.seconds:
            started = time.monotonic()
            yield
            elapsed_s += POLL_INTERVAL_S + min((time.monotonic() - started) / 3, cls.seconds / 20)
            time.sleep(POLL_INTERVAL_S)


def wait_until_clear(check: str, obstacle: Callable[[], object]) -> None:
    """Polls until `obstacle` returns nothing, and reports its last result after the timeout."""
    for _ in Timeout.polls():
        try:
            if not (cause := obstacle()):
                return
        except Unavailable as error:
            cause = error
    raise Finding(check, str(cause))
