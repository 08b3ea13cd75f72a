"""Certificate authority of the cluster: admission, certificates, and rotation of the root.

Duty: check join tokens and identities, issue and renew certificates, rotate the root.
Takes: certificate requests with the caller's identity, commits, the time.
Gives: responses, changes of nodes and of the cluster, requests to sign.
Never: keeps a private key longer than a request needs it, or uses a socket, a clock or a file.
"""

from swarmlab.control_plane.ca.authority import CertificateAuthority
from swarmlab.control_plane.ca.certificate_records import BACKDATE, check_member, check_role, role_for_token
from swarmlab.control_plane.ca.messages import (
    CARequest,
    ConnectionPeer,
    Identity,
    MakeRoot,
    RootMade,
    Sign,
    Signed,
)
from swarmlab.control_plane.ca.renewal import NodeReceived, Renew, RenewalFailed, RenewalScheduler, Renewed

__all__ = [
    "BACKDATE",
    "CARequest",
    "CertificateAuthority",
    "ConnectionPeer",
    "Identity",
    "MakeRoot",
    "NodeReceived",
    "Renew",
    "RenewalFailed",
    "RenewalScheduler",
    "Renewed",
    "RootMade",
    "Sign",
    "Signed",
    "check_member",
    "check_role",
    "role_for_token",
]
