"""Writes app-RATE-SEED.csv: twelve services in a random call tree, for three request rates and eight seeds."""

import itertools
import random
from pathlib import Path

for rate, seed in itertools.product((60, 68, 76), range(1, 9)):
    rng = random.Random(seed)
    work = rng.sample([2, 4, 6] * 4, 12)
    labels = [[f"work_ms={ms}"] for ms in work]
    labels[0].append(f"requests={rate}")
    for callee in range(1, 12):
        labels[rng.randrange(callee)].append(f"talks.s{callee}={rate}")
    rows = [f"0,{rng.choice([1, 1, 2])},s{at},0.1,256MiB,{'|'.join(own)}\n" for at, own in enumerate(labels)]
    Path(f"app-{rate}-{seed}.csv").write_text("arrival,count,service,cpus,memory,labels\n" + "".join(rows))
