"""Slurm's association tree and its quality-of-service (QOS) classes, with their shares, priorities and limits."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from swarmlab.plugin import InvalidSpec

from .exports import ExportRow, read_export
from .values import MODELLED_TRES, parse_count, parse_factor, parse_list, parse_time, parse_tres

#: {`sacctmgr` column of a limit: (the scope that shares the limit, the quantity that it caps)}. The scope "own" is a
#: job's own association.
LIMITS = {
    **{
        f"{prefix}{measure}{suffix}": (scope, measure)
        for prefix, suffix, scope in (("Grp", "", "group"), ("Max", "PU", "user"), ("Max", "PA", "account"))
        for measure in ("Jobs", "JobsAccrue", "TRES", "TRESRunMins")
    },
    "MaxJobs": ("own", "Jobs"),
    "MaxJobsAccrue": ("own", "JobsAccrue"),
    "MaxTRES": ("job", "TRES"),
    "MaxWall": ("job", "Wall"),
}
_NOT_MODELLED = (
    *("GrpSubmit", "GrpTRESMins", "GrpWall", "MaxSubmit", "MaxSubmitPA", "MaxSubmitPU", "MaxTRESMins"),
    *("MaxTRESPerNode", "MinPrioThres", "MinTRES", "Preempt", "UsageThres"),
    *("GrpCPUs", "GrpMem", "GrpNodes", "MaxCPUs", "MaxCPUsPU", "MaxNodes", "MaxNodesPU"),
)
_KNOWN = {column.lower() for column in (*LIMITS, *_NOT_MODELLED)}
_QOS_FLAGS = (
    *("denyonlimit", "noreserve", "overpartqos", "relative"),
    *("partitionmaxnodes", "partitionminnodes", "partitiontimelimit"),
)
#: Maximum depth of the association tree.
MAX_LEVELS = 100
_NO_ROW = ExportRow("", {})


class LimitOwner:
    """Base class of what can define limits and a priority: an association or a QOS."""

    def __init__(self, name: str, row: ExportRow) -> None:
        self.name = name
        self.priority = parse_count(f"{row.where}: Priority", row.get("Priority", "0"))
        #: {(`sacctmgr` column, resource name or ""): the value of the limit}
        self.limits: dict[tuple[str, str], float] = {}
        for column in filter(row.get, LIMITS):
            what, text = f"{row.where}: {column}", row.get(column)
            if "TRES" in column:
                self.limits |= {(column, tres): most for tres, most in parse_tres(what, text).items() if most >= 0}
            else:
                self.limits[column, ""] = parse_time(what, text) if "Wall" in column else parse_count(what, text)
        self.unmodelled = [
            *filter(row.get, _NOT_MODELLED),
            *(column for column in row.cells if column.startswith(("grp", "max", "min")) and column not in _KNOWN),
            *(f"{column} of {tres}" for column, tres in self.limits if tres and not MODELLED_TRES.fullmatch(tres)),
        ]


class SlurmQos(LimitOwner):
    """A Slurm quality of service (QOS)."""

    def __init__(self, name: str, row: ExportRow) -> None:
        super().__init__(f"QOS {name}", row)
        self.usage_factor = parse_factor(f"{row.where}: UsageFactor", row.get("UsageFactor", "1"))
        self.limit_factor = parse_factor(f"{row.where}: LimitFactor", row.get("LimitFactor", "1")) or 1
        self.flags = parse_list(row.get("Flags"))
        flags = filter(None, row.get("Flags").split(","))
        self.unmodelled += [f"Flags={flag}" for flag in flags if flag.lower() not in _QOS_FLAGS]

    def resolve_percentages(self, totals: Mapping[str, float]) -> None:
        """Convert a Relative QOS's percentages to amounts. Drop run-minute limits, and limits without a known total."""
        for column, tres in [key for key in self.limits if key[1]]:
            if LIMITS[column][1] == "TRES" and tres in totals:
                # Round up to at least 1, because a limit of 0 is not enforced here.
                percent = self.limits[column, tres]
                self.limits[column, tres] = percent and max(percent * totals[tres] // 100, 1)
            else:
                del self.limits[column, tres]
                self.unmodelled.append(f"{column} of {tres} with Flags=Relative")


class Association(LimitOwner):
    """A Slurm association: an account, or a user in an account."""

    def __init__(self, account: str, user: str, row: ExportRow, parent: Association | None) -> None:
        super().__init__(f"user {user}" if user else f"account {account}", row)
        self.account, self.user = account, user
        shares = row.get("Share") or row.get("RawShares", "1")
        #: Whether it has `Fairshare=parent`, which Slurm's database stores as 2**31 - 1.
        self.uses_parent = parent is not None and shares.lower() in ("parent", str(2**31 - 1))
        self.shares = 0 if self.uses_parent else parse_count(f"{row.where}: Share", shares)
        #: This association, followed by its ancestors up to the root.
        self.path: list[Association] = [self, *(parent.path if parent else ())]
        #: The children for the fair-share calculation. An account with `uses_parent` is skipped, and its children
        #: attach to the account above it.
        self.children: list[Association] = []
        if parent and (user or not self.uses_parent):
            next(above for above in parent.path if not above.uses_parent).children.append(self)
        if parent and not row.get("Priority"):
            self.priority: int = parent.priority
        #: `usage`: the decayed billed seconds of this association and its descendants. `first_usage`: the initial value
        #: from the `sshare` export.
        self.usage = self.first_usage = 0.0
        self.fair_share = 1.0


class SlurmAccounting:
    """A site's associations and QOS, read from its exports. Missing ones are added at first use. Raises InvalidSpec."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        command = "sacctmgr -P show associations format=Account,User,ParentName,Share,..."
        associations = read_export(options["slurm.associations"], command, "Account", "User", "Share")
        shares = read_export(options["slurm.sshare"], "sshare -P -a -l", "Account", "User", "RawUsage")
        classes = read_export(options["slurm.qos"], "sacctmgr -P show qos", "Name")
        self.has_associations, self.has_qos, self.has_usage = bool(associations), bool(classes), bool(shares)
        self.classes = {row.get("Name").lower(): SlurmQos(row.get("Name"), row) for row in classes}
        #: Notes for the user that the controller has not reported yet.
        self.notes: list[str] = []
        #: {(account, user, partition): association}
        self.associations: dict[tuple[str, str, str], Association] = {}
        self._build_tree(associations or shares, _find_parents(shares) | _find_parents(associations))
        self.root = self.associations["root", "", ""]
        #: {user: the user's first account}, the default for job logs without accounts.
        self._accounts = {user: account for account, user, _ in reversed(self.associations) if user}
        self._read_usage(shares)

    def _read_usage(self, shares: Sequence[ExportRow]) -> None:
        """Set each association's initial usage from the `sshare` rows.

        Only `sshare -m` names partitions. Without it, a user's usage is split evenly among the user's partitions.
        """
        has_partitions = any(row.get("Partition") for row in shares)
        meant: dict[tuple[str, str, str], list[Association]] = {}
        for (account, user, partition), association in self.associations.items():
            meant.setdefault((account, user, partition if has_partitions else ""), []).append(association)
        for row in shares:
            key, usage = _to_key(row), parse_factor(f"{row.where}: RawUsage", row.get("RawUsage", "0"))
            associations = meant.get(key) or ([self.find(*key)] if row.get("User") else [])
            for association in associations:
                association.first_usage += usage / len(associations)
            if len(associations) > 1:
                self.notes.append("A user's partitions get equal parts of the usage; `sshare -m` shows that of each")

    def _build_tree(self, rows: Sequence[ExportRow], parents: Mapping[str, str]) -> None:
        described = {_to_key(row): row for row in rows}
        if not parents and len({account for account, _, _ in described} - {"root"}) > 1:
            self.notes.append("The associations have no ParentName, so all accounts are assumed to be below root")

        def add(key: tuple[str, str, str], depth: int = 0) -> Association:
            if key not in self.associations:
                (account, user, _), row = key, described.get(key, _NO_ROW)
                above = account if user else parents.get(account, "root")
                is_top = depth > MAX_LEVELS or key == ("root", "", "")
                parent = None if is_top else add((above, "", ""), depth + 1)
                if depth > MAX_LEVELS or (parent and len(parent.path) > MAX_LEVELS):
                    raise InvalidSpec(f"{row.where}: {account} is below itself, or below over {MAX_LEVELS} accounts")
                self.associations[key] = Association(account, user, row, parent)
            return self.associations[key]

        for key in described or [("root", "root", "")]:
            add(key)

    def find(self, account: str, user: str, partition: str) -> Association:
        """Return the association for a job's account, user and partition. Create one if none is known."""
        known, user = self.associations, user or "unknown"
        account = account.lower() or self._accounts.get(user, "root")
        if association := known.get((account, user, partition)) or known.get((account, user, "")):
            return association
        if self.has_associations:
            self.notes.append("Some users or accounts are not in slurm.associations; each gets one share")
        if (account, "", "") not in known:
            known[account, "", ""] = Association(account, "", _NO_ROW, self.root)
        return known.setdefault((account, user, ""), Association(account, user, _NO_ROW, known[account, "", ""]))

    def find_qos(self, name: str) -> SlurmQos:
        """Return the QOS with this name, `normal` if the name is empty. Create it if it is unknown."""
        name = name.lower() or "normal"
        if name not in self.classes:
            self.classes[name] = SlurmQos(name, _NO_ROW)
            if self.has_qos:
                self.notes.append(f"The QOS {name} is not in slurm.qos, so it has no priority and no limits")
        return self.classes[name]

    def list_owners(self) -> list[LimitOwner]:
        """Return all associations and all QOS."""
        return [*self.associations.values(), *self.classes.values()]

    def list_notes(self) -> Iterator[str]:
        """Yield a note for each missing export, which says what is assumed instead."""
        if not self.has_associations:
            shares = "the shares of slurm.sshare" if self.has_usage else "one share each, from their first job on"
            yield f"Without slurm.associations, accounts and users have no limits, and {shares}"
        if not self.has_qos:
            yield "Without slurm.qos, no QOS has a priority or limits"

    def list_unmodelled(self) -> list[str]:
        """Return the settings that affect scheduling and are not modeled."""
        return sorted({name for owner in self.list_owners() for name in owner.unmodelled})


def _to_key(row: ExportRow) -> tuple[str, str, str]:
    return row.get("Account").lower(), row.get("User"), row.get("Partition")


def _find_parents(rows: Sequence[ExportRow]) -> dict[str, str]:
    """Return {account: its parent account}, from the column ParentName or else from the indentation."""
    parents, latest = {}, dict[int, str]()
    for row in rows:
        if not row.get("User"):
            account = latest[row.depth] = row.get("Account").lower()
            if parent := row.get("ParentName").lower() or latest.get(row.depth - 1):
                parents[account] = parent
    return parents
