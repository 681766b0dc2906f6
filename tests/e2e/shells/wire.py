"""Requests to a daemon's socket, written by hand, and waiting with a limit."""

import http.client
import json
import os
import socket
import time
from collections.abc import Callable
from typing import Any

LIMIT = 30 * int(os.environ.get("ORCH_SLOWNESS", "1"))
ASKED = os.environ["DOCKER_HOST"].removeprefix("unix://")
UPGRADE = "Connection: Upgrade\r\nUpgrade: tcp\r\n"


def until(what: str, holds: Callable[[], bool]) -> None:
    """Waits for a condition."""
    end = time.monotonic() + LIMIT
    while not holds():
        assert time.monotonic() < end, f"waited {LIMIT} s for {what}"
        time.sleep(0.05)


def connect(daemon: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(daemon)
    connection.settimeout(LIMIT)
    return connection


def ask(method: str, path: str, body: object = None, daemon: str = ASKED) -> Any:
    """The answer to a request that must succeed: decoded if it is JSON, else its bytes."""
    client = http.client.HTTPConnection("orchd")
    client.sock = connect(daemon)
    text = None if body is None else json.dumps(body)
    client.request(method, path, text, {"Content-Type": "application/json"})
    answer = client.getresponse()
    data = answer.read()
    client.close()
    assert answer.status < 300, (method, path, answer.status, data)
    is_json = "json" in answer.getheader("Content-Type", "")
    return json.loads(data) if data and is_json else data


def new_exec(container: str, command: list[str], **more: object) -> str:
    """Creates an exec with all three streams, and returns its path."""
    streams = {"AttachStdin": True, "AttachStdout": True, "AttachStderr": True}
    created = ask("POST", f"/containers/{container}/exec", {"Cmd": command, **streams, **more})
    return f"/exec/{created['Id']}"


class Stream:
    """A POST after whose answer the connection carries a process's input and output."""

    def __init__(
        self, path: str, body: object = None, headers: str = UPGRADE, daemon: str = ASKED
    ) -> None:
        text = "" if body is None else json.dumps(body) + "\n"
        self.socket = connect(daemon)
        self.unread = b""
        # Go sends an empty Host for a request that has only a path, as Portainer's have.
        head = f"POST {path} HTTP/1.1\r\nHost: \r\nContent-Type: application/json\r\n{headers}"
        self.socket.sendall(f"{head}Content-Length: {len(text)}\r\n\r\n{text}".encode())
        self.status = int(self.expect(b"\r\n\r\n").split()[1])

    def expect(self, wanted: bytes) -> bytes:
        """Reads up to these bytes, and returns those before them."""
        while wanted not in self.unread:
            more = self.socket.recv(65536)
            assert more, f"the stream ends without {wanted!r}: {self.unread!r}"
            self.unread += more
        before, _, self.unread = self.unread.partition(wanted)
        return before

    def rest(self) -> bytes:
        """Reads up to the end of the stream."""
        while more := self.socket.recv(65536):
            self.unread += more
        self.socket.close()
        return self.unread
