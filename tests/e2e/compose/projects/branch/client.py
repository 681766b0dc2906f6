"""Clients of an echo server at the forwarded port 7007."""
import os
import socket
import subprocess
import sys
import threading


def connect():
    connection = socket.create_connection(("127.0.0.1", 7007), timeout=60)
    connection.sendall(b"x")
    assert connection.recv(1) == b"x"
    return connection


def load():
    """More connections than the API's or the shells' quota, then a half-close behind much data."""
    connections = [connect() for _ in range(520)]
    first, data = connections[0], os.urandom(20 << 20)
    threading.Thread(target=lambda: (first.sendall(data), first.shutdown(socket.SHUT_WR))).start()
    assert first.makefile("rb").read() == data


def during(*command):
    with connect():
        sys.exit(subprocess.call(command))


def closed_by(*command):
    connection = connect()
    subprocess.check_call(command)
    assert connection.recv(1) == b""


globals()[sys.argv[1]](*sys.argv[2:])
