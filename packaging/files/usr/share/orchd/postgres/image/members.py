#!/usr/bin/python3
"""Brings the members of the database back from restored or outdated volumes.

Patroni relies on etcd to know whose data is current, and on all members having one history. Neither
holds after a restore. So one member is chosen as the *origin*, and the others copy it. etcd has
that choice, and each volume has the last choice that it has followed.
"""

import argparse
import json
import re
import shutil
import socket
import subprocess
import sys
import time
import urllib.request
import uuid
from pathlib import Path

MEMBERS = ["db-1", "db-2", "db-3"]
DATA = Path("/data/postgres")
DISCARDED = Path("/data/discarded")
FOLLOWED = Path("/data/origin.json")
# In seconds. The lock of a primary that was killed takes a while to expire.
LOCK_TIMEOUT = 60

# Keys in etcd.
PATRONI = "/service/postgres/"
SYSTEM_ID = PATRONI + "initialize"
ORIGIN = "/members/origin"
POSITIONS = "/members/positions/"


class Wait(Exception):
    """What this member has to wait for."""


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, errors="replace", **options)


def etcdctl(*arguments, **options):
    endpoints = "--endpoints=etcd-1:2379,etcd-2:2379,etcd-3:2379"
    result = run("etcdctl", endpoints, *arguments, **options)
    if result.returncode != 0:
        raise Wait("etcd: " + result.stderr.strip().split("\n")[-1])
    return result.stdout


def read_keys():
    """All of etcd at one instant. No value has a line break."""
    lines = etcdctl("get", "--prefix", "/").splitlines()
    return dict(zip(lines[::2], lines[1::2]))


def responds(member, path):
    try:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{member}:8008/{path}", timeout=3):
            return True
    except OSError:
        return False


def followed_origin():
    return json.loads(FOLLOWED.read_text()) if FOLLOWED.exists() else {"generation": 0}


def follow(origin):
    partial = FOLLOWED.with_suffix(".partial")
    partial.write_text(json.dumps(origin))
    run("sync", partial, FOLLOWED.parent, check=True)
    partial.rename(FOLLOWED)
    run("sync", FOLLOWED.parent, check=True)


def has_files():
    return DATA.exists() and any(DATA.iterdir())


def system_id():
    """None unless the data directory is complete: a clone gets its control file last."""
    found = re.search(r"system identifier: +(\d+)", run("pg_controldata", DATA).stdout)
    return found and found[1]


def position():
    """The generation, timeline and end of the WAL. Newer data has a greater position."""
    segments = (DATA / "pg_wal").glob("[0-9A-F]" * 24) if system_id() else []
    # The last segments are recycled ones, which have no valid record.
    for segment in sorted(segments, reverse=True):
        records = re.findall(r", lsn: (\w+)/(\w+), prev", run("pg_waldump", segment).stdout)
        if records:
            numbers = [segment.name[:8], *records[-1]]
            return [followed_origin()["generation"], *(int(number, 16) for number in numbers)]
    # Damaged data goes before none, so that no empty database takes its place.
    return [0, 0, 0, int(has_files())]


def positions(keys):
    present = [name for name in MEMBERS if POSITIONS + name in keys]
    return {name: json.loads(keys[POSITIONS + name]) for name in present}


def choose(member, keys, unless):
    """Makes a member the origin and resets Patroni's state, unless one of these keys exists."""
    generations = [known[0] for known in positions(keys).values()]
    generations.append(json.loads(keys.get(ORIGIN, "{}")).get("generation", 0))
    origin = {"member": member, "generation": max(generations) + 1, "id": uuid.uuid4().hex}
    conditions = "".join(f'create("{key}") = "0"\n' for key in unless)
    changes = f"del --prefix {PATRONI}\nput {ORIGIN} {json.dumps(json.dumps(origin))}\n"
    return etcdctl("txn", input=f"{conditions}\n{changes}\n\n").startswith("SUCCESS")


