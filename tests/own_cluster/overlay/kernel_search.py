"""Random changes, kills and damage against a real overlay process: `python kernel_search.py SEED ADDRESS FOLDER`.

It runs on a host of its own. At the end, `ip`, `bridge` and `nft` must show what the records say, which this module
works out by itself. After the node has left, they must show what they did at the start.
"""

import asyncio
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.own_cluster.overlay.host import machine_id
from swarmlab.own_cluster.overlay.process import OverlayProcess
from swarmlab.own_cluster.overlay.state import OverlaySite, OverlayState

STEPS = 120
#: The process compares the kernel with its state every ten seconds.
MEND_SECONDS = 60


def run(*words, check=True):
    return subprocess.run(words, capture_output=True, text=True, check=check).stdout


def listed(*words):
    return json.loads(run(*words) or "[]")


def machine_state():
    return [run("ip", "-br", kind) for kind in ("link", "route", "rule")] + [run("nft", "list", "ruleset")]


class KernelSearch:
    def __init__(self, seed, own, folder):
        self.rng = random.Random(seed)
        self.own = own
        self.site = OverlaySite(f"search-{seed}", machine_id())
        self.log = folder / "overlay.log"
        self.records = OverlayState()
        self.bridges = set()
        self.numbers = iter(range(1, 100_000))
        self.records.apply(
            api.OverlayChanges(nodes=(api.OverlayNode(id="n0", address=own, machine=self.site.machine),))
        )

    async def start_node(self):
        self.process = OverlayProcess(self.site, self.log, lambda: None)
        self.process.send(1, self.records.to_changes(), is_complete=True)
        self.running = asyncio.create_task(self.process.run())

    def change(self, **records):
        changes = api.OverlayChanges(**{kind: tuple(ones) for kind, ones in records.items()})
        self.records.apply(changes)
        self.process.send(next(self.numbers), changes)

    def pick(self, table):
        return table[self.rng.choice(sorted(table))] if table else None

    def free_address(self, network):
        """Return one of a few addresses, so that they are soon used again."""
        owners = (*self.records.tasks.values(), *self.records.services.values())
        used = {one.address for owner in owners for one in owner.addresses}
        prefix = network.ipam.configs[0].gateway.removesuffix("1")
        return next(text for number in range(2, 250) if (text := f"{prefix}{number}") not in used)

    # Steps

    def set_node(self):
        number = self.rng.randrange(1, 5)
        address = f"{self.own.rpartition('.')[0]}.{100 + 10 * number + self.rng.randrange(2)}"
        mtu = self.rng.choice((1400, 1500))
        self.change(nodes=[api.OverlayNode(id=f"n{number}", address=address, machine=f"m{number}", mtu=mtu)])

    def add_network(self):
        number = self.rng.randrange(3)
        if f"net{number}" not in self.records.networks:
            pool = api.IPAMConfig(subnet=f"10.70.{number}.0/24", gateway=f"10.70.{number}.1")
            network = api.Network(
                id=f"net{number}",
                spec=api.NetworkSpec(internal=self.rng.random() < 0.3),
                driver_state=api.Driver(api.OWN_OVERLAY, {api.VXLAN_LIST: str(4096 + number)}),
                ipam=api.IPAMOptions(configs=(pool,)),
            )
            self.change(networks=[network])

    def toggle_bridge(self):
        """Act as the Engine."""
        if network := self.pick(self.records.networks):
            name = self.site.bridge(network.id)
            if network.id in self.bridges:
                run("ip", "link", "del", name)
                self.bridges.remove(network.id)
            if self.rng.random() < 0.8:
                run("ip", "link", "add", name, "up", "type", "bridge")
                run("ip", "addr", "add", f"{network.ipam.configs[0].gateway}/24", "dev", name)
                self.bridges.add(network.id)

    def add_service(self):
        networks = [one for one in self.records.networks.values() if self.rng.random() < 0.6]
        has_address = self.rng.random() < 0.8
        addresses = tuple(
            api.OverlayAddress(network_id=one.id, address=self.free_address(one) if has_address else "")
            for one in networks
        )
        self.change(services=[api.OverlayService(id=f"s{next(self.numbers)}", addresses=addresses)])

    def add_task(self):
        if service := self.pick(self.records.services):
            addresses = tuple(
                replace(one, address=self.free_address(self.records.networks[one.network_id]))
                for one in service.addresses
            )
            node, name = self.pick(self.records.nodes), f"t{next(self.numbers)}"
            task = api.OverlayTask(id=name, node_id=node.id, service_id=service.id, addresses=addresses)
            self.change(tasks=[replace(task, is_serving=self.rng.random() < 0.7)])

    def toggle_task(self):
        if task := self.pick(self.records.tasks):
            self.change(tasks=[replace(task, is_serving=not task.is_serving)])

    def remove_record(self):
        if record := self.pick(self.rng.choice((self.records.tasks, self.records.tasks, self.records.services))):
            self.change(removed=[record.id])

    def kill_overlay_process(self):
        for folder in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                is_ours = (folder / "ns/net").samefile("/proc/self/ns/net")
                if is_ours and b"swarmlab.own_cluster.overlay.main" in (folder / "cmdline").read_bytes():
                    os.kill(int(folder.name), signal.SIGKILL)

    async def restart_node(self):
        await cancel_and_wait(self.running)
        self.process.release()
        await self.start_node()

    def damage(self):
        """Act as an administrator, or as a firewall that reloads its rules."""
        if network := self.pick(self.records.networks):
            bridge, tunnel = self.site.bridge(network.id), self.site.tunnel(network.id)
            commands = (
                ("nft", "flush", "ruleset"),
                ("nft", "flush", "map", "inet", self.site.table, "backends"),
                ("ip", "link", "del", tunnel),
                ("ip", "link", "set", tunnel, "down"),
                ("ip", "link", "set", tunnel, "nomaster"),
                ("ip", "neigh", "flush", "dev", bridge, "nud", "permanent"),
                ("ip", "addr", "add", "10.70.9.9/32", "dev", bridge),
            )
            run(*self.rng.choice(commands), check=False)

    # The comparison

    def wanted(self):
        records, found = self.records, set()
        peers = {node.id: node.address for node in records.nodes.values() if node.id != "n0"}
        mtu = min((node.mtu for node in records.nodes.values() if node.mtu), default=1500) - 50
        found |= {("peer", address) for address in peers.values()}
        for key in self.bridges:
            bridge, tunnel = self.site.bridge(key), self.site.tunnel(key)
            found |= {("tunnel", tunnel, bridge, 4096 + int(key[-1]), mtu, True)} if peers else set()
            tasks = [
                (task, one.address)
                for task in records.tasks.values()
                for one in task.addresses
                if one.network_id == key
            ]
            for task, address in tasks:
                mac = "02:42:" + ":".join(f"{int(part):02x}" for part in address.split("."))
                if task.node_id in peers:
                    found |= {("neighbour", bridge, address, mac), ("port", tunnel, mac)}
                    found.add(("remote", tunnel, mac, peers[task.node_id]))
            for service in records.services.values():
                for virtual in (one.address for one in service.addresses if one.network_id == key and one.address):
                    serving = [address for task, address in tasks if task.service_id == service.id and task.is_serving]
                    found |= {("address", bridge, virtual), *(("backend", virtual, address) for address in serving)}
                    found |= {("service", bridge, virtual, f"pick_{len(serving)}")} if serving else set()
        return found

    def present(self):
        found = set()
        for link in listed("ip", "-j", "-d", "link", "show", "type", "vxlan"):
            if "probe" not in link["ifname"]:
                settings = link.get("master"), link["linkinfo"]["info_data"]["id"], link["mtu"], "UP" in link["flags"]
                found.add(("tunnel", link["ifname"], *settings))
        for link in listed("ip", "-j", "-4", "addr"):
            found |= {("address", link["ifname"], one["local"]) for one in link["addr_info"] if one["prefixlen"] == 32}
        neighbours = listed("ip", "-j", "-4", "neigh", "show", "nud", "permanent")
        found |= {("neighbour", one["dev"], one["dst"], one["lladdr"]) for one in neighbours}
        for one in listed("bridge", "-j", "fdb"):
            # A device's own address is random, and may have this prefix too.
            is_own = "dst" not in one and one.get("state") == "permanent"
            if one["mac"].startswith("02:42:") and not is_own:
                found.add(
                    ("remote", one["ifname"], one["mac"], one["dst"])
                    if "dst" in one
                    else ("port", one["ifname"], one["mac"])
                )
        for item in listed("nft", "-j", "list", "ruleset")["nftables"]:
            one = item.get("set") or item.get("map") or {}
            for element in one.get("elem", ()):
                if one["name"] == "peers":
                    found.add(("peer", element))
                elif one["name"] == "backends":
                    found.add(("backend", element[0]["concat"][0], element[1]))
                elif one["name"] == "services":
                    found.add(("service", *element[0]["concat"], element[1]["goto"]["target"]))
        return found

    async def compare(self):
        deadline = time.monotonic() + MEND_SECONDS
        while (present := self.present()) != (wanted := self.wanted()) or self.process.report.errors:
            assert time.monotonic() < deadline, (
                f"missing: {wanted - present}\nleft over: {present - wanted}\n"
                f"errors: {self.process.report.errors}\n{self.log.read_text()}"
            )
            await asyncio.sleep(0.3)
        return len(wanted)

    async def play(self):
        before = machine_state()
        await self.start_node()
        self.add_network()
        weights = {
            self.set_node: 6, self.add_network: 3, self.toggle_bridge: 6, self.add_service: 6, self.add_task: 30,
            self.toggle_task: 10, self.remove_record: 12, self.kill_overlay_process: 2, self.restart_node: 2,
            self.damage: 3,
        }  # fmt: skip
        for step in self.rng.choices(list(weights), list(weights.values()), k=STEPS):
            await (step() or asyncio.sleep(self.rng.choice((0, 0, 0.005, 0.03, 0.2))))
        count = await self.compare()
        assert "Traceback" not in self.log.read_text(), self.log.read_text()
        for key in self.bridges:
            run("ip", "link", "del", self.site.bridge(key))
        await cancel_and_wait(self.running)
        await self.process.leave()
        after = machine_state()
        assert after == before, f"before: {before}\nafter: {after}\n{self.log.read_text()}"
        print(f"{count} entries are as wanted")


if __name__ == "__main__":
    asyncio.run(KernelSearch(int(sys.argv[1]), sys.argv[2], Path(sys.argv[3])).play())
