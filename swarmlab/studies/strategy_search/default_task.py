"""Default workload and cluster of an evaluation.

Tasks arrive until the GPUs of a small cluster are almost full. Some want a share of a GPU, some several GPUs of one
machine, some only CPUs. So a strategy does well if it leaves GPUs, and the CPUs beside them, usable for all.
"""


def _arrivals(name: str, tasks: int, batch: int, cpus: str, gpu: int) -> str:
    """Return a source of tasks that arrive in groups of `batch`.

    Each has one of the numbers of `cpus`, with 4 GiB of memory for each CPU, and `gpu` thousandths of a GPU.
    """
    devices = f",generic=gpu_any={gpu}" if gpu else ""
    return (
        f"poisson:rate=10/h,tasks={tasks},batch={batch},lifetime=endless,cpu=choice:{cpus},"
        f"memory=4GiB/cpu{devices},services=1,name={name}"
    )


WORKLOAD = " + ".join(
    (
        _arrivals("quarter", 60, 6, "2:4", 250),
        _arrivals("half", 50, 5, "4:6", 450),
        _arrivals("most", 30, 4, "6:8", 600),
        _arrivals("whole", 36, 4, "8:12", 1000),
        _arrivals("pair", 8, 1, "16", 2000),
        _arrivals("plain", 20, 3, "8:16", 0),
    )
)
CLUSTER = "20x48cpu/256GiB/gpu_0=1000/gpu_1=1000/gpu_2=1000/gpu_3=1000+20x32cpu/192GiB/gpu_0=1000/gpu_1=1000"
