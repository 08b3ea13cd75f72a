"""Prints a table of virtual machines that arrive one by one, and fill 60 % of the CPUs of nodes with 32 CPUs.

python tests/survey/vm_table.py MACHINES NODES > vms.csv
"""

import argparse
import random
from statistics import fmean

NODE_CPUS = 32
LOAD = 0.6
MEAN_LIFETIME_SECONDS = 3600
CPUS = (1, 2, 4, 8)
GIB_PER_CPU = (2, 4, 4)


def print_table(machines: int, nodes: int) -> None:
    rng = random.Random(1)
    running = nodes * NODE_CPUS * LOAD / fmean(CPUS)
    arrivals_per_second = running / MEAN_LIFETIME_SECONDS
    arrival = 0.0
    print("arrival,lifetime,cpus,memory")
    for _ in range(machines):
        arrival += rng.expovariate(arrivals_per_second)
        cpus = rng.choice(CPUS)
        lifetime = max(1, rng.expovariate(1 / MEAN_LIFETIME_SECONDS))
        memory = cpus * rng.choice(GIB_PER_CPU)
        print(f"{arrival:.3f},{lifetime:.3f},{cpus},{memory}GiB")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("machines", type=int)
    parser.add_argument("nodes", type=int)
    options = parser.parse_args()
    print_table(options.machines, options.nodes)
