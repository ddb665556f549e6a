"""What a client without valid credentials can cause: sign-in attempts and metric series."""

import re

from harness import API, PASSWORD, PROXY, USER, Case, sh, until
from test_tools import basic


class Limits(Case):
    def poll(self, password: str, source: str = "", forwarded_for: str = "") -> int:
        if source:
            sh(f"ip address replace {source}/24 dev lan")
        headers = {"Authorization": basic(USER, password), "X_Forwarded_For": forwarded_for}
        return int(self.site.request("GET", API, source=source, **headers)[0])

    def status_while_blocked(self, source: str, forwarded_for: str) -> int:
        """That of the right password. The second wrong one shows that the block has not ended meanwhile."""

        def attempt() -> int | None:
            if self.poll("wrong", source, forwarded_for) != 429:
                return None
            status = self.poll(PASSWORD, source, forwarded_for)
            return status if self.poll("wrong", source, forwarded_for) == 429 else None

        return int(until("the address is blocked", attempt))

    def test_a_blocked_address_gets_429_for_a_cached_password(self) -> None:
        # The header counts only if the proxy sends it.
        for client in [("10.0.0.201", "10.0.0.254"), (PROXY, "10.0.0.202")]:
            with self.subTest(client):
                self.assertEqual([self.poll(PASSWORD), self.poll(PASSWORD, *client)], [200, 200])
                self.assertEqual(self.status_while_blocked(*client), 429)
                self.assertEqual([self.poll(PASSWORD), self.poll(PASSWORD, PROXY, "10.0.0.203")], [200, 200])

    def test_a_cached_password_from_another_address_is_an_event(self) -> None:
        self.assertEqual([self.poll(PASSWORD), self.poll(PASSWORD, "10.0.0.204")], [200, 200])
        events = self.site.request("GET", "/v1/events?follow=false&after_seq=0")[1]
        self.assertTrue("10.0.0.204" in events, "no event has the address")

    def test_unknown_methods_and_paths_add_no_metric_series(self) -> None:
        def series_after(numbers: range) -> set[str]:
            for number in numbers:
                for path in ["/v1/vms", f"/v1/x{number}", f"/x{number}", f"{API}/vms/{number}", f"/images/{number}"]:
                    self.site.request(f"M{number}", path, Authorization=None)
            return set(
                re.findall(r'(?m)^quorate_http_\w+{method="(?:M|other).*}', self.site.request("GET", "/metrics")[1])
            )

        first = series_after(range(1))
        self.assertEqual(len(series_after(range(1, 11)) - first), 0)
        self.assertIn('quorate_http_requests_total{method="other",route="/v1/vms",status="405"}', first)
