"""Network addresses of the form HOST:PORT."""

from typing import NamedTuple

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
        return join_address(self.host, str(self.port))

    @property
    def is_wildcard(self) -> bool:
        """Whether it means all addresses of the machine."""
        return self.host in ("", "0.0.0.0", "::")  # noqa: S104  # compared, not bound

    @property
    def local(self) -> Address:
        """Where a process of this machine reaches a server that listens on this address."""
        return self._replace(host="::1" if self.host == "::" else LOOPBACK) if self.is_wildcard else self


def join_address(host: str, port: str) -> str:
    """Return HOST:PORT, or [HOST]:PORT for an IPv6 host. Neither is validated."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(text: str, default_port: str = "") -> tuple[str, str]:
    """Return the host, without brackets, and the port of HOST, HOST:PORT or [HOST]:PORT. Neither is validated."""
    host, colon, port = text.rpartition(":")
    has_port = host.endswith("]") if text.startswith("[") else bool(colon) and ":" not in host
    if not has_port:
        host, port = text, default_port
    return host[1:-1] if host.startswith("[") and host.endswith("]") else host, port


def to_address(text: str) -> Address:
    """Convert HOST:PORT that a program has written. Raises ValueError if it has no port."""
    host, port = split_address(text)
    return Address(host, int(port))


def parse_address(what: str, text: str, port: int = MANAGER_PORT) -> Address:
    """Parse a user's `text`: host, host:port or [host]:port. `port` is the default port.

    Raises `InvalidSpec` if it has another form.
    """
    host, digits = split_address(text, str(port))
    if (
        not host
        or host.isdigit()  # a port alone
        or set(host) & set("[]")
        or not digits.isascii()
        or not digits.isdigit()
        or int(digits) > 65535
        or any(map(str.isspace, host))
    ):
        from swarmlab import api  # The clients of benchmarks import this module, and must start quickly.

        raise api.InvalidSpec(f"{what}: {text!r}, wanted: HOST or HOST:PORT")
    return Address(host, int(digits))
