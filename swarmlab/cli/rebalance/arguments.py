"""Flags of the rebalance commands."""

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_output, add_query, add_waiting
from swarmlab.formats.notation.numbers import positive, span


def add_allowances(parser: Parser) -> None:
    """Add the flags that let further tasks move."""
    parser.many(
        "--allow",
        "WHAT",
        "one-replica: move services with one replica, too, with brief downtime unless their updates start first; "
        "unknown-image: move tasks "
        "although their image cannot be read, and lose the data of any volume that it declares; may be repeated",
    )
    parser.many(
        "--shared",
        "PATH",
        "folder, or name of a volume, with the same data on all nodes; a mount of it keeps no task; may be repeated",
    )


def _scope(parser: Parser) -> None:
    parser.value(
        "--strategy",
        "NAME",
        "strategy, or plugin in use, that alone plans the moves (default: all that move tasks in the cluster, else "
        "'rebalance')",
    )
    parser.many(
        "--plugin",
        "NAME|FILE",
        "on a Docker Swarm or Kubernetes without 'swarmlab attach': plugin to load; one that moves tasks replaces "
        "'rebalance'; may be repeated",
    )
    parser.many("--set", "PLUGIN.KEY=VALUE", "option of a --plugin; may be repeated")
    parser.many("--service", "SERVICE", "move only tasks of this service; may be repeated")
    parser.many("--node", "NODE", "move only to or from this node; may be repeated")
    parser.many("--empty", "NODE", "move all tasks away from this node, and no others; may be repeated")
    add_allowances(parser)


def plan_arguments(parser: Parser) -> None:
    """Nothing is moved. To carry out the same plan later, use 'rebalance apply --check-index N', or save the plan
    with -o json and use 'rebalance apply FILE'.
    """
    _scope(parser)
    parser.switch("--spare", "show how many nodes could go and which, and what keeps each other node")
    add_query(parser)
    add_kube(parser)


def apply_arguments(parser: Parser) -> None:
    """Without --check-index and PLANFILE, the cluster makes a new plan. Otherwise it carries out the earlier plan
    only if a new plan would be the same. On a Docker Swarm or Kubernetes without 'swarmlab attach', this command
    makes the moves itself, and so it always waits for them. With --empty, it waits unless you give --detach, and
    has no time limit unless you give --timeout.
    """
    parser.own_exits = {
        Exit.ERROR: "failure; with --wait also if some moves of the plan were not made; with --empty also "
        "if a node keeps a task",
        Exit.CONFLICT: "the plan is out of date: the message shows what has changed, and nothing is moved",
    }
    parser.value(
        "--check-index", "N", "carry out the plan with this check index, which 'rebalance plan' shows", positive
    )
    _scope(parser)
    add_waiting(parser, "all moves of the plan have ended, and show their results")
    add_output(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("plan", "PLANFILE", "file with the output of 'rebalance plan -o json'; - reads standard input", "?")


def make_room_arguments(parser: Parser) -> None:
    """Shows the fewest moves of running tasks after which the service's waiting tasks fit, with all of their gang.
    Nothing is moved without --apply. 'rebalance set make-room=true' makes room automatically.
    """
    parser.own_exits = {Exit.ERROR: "failure; with --apply also if no moves make room, or some were not made"}
    parser.switch("--apply", "make the moves")
    add_waiting(parser, "all moves have ended, and show their results")
    add_output(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("room_for", "SERVICE", "name or id of a service with waiting tasks")


def status_arguments(parser: Parser) -> None:
    add_query(parser)
    add_kube(parser)


def pause_arguments(parser: Parser) -> None:
    """Moves that have started continue, and the replica of a failed move still returns. On a Docker Swarm, deploy
    between 'rebalance pause --wait' and 'rebalance resume'. Give each deployment a --holder of its own.
    """
    parser.switch("--wait", "wait until no move or repair is under way")
    parser.value(
        "--timeout", "DURATION", "end --wait with exit code 3 after this time; the pause stays (default: never)", span
    )
    parser.value("--holder", "NAME", "hold a pause under this name, which 'rebalance resume --holder NAME' ends")
    parser.value("--reason", "TEXT", "reason of the pause, which 'rebalance status' shows")
    add_connection(parser)
    add_kube(parser)


def resume_arguments(parser: Parser) -> None:
    """Without --holder, this ends all pauses and a halt. Unless the rebalancer was paused, it also allows the moves
    that have failed to be tried again.
    """
    parser.value("--holder", "NAME", "end only the pause of this holder, and no halt")
    add_connection(parser)
    add_kube(parser)


def set_arguments(parser: Parser) -> None:
    """The cluster stores them, so they survive restarts and a change of the leader. 'rebalance status -o wide'
    shows them. Defaults are in brackets.

      mode            auto (moves start automatically), trial (they are only logged), plan (only on demand), or
                      empty: auto if the cluster's strategy plans moves, else plan (empty)
      window          sliding time window of the next three limits (10m)
      cluster-moves   maximum number of moves in the window (100)
      service-moves   maximum number of moves of one service in the window (50)
      node-moves      maximum number of moves to and from one node in the window (50)
      arrivals        maximum number of tasks that move to one node at the same time (5)
      cooldown        time before a moved task may move again (10m)
      min-age         time before a new task may move (5s)
      no-return       time before a task may return to a node that it was moved from (1h)
      halt-after      halt the rebalancer after this number of plans that fail or move tasks back and forth (3)
      drift           minimum time between two checks for imbalance without a node event (5m)
      stable          time for which a flapping node must stay ready before it gets moves again (1m)
      schedule        times of day in UTC at which moves are always planned, such as 02:00,14:30 (none)
      hours           times of day in UTC in which automatic moves are allowed, such as 22:00-06:00 (always)
      make-room       true: move tasks automatically so that waiting ones fit, also in mode plan (false)
      only-labelled   true: automatic plans move only services with the label swarmlab.rebalance=auto (false)
      allow           for all services (none). one-replica: move single replicas, with brief downtime unless their
                      updates start first; with the label swarmlab.rebalance.allow=one-replica instead, the new task
                      starts first, unless it can write to shared storage. unknown-image: move tasks whose image
                      cannot be read
      shared          folders and volumes that have the same data on all nodes, such as /mnt/nfs (none)
      return-wait     time for which automatic moves keep away from a node that has joined or returned (0s)
    """
    add_connection(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("settings", "KEY=VALUE", "setting and its new value", "+")
