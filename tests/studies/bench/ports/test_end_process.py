"""The end of a host's process reaches its children, and no other process."""

import signal
import subprocess

from swarmlab.studies.bench.ports.hosts import end_process


def test_its_children_end_with_it():
    command = ["sh", "-c", "sleep 60 & echo started; wait"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as process:
        process.stdout.readline()
        end_process(process)
        assert process.communicate(timeout=30)[0] == b""  # The child has held the pipe open.


def test_a_later_process_with_the_same_number_survives():
    earlier = subprocess.Popen(["true"], start_new_session=True)
    earlier.wait()
    with subprocess.Popen(["sleep", "60"], start_new_session=True) as later:
        earlier.pid = later.pid
        end_process(earlier)
        later.terminate()
        assert later.wait() == -signal.SIGTERM
