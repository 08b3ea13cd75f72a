"""Errors that both the control API and the store can find.

The store finds them when two requests meet. Clients such as Ansible react to Docker's words, so the text is the same.
"""

from swarmlab import api


def to_not_found(kind: str, key: str) -> api.NotFound:
    """Return the error for an object that does not exist."""
    return api.NotFound(f"{kind} {key} not found")


def to_out_of_sequence(kind: str, key: str, stored: int, read: int) -> api.OutOfSequence:
    """Return the error for an update that was made from another version than the stored one."""
    return api.OutOfSequence(f"update out of sequence: {kind} {key} is at version {stored}, the request holds {read}")


def to_name_conflict(kind: str, name: str, holder: str) -> api.NameConflict:
    """Return the error for a name that the object with the id `holder` has."""
    return api.NameConflict(f"name conflicts with an existing object: {kind} {name} already exists ({holder})")
