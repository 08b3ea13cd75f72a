"""Ends the connections to a virtual address whose task has gone.

The kernel keeps the choice of a task for each connection. Without this, a UDP flow would stay with a dead task for
ever, and a TCP client would wait instead of getting a reset.
"""

import errno
import re
import socket
import struct
from collections.abc import Callable

from pyroute2 import NetlinkError
from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_CTNETLINK
from pyroute2.netlink.nfnetlink.nfctsocket import (
    IPCTNL_MSG_CT_GET,
    IPS_DST_NAT,
    AsyncNFCTSocket,
    NFCTAttrTuple,
    nfct_msg,
)

from swarmlab.api import RESOLVER_PORT
from swarmlab.own_cluster.overlay.netlink import attributes, dump

#: Attributes of a connection, and the bytes before them.
_ORIGINAL, _REPLY, _NFGENMSG = 1, 2, 4
#: Finds nearly all entries of a busy machine without decoding them: the attribute of a TCP state in which both sides
#: have closed (TIME_WAIT, CLOSE), which a new connection replaces, and the source port of an answer of the resolver.
_HARMLESS = re.compile(
    re.escape(struct.pack("HHH", 0x8001, 5, 1))
    + b"[\x07\x08]|"
    + re.escape(struct.pack("HH", 6, 2) + RESOLVER_PORT.to_bytes(2))
)


async def delete_flows(is_stale: Callable[[int, str, str], bool], *, untranslated: bool = False) -> None:
    """Delete the translated connections for which `is_stale(protocol, virtual address, address of the task)` holds.

    With `untranslated`, examine all others too. `is_stale` is called in a thread. Raises `NetlinkError`, `OSError`.
    """
    stale = []

    def examine(body: bytes) -> None:
        if _HARMLESS.search(body):
            return
        values = attributes(body, _NFGENMSG)
        original = attributes(values[_ORIGINAL])
        addresses, ports = attributes(original[1]), attributes(original[2])
        source, virtual = socket.inet_ntoa(addresses[1]), socket.inet_ntoa(addresses[2])
        task = socket.inet_ntoa(attributes(attributes(values[_REPLY])[1])[1])
        if 2 in ports and is_stale(ports[1][0], virtual, task):
            sport, dport = struct.unpack("!HH", ports[2] + ports[3])
            stale.append(NFCTAttrTuple(saddr=source, daddr=virtual, proto=ports[1][0], sport=sport, dport=dport))

    request = nfct_msg() if untranslated else nfct_msg.create_from(status=IPS_DST_NAT, status_mask=IPS_DST_NAT)
    request["nfgen_family"] = socket.AF_INET
    await dump(NETLINK_NETFILTER, request, NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET, examine)
    async with AsyncNFCTSocket() as netlink:
        for flow in stale:
            try:
                await netlink.entry("del", tuple_orig=flow)
            except NetlinkError as error:
                if error.code != errno.ENOENT:  # It has ended.
                    raise
