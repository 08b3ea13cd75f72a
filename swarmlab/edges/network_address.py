"""Network addresses of the form HOST:PORT."""

from typing import NamedTuple

from swarmlab import api

#: Port on which managers listen, as in Docker.
MANAGER_PORT = 2377
LOOPBACK = "127.0.0.1"


class Address(NamedTuple):
    """A host and a port."""

    host: str
    port: int

    @property
    def text(self) -> str:
        """host:port, IPv6 hosts in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Whether it means all addresses of the machine."""
        return self.host in ("", "0.0.0.0", "::")  # noqa: S104  # compared, not bound

    @property
    def local(self) -> "Address":
        """Where a process of this machine reaches a server that listens on this address."""
        return self._replace(host="::1" if self.host == "::" else LOOPBACK) if self.is_wildcard else self


def parse_address(what: str, text: str, port: int = MANAGER_PORT) -> Address:
    """Parse `text`: host, host:port or [host]:port. `port` is the default port.

    Raises `InvalidSpec` if it has another form.
    """
    bracketed = text.startswith("[")
    host, colon, digits = text.rpartition(":")
    if not colon or (bracketed and not host.endswith("]")) or (not bracketed and ":" in host):
        host, digits = text, str(port)
    host = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    if (
        not host
        or host.isdigit()  # a port alone
        or set(host) & set("[]")
        or not digits.isascii()
        or not digits.isdigit()
        or int(digits) > 65535
        or any(map(str.isspace, host))
    ):
        raise api.InvalidSpec(f"{what}: {text!r}, wanted: HOST or HOST:PORT")
    return Address(host, int(digits))
