"""A process that serves a function, when its owner has gone."""

import socket
import subprocess
import sys

from swarmlab.framework.process import message_socket


def test_a_result_that_nobody_receives_ends_the_process_quietly(tmp_path):
    (tmp_path / "program.py").write_text("def echo(value): return value")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.shutdown(socket.SHUT_RD)
        ours.sendall(message_socket.encode_message(b"1"))
        command = [sys.executable, message_socket.__file__, tmp_path / "program.py", "echo"]
        done = subprocess.run(command, stdin=theirs, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
