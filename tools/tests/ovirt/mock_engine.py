"""An engine that serves a given inventory. Each disk has its id in its first block, and zeros after that."""

import json
import re
from xml.etree import ElementTree

BLOCK = 4096


def first_block(disk):
    return disk.encode().ljust(BLOCK, b"\0")


class MockEngine:
    """For `EngineProxy.intercept`. `lists` has the items of each collection. `missing` is the response for others."""

    def __init__(self, lists, missing=(200, "<list/>")):
        self.lists, self.missing, self.denied = lists, missing, set()

    def add(self, path, xml):
        self.lists.setdefault(path, []).append(ElementTree.fromstring(xml))

    def find(self, path):
        collection, _, wanted = path.rpartition("/")
        return next((it for it in self.lists.get(collection, []) if it.get("id") == wanted), None)

    def __call__(self, request):
        path = request.route.split("?")[0]
        if "/sso" in path:
            return 200, json.dumps({"access_token": "token"})
        if path.startswith(("imagetransfers", "/images/")):
            return self.transfer(request, path)
        if request.command != "GET":
            return 405, "<fault><detail>the mock only reads</detail></fault>"
        if path in self.denied:
            return 400, "<fault><detail>query execution failed due to insufficient permissions.</detail></fault>"
        if path in self.lists:
            return 200, b"<list>" + b"".join(map(ElementTree.tostring, self.lists[path])) + b"</list>"
        if path.count("/") % 2 == 0:
            return self.missing
        item = self.find(path)
        return (404, "") if item is None else (200, ElementTree.tostring(item))

    def transfer(self, request, path):
        """A transfer has the id of its disk."""
        disk = re.search("[0-9a-f-]{36}", path + request.body.decode())[0]
        if path.startswith("imagetransfers"):
            if request.command == "POST":
                self.phase = "finished_success" if path.endswith("finalize") else "transferring"
            url = f"<transfer_url>{request.server.url}/images/{disk}</transfer_url>"
            return 200, f'<image_transfer id="{disk}"><phase>{self.phase}</phase>{url}</image_transfer>'
        size = int(self.find(f"disks/{disk}").findtext("provisioned_size"))
        if path.endswith("extents"):
            rest = {"start": BLOCK, "length": size - BLOCK, "zero": True}
            return 200, json.dumps([{"start": 0, "length": BLOCK, "zero": False}, rest])
        if "Range" not in request.headers:
            return (200, "{}") if request.command == "OPTIONS" else (404, "")
        start, last = map(int, re.findall(r"\d+", request.headers["Range"]))
        data = first_block(disk)[start : last + 1].ljust(last + 1 - start, b"\0")
        return 206, data, {"Content-Range": f"bytes {start}-{last}/{size}"}
