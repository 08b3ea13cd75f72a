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
        "one-replica: also move single-replica services, with brief downtime unless their update order is "
        "start-first; unknown-image: move tasks whose image cannot be inspected, losing the data of any volume that "
        "it declares; unpinned-image: move tasks whose image has no digest to another Docker Engine, although it may "
        "have another version under that tag; may be repeated",
    )
    parser.many(
        "--shared",
        "PATH",
        "directory or volume on shared storage, so that tasks that mount it are movable; may be repeated",
    )


def _scope(parser: Parser) -> None:
    parser.value(
        "--strategy",
        "NAME",
        "plan moves with only this strategy or loaded plugin (default: all of the cluster's that move tasks, else "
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
    """Nothing is moved. To apply exactly this plan later, use 'rebalance apply --check-index N', or save it with -o
    json and use 'rebalance apply FILE'.
    """
    _scope(parser)
    parser.switch("--spare", "show which nodes could be removed, and why the others cannot")
    add_query(parser)
    add_kube(parser)


def apply_arguments(parser: Parser) -> None:
    """By default, the command computes a new plan; 'rebalance plan' is its dry run. With --check-index or PLANFILE, it
    applies an earlier plan, but only if a new plan would be identical.

    On Docker Swarm or Kubernetes without 'swarmlab attach', the command makes the moves itself, so it always waits for
    them. With --empty, it waits unless you pass --detach, and has no timeout unless you pass --timeout.
    """
    parser.own_exits = {
        Exit.ERROR: "failure, an incomplete plan (with --wait), or a task left on the node (with --empty)",
        Exit.CONFLICT: "the plan is out of date: the message shows what has changed, and nothing is moved",
    }
    parser.value("--check-index", "N", "apply the plan with this check index, which 'rebalance plan' prints", positive)
    _scope(parser)
    add_waiting(parser, "all moves of the plan have ended, and show their results")
    add_output(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("plan", "PLANFILE", "file with the output of 'rebalance plan -o json'; - reads standard input", "?")


def make_room_arguments(parser: Parser) -> None:
    """Shows the fewest moves that let the service's pending tasks fit, including their whole gang. Without --apply,
    this is a dry run. 'rebalance set make-room=true' makes such moves automatically.
    """
    parser.own_exits = {
        Exit.ERROR: "failure; with --apply, also if no moves free enough capacity or some were not made"
    }
    parser.switch("--apply", "make the moves")
    add_waiting(parser, "all moves have ended, and show their results")
    add_output(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("room_for", "SERVICE", "name or id of a service with pending tasks")


def status_arguments(parser: Parser) -> None:
    add_query(parser)
    add_kube(parser)


def pause_arguments(parser: Parser) -> None:
    """Moves in progress continue, and the replica of a failed move is still restored. On Docker Swarm, deploy between
    'rebalance pause --wait' and 'rebalance resume', with a different --holder for each deployment.
    """
    parser.switch("--wait", "wait until no move or repair is in progress")
    parser.value(
        "--timeout",
        "DURATION",
        "timeout of --wait, which exits with 3 and leaves the rebalancer paused (default: none)",
        span,
    )
    parser.value("--holder", "NAME", "name of this pause, for 'rebalance resume --holder NAME'")
    parser.value("--reason", "TEXT", "reason to show in 'rebalance status'")
    add_connection(parser)
    add_kube(parser)


def resume_arguments(parser: Parser) -> None:
    """Without --holder, this releases all pauses and clears a halt. If the rebalancer was not paused, it also lets
    failed moves be retried.
    """
    parser.value("--holder", "NAME", "release only this named pause, and do not clear a halt")
    add_connection(parser)
    add_kube(parser)


def set_arguments(parser: Parser) -> None:
    """Settings persist across restarts and leader changes, and 'rebalance status -o wide' shows them. Defaults are in
    parentheses.

      mode            auto moves tasks automatically, trial only logs the moves (dry run), and plan moves only on
                      request; empty means auto if the cluster's strategy plans moves, else plan (empty)
      window          sliding time window for the next three rate limits (10m)
      cluster-moves   maximum number of moves per window (100)
      service-moves   maximum number of moves of one service per window (50)
      node-moves      maximum number of moves to and from one node per window (50)
      arrivals        maximum number of concurrent moves to one node (5)
      cooldown        time before a moved task may move again (10m)
      min-age         time before a new task may move (5s)
      no-return       time before a task may move back to a node that it left (1h)
      halt-after      number of failed or oscillating plans after which the rebalancer halts (3)
      drift           minimum interval between imbalance checks when no node changes (5m)
      stable          time that a flapping node must stay ready before tasks move to it (1m)
      schedule        times of day in UTC at which moves are always planned, such as 02:00,14:30 (none)
      hours           maintenance window in UTC for automatic moves, such as 22:00-06:00 (always)
      make-room       if true, move tasks automatically so that pending tasks fit, even in mode plan (false)
      only-labelled   if true, limit automatic moves to services with the label swarmlab.rebalance=auto (false)
      allow           exceptions for all services. one-replica moves single-replica services, with brief downtime unless
                      their update order is start-first; with the label swarmlab.rebalance.allow=one-replica instead,
                      the new task starts first unless it can write to shared storage. unknown-image moves tasks whose
                      image cannot be inspected, and unpinned-image those whose image has no digest, so that another
                      Docker Engine may have another version (none)
      shared          directories and volumes on storage that all nodes share, such as /mnt/nfs (none)
      return-wait     delay before automatic moves use a node that has joined or rejoined (empty);
                      if empty, 10m for a new Kubernetes node, and otherwise 0s
    """
    add_connection(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("settings", "KEY=VALUE", "setting and its new value", "+")
