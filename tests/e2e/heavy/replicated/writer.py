"""Writes rows through the virtual IP, and prints lines of `EVENT TIME SERVER [ROW]`.

It has no query timeout and reconnects only when its connection ends, like a simple pool.
"""

import itertools
import socket
import sys
import threading
import time
import urllib.request

import psycopg2


def record(event, server, row=0):
    sys.stdout.write(f"{event} {time.time()} {server} {row}\n")


def watch(server):
    was_primary = False
    while True:
        try:
            urllib.request.urlopen(f"http://{server}:8008/primary", timeout=2).read()
            if not was_primary:
                record("elected", server)
            was_primary = True
        except Exception:
            was_primary = False
        time.sleep(0.2)


for slot in "123":
    threading.Thread(target=watch, args=[f"db-{slot}"], daemon=True).start()

address = socket.gethostbyname("db")
password = open("/run/secrets/postgres-password").read().strip()
connection = None
for row in itertools.count(1):
    try:
        if not connection or connection.closed:
            connection = psycopg2.connect(host=address, user="postgres", password=password, connect_timeout=2)
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute("select pg_read_file('/etc/hostname')")
            server = cursor.fetchone()[0].strip()
            record("connected", server)
        cursor.execute("create table if not exists rows (id int); insert into rows values (%s)", [row])
        record("written", server, row)
    except psycopg2.Error as error:
        print(time.time(), error, file=sys.stderr)
    time.sleep(0.05)
