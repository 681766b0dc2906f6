"""A manager carries 200 shells beside 1,000 other connections, and refuses more of each."""

import ctypes
import os
import resource
import socket
import sys

from wire import ASKED, Stream, ask, connect, new_exec, until


def events_for(user: int) -> tuple[socket.socket, bool]:
    """Asks for the stream of events, and returns the connection and whether it was admitted."""
    os.seteuid(user)
    # The daemon sees the effective user; the socket's file is still opened as root.
    ctypes.CDLL(None).setfsuid(0)
    connection = connect(ASKED)
    os.seteuid(0)
    connection.sendall(b"GET /events HTTP/1.1\r\nHost: orchd\r\n\r\n")
    status = int(connection.recv(4096).split()[1])
    assert status in (200, 503), status
    return connection, status == 200


resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
far, console = sys.argv[1:]
ATTACH = f"/containers/{console}/attach?stream=1&stdin=1&stdout=1"

# Most shells are attached to one task, because that starts no process.
cats = [Stream(new_exec(far, ["cat"]) + "/start", {}) for _ in range(10)]
shells = cats + [Stream(ATTACH) for _ in range(190)]
assert {shell.status for shell in shells} == {101}, [shell.status for shell in shells]

refused = Stream(ATTACH)
assert refused.status == 503, refused.status
refused.expect(b"200 remote shells")

assert len(ask("GET", "/nodes")) == 3
assert ask("GET", f"/containers/{far}/json")["Id"] == far

# Each connection comes from another user, because one user gets only a share of the connections.
others = [events_for(user) for user in range(60000, 61010)]
# The test's other parts have a few connections of their own.
assert 990 <= (admitted := sum(is_admitted for _, is_admitted in others)) <= 1000, admitted
for cat in cats:
    cat.socket.sendall(b"still here\n")
    cat.expect(b"still here\n")

for connection in [shell.socket for shell in shells] + [other for other, _ in others]:
    connection.close()
until("a free place", lambda: Stream(ATTACH).status == 101)
