"""The page in the browser: where tasks run, what moves and why, for one strategy or several side by side.

Duty: follows the commits of a cluster, live, simulated or recorded; turns them into timelines of facts about nodes,
services and tasks; makes the HTML document that plays them.
Takes: snapshots and commits of the store.
Gives: values that the page reads as JSON, and the page as text.
Never: changes a cluster, or shows secrets, configs, environments, commands, mounts or addresses.
"""

from swarmlab.serving.page.document import content_policy, page_html, with_nonce
from swarmlab.serving.page.live_scene import CommitWatch, Detail, LiveScene, PageSource
from swarmlab.serving.page.packed_scene import encode_scene
from swarmlab.serving.page.placement_history import PlacementChange, PlacementHistory
from swarmlab.serving.page.recorded_scene import recorded_scene
from swarmlab.serving.page.scene import Scene, StrategyPanel, join_scenes, strategy_rule
from swarmlab.serving.page.scene_recorder import NO_LEADER, SceneRecorder
from swarmlab.serving.page.waiting_moves import WaitingMoves, find_waiting_moves

__all__ = [
    "NO_LEADER",
    "CommitWatch",
    "Detail",
    "LiveScene",
    "PageSource",
    "PlacementChange",
    "PlacementHistory",
    "Scene",
    "SceneRecorder",
    "StrategyPanel",
    "WaitingMoves",
    "content_policy",
    "encode_scene",
    "find_waiting_moves",
    "join_scenes",
    "page_html",
    "recorded_scene",
    "strategy_rule",
    "with_nonce",
]