def elect(name):
    """Chooses the newest data. Patroni would promote whichever member starts first."""
    own = json.dumps(position())
    lease = etcdctl("lease", "grant", "30").split()[1]
    etcdctl("put", "--lease", lease, POSITIONS + name, own)
    keys = read_keys()
    known = positions(keys)
    absent = ", ".join(member for member in MEMBERS if member not in known)
    if absent:
        raise Wait(f'{absent}, whose data may be newer. To skip that, use "members start-from"')
    choose(max(known, key=known.get), keys, unless=[ORIGIN, SYSTEM_ID])


def make_room_for_clone(origin, keys):
    """pg_rewind cannot repair a restored member, because it misses forks within a timeline."""
    if not keys.get(SYSTEM_ID) or not any(responds(member, "primary") for member in MEMBERS):
        raise Wait(f"{origin['member']} to become the primary")
    own = system_id()
    if own == keys[SYSTEM_ID]:
        DATA.rename(DISCARDED)
        shutil.rmtree(DISCARDED)
    elif own:
        raise Wait(
            "a decision, because the primary has another database: start from this member, or"
            " forget its volume"
        )
    elif has_files():
        DATA.rename(DATA.with_name(f"incomplete-{origin['id']}"))


def try_prepare(name):
    keys = read_keys()
    if ORIGIN not in keys:
        # The database is older than this script.
        if SYSTEM_ID in keys:
            return
        elect(name)
        return try_prepare(name)
    origin = json.loads(keys[ORIGIN])
    if origin != followed_origin():
        if origin["member"] != name or keys.get(SYSTEM_ID):
            make_room_for_clone(origin, keys)
        follow(origin)
        print(f"Continuing with the data of {origin['member']}")


def prepare():
    shutil.rmtree(DISCARDED, ignore_errors=True)
    reported = None
    while True:
        try:
            return try_prepare(socket.gethostname())
        except Wait as reason:
            if str(reason) != reported:
                reported = str(reason)
                print(f"Waiting for {reason}", flush=True)
        time.sleep(2)


def start_from(member):
    deadline = time.monotonic() + LOCK_TIMEOUT
    while True:
        running = ", ".join(name for name in MEMBERS if responds(name, "liveness"))
        if running:
            sys.exit(f"Patroni still runs on {running}: stop the service db first")
        if choose(member, read_keys(), unless=[PATRONI + "leader"]):
            break
        if time.monotonic() > deadline:
            sys.exit("A primary still holds the lock: stop the service db, or switch its node off")
        time.sleep(2)
    print(f"{member} will be the primary. The others will discard their data and copy it.")


def rebuild(member):
    # A slot that has exceeded its limit never keeps WAL again. Patroni creates a new one.
    drop = (
        "select pg_terminate_backend(active_pid, 5000), pg_drop_replication_slot(slot_name)"
        f" from pg_replication_slots where slot_name = '{member.replace('-', '_')}'"
        " and invalidation_reason is not null"
    )
    password = Path("/run/secrets/postgres-password").read_text().rstrip("\n")
    for other in MEMBERS:
        if other != member and responds(other, "health"):
            psql = run(shutil.which("psql"), "-h", other, "-c", drop, env={"PGPASSWORD": password})
            if psql.returncode != 0:
                sys.exit(f"Cannot drop the slot of {member} on {other}: {psql.stderr}")
    sys.exit(subprocess.call(["patronictl", "reinit", "--force", "postgres", member]))


def main():
    parser = argparse.ArgumentParser(prog="members", description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    commands.add_parser("prepare", help="wait until Patroni may start").set_defaults(action=prepare)
    for name, action, summary in [
        ("start-from", start_from, "replace the data of all members by that of one"),
        ("rebuild", rebuild, "replace the data of a standby by that of the primary"),
    ]:
        command = commands.add_parser(name, help=summary)
        command.add_argument("member", choices=MEMBERS)
        command.set_defaults(action=action)
    arguments = vars(parser.parse_args())
    try:
        arguments.pop("action")(**arguments)
    except Wait as reason:
        sys.exit(str(reason))


main()
