"""Types at `exec -it` and `attach` of a client, through a pseudo-terminal."""

import fcntl
import os
import pty
import select
import signal
import struct
import subprocess
import sys
import termios

from wire import LIMIT, until

client, far, console = sys.argv[1:]
# After detaching, docker prints "read escape sequence" and fails, in some of its versions.
DETACHED = {"orchctl": [0], "docker": [0, 1]}[client]


class Terminal:
    """A terminal of 31 rows and 101 columns in which the client runs."""

    def __init__(self, *words: str) -> None:
        self.outside, self.inside = pty.openpty()
        self.resize(31, 101)
        self.mode = termios.tcgetattr(self.inside)
        self.unread = b""
        self.client = subprocess.Popen(
            [client, *words],
            stdin=self.inside,
            stdout=self.inside,
            stderr=self.inside,
            start_new_session=True,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        until("raw mode", lambda: termios.tcgetattr(self.inside) != self.mode)
        self.type("echo ready$((1 + 1))\n", "ready2")

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self.outside, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))

    def type(self, keys: str, answer: str = "") -> bytes:
        """Types, and returns the output up to `answer`, which must differ from the keys' echo."""
        os.write(self.outside, keys.encode())
        while answer.encode() not in self.unread:
            is_readable = select.select([self.outside], [], [], LIMIT)[0]
            assert is_readable, f"{answer!r} does not follow {keys!r}: {self.unread!r}"
            self.unread += os.read(self.outside, 65536)
        end = self.unread.index(answer.encode()) + len(answer)
        output, self.unread = self.unread[:end], self.unread[end:]
        return output

    def await_size(self, size: str) -> None:
        def has_size() -> bool:
            # docker misses a change of the size until its first request to resize is answered.
            if client == "docker":
                os.killpg(self.client.pid, signal.SIGWINCH)
            return size.encode() in self.type("stty size; echo sized$((1 + 1))\n", "sized2")

        until(f"the size {size}", has_size)

    def end(self) -> int:
        """The client's exit code. It must have restored the terminal."""
        code = self.client.wait(LIMIT)
        assert termios.tcgetattr(self.inside) == self.mode, "the terminal is left in raw mode"
        return code


def sizes_and_ctrl_c_reach_the_shell(terminal: Terminal) -> None:
    terminal.await_size("31 101")
    terminal.resize(40, 120)
    terminal.await_size("40 120")
    terminal.type("sh -c 'echo asleep$((1 + 1)); exec sleep 1000'\n", "asleep2")
    terminal.type("\x03", "# ")
    terminal.type("echo status$?\n", "status130")


shell = Terminal("exec", "-it", far, "sh")
sizes_and_ctrl_c_reach_the_shell(shell)
shell.type("exit 5\n")
assert shell.end() == 5

shell = Terminal("exec", "-it", "--detach-keys", "ctrl-x,y", far, "sh")
shell.type("\x18y")
assert shell.end() in DETACHED

shell = Terminal("attach", console)
sizes_and_ctrl_c_reach_the_shell(shell)
shell.type("\x10\x11")
assert shell.end() in DETACHED
# The task has survived.
subprocess.run([client, "exec", console, "true"], check=True, timeout=LIMIT)
