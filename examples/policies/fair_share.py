"""Fair share with decay, as in Maui and Slurm: the user who has lately used the least CPU time comes first."""

from swarmlab.plugin import HOUR, hookimpl

HALF_LIFE = 6 * HOUR


@hookimpl
def swarmlab_schedule(turn):
    def weight(instant):
        return 0.5 ** ((turn.now - instant) / HALF_LIFE)

    last = turn.data.get("last", turn.now)
    usage = {user: used * weight(last) for user, used in turn.data.get("usage", {}).items()}
    for job in turn.running + turn.just_ended:
        ran, job.data["billed"] = job.ran - job.data.get("billed", 0), job.ran
        usage[job.user] = usage.get(job.user, 0) + job.need.cpus * (weight(min(last + ran, turn.now)) - weight(last))
    turn.data.update(last=turn.now, usage=usage)
    reserved = False
    for job in sorted(turn.waiting, key=lambda job: usage.get(job.user, 0)):
        if not turn.start(job) and not reserved:
            reserved = turn.reserve(job)
