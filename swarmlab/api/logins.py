"""Hides the logins of URLs in text that is printed or stored."""

import re

#: USER:PASSWORD, even with a slash that should have been quoted; or a token. The user of SSH is no secret.
_LOGIN = re.compile(
    r"""
    (?<=://)
    (?: [^/\s":[]* : (?!\d+/) (?: [^\s"] | (?<=')" | (?<='\\)" ){0,2000}  # A shell writes an apostrophe as '"'"'.
      | (?<!ssh://) [^/\s"]+
    )
    @ (?!sha256:)
    """,
    re.VERBOSE,
)


def hide_logins(text: str) -> str:
    """Return the text with `https://***@HOST` for each `https://USER:PASSWORD@HOST`."""
    return _LOGIN.sub("***@", text)


def has_login(text: str) -> bool:
    """Return whether the text contains a URL with a login."""
    return _LOGIN.search(text) is not None
