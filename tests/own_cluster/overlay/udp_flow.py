"""A UDP client with one socket: `udp_flow.py HOST PORT`.

It sends 20 datagrams a second until its owner ends. It answers each message of the owner with the answers since the
previous message, one in each line.
"""

import select
import socket
import sys
import time
from contextlib import suppress

from swarmlab.framework.process.message_socket import MessageSocket, connect_owner

PAUSE_SECONDS = 0.05


def main() -> None:
    owner = connect_owner()
    messages, answers = MessageSocket(owner), list[bytes]()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flow:
        flow.connect((sys.argv[1], int(sys.argv[2])))
        flow.setblocking(False)
        while True:
            with suppress(OSError):  # The service has no task.
                flow.send(b"name?")
            time.sleep(PAUSE_SECONDS)
            with suppress(OSError):
                while True:
                    answers.append(flow.recv(100))
            if select.select([owner], [], [], 0)[0]:
                if messages.receive() is None:
                    return
                messages.send(b"\n".join(answers))
                answers.clear()


if __name__ == "__main__":
    main()
