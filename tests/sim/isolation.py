"""Partitions between one manager and all others."""

from swarmlab.sim.managers.replicated_managers import ReplicatedManager, ReplicatedManagers


def isolate(managers: ReplicatedManagers, machine: ReplicatedManager) -> None:
    for other in managers.all:
        if other is not machine:
            managers.mute(machine.name, other.name)
            managers.mute(other.name, machine.name)


def heal(managers: ReplicatedManagers) -> None:
    managers.mesh.blocked.clear()
