"""Queue `slurm`: the priorities, limits and schedulers of Slurm, as its manual describes them.

`config` has the settings and partitions, and `accounting` the exports of `sacctmgr` and `sshare`. `priority` and
`fair_share` order the jobs, and `limits` holds some back. `main_scheduler` and `backfill` start them on the nodes that
`node_selection` chooses. `controller` runs the priority calculation and both schedulers at their intervals.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import InvalidSpec, Option, PluginError, Turn, hookimpl

from .config import OF_SITE, PARAMETERS, SETTINGS
from .controller import SlurmController

is_simulation_only = True
is_site_model = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the files exported from Slurm, and each Slurm setting that is modeled."""
    return (
        Option("associations", "", "file with the output of `sacctmgr -P show associations`"),
        Option("qos", "", "file with the output of `sacctmgr -P show qos`"),
        Option("sshare", "", "file with the output of `sshare -P -a -l -m` at the beginning of the log"),
        *(Option(name, OF_SITE, "as in slurm.conf") for name in SETTINGS),
        *(Option(name, OF_SITE, "as in SchedulerParameters") for name in PARAMETERS),
    )


@hookimpl
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Decide as the Slurm of `--cluster` would: multifactor priority, limits, the main scheduler and backfill."""
    if "slurm" not in turn.data:
        try:
            turn.data["slurm"] = SlurmController(turn, options)
        except InvalidSpec as error:
            raise PluginError("slurm", "", str(error)) from None
    turn.data["slurm"].run_turn(turn)
