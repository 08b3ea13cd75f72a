"""The built-in queues. They use only `swarmlab.plugin`, as queues of users do."""

#: {queue name: its module}. Each module is imported at first use.
QUEUES = {
    "conservative": "conservative",
    "drf": "drf",
    "easy": "easy",
    "easy++": "easy_plus_plus",
    "fcfs": "fcfs",
    "learned": "learned",
    "priority": "priority",
    "sjf": "sjf",
    "slurm": "slurm",
    "srtf": "srtf",
    "tiresias": "tiresias",
}
