"""Chooses the node that receives a client's calls. A Failover belongs to one event loop."""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ._node import Health, Node, Response, Unreachable
from .errors import CarillonError

# All in seconds.
_AVOID = 5.0
_FIRST_CHECK = 0.25
_CHECK_INTERVAL = 1.5
_RETURN_INTERVAL = 30.0
_MAX_SEARCH_DELAY = 300.0
_SEARCH_WAIT = 0.25


class _Pacing:
    """Spaces the searches for a node, which recur if its address is missing."""

    def __init__(self) -> None:
        self._next, self._delay = -math.inf, 0.0

    def is_due(self) -> bool:
        return time.monotonic() >= self._next

    def back_off(self) -> None:
        now = time.monotonic()
        self._delay = 1 if now - self._next > _RETURN_INTERVAL else min(2 * self._delay, _MAX_SEARCH_DELAY)
        self._next = now + self._delay


class Failover:
    """Leaves nodes that fail, and moves to a leader, which serves calls without forwarding them."""

    def __init__(self, nodes: list[Node], *, spread: bool) -> None:
        self.nodes = nodes
        self.current = nodes[0]
        self._leader_hint: str | None = None
        """What the current node said last, or None if it has not been asked."""
        self._avoid_until = dict.fromkeys(nodes, -math.inf)
        self._suspected: set[Node] = set()
        self._return_time = -math.inf
        self._spreads = spread
        self._preference = random.SystemRandom().sample(nodes, len(nodes))  # Programs may all seed the shared generator alike.
        self._is_chosen = False
        """Whether the current node was chosen to spread the clients."""
        self._names: dict[Node, str] = {}
        self._leader_pacing, self._spread_pacing, self._name_pacing = _Pacing(), _Pacing(), _Pacing()
        self._activities: dict[object, asyncio.Task[None]] = {}

    async def close(self) -> None:
        activities = list(self._activities.values())
        for task in activities:
            task.cancel()
        await asyncio.gather(*activities, return_exceptions=True)
        for node in self.nodes:
            await node.close()

    def others(self, node: Node) -> list[Node]:
        """Returns the other nodes, beginning with the next, so that repeated moves visit all."""
        index = self.nodes.index(node)
        return self.nodes[index + 1 :] + self.nodes[:index]

    async def choose(self, *, long_poll: bool, home: str) -> Node:
        """Returns the node for a request. A long poll briefly waits for a search, or it would stay at a follower for its whole wait."""
        if long_poll and self._leader_hint is None:
            self._leader_hint = ""
            self._start("search", self._find_leader)
        if long_poll and "search" in self._activities:
            await asyncio.wait([self._activities["search"]], timeout=_SEARCH_WAIT)
        stays = self.current is self.nodes[0] or self._leader_hint == "self" or self._is_chosen
        if not stays and time.monotonic() >= self._return_time:
            self._return_time = time.monotonic() + _RETURN_INTERVAL
            self._start("return", self._return_to_first)
        return self.find_home(home) or self.current

    def find_home(self, name: str) -> Node | None:
        """Returns the node with a name if it is known and usable."""
        if not name or not self._spreads:
            return None
        node = next((node for node, known in self._names.items() if known == name), None)
        if node is None and self._name_pacing.is_due():
            self._start("names", self._fetch_names)
        return node if node and not self._avoids(node) else None

    def _avoids(self, node: Node) -> bool:
        return self._avoid_until[node] > time.monotonic()

    def watch(self, node: Node) -> None:
        """Checks a node's health while it has requests, because a long poll at a frozen node looks like one that waits for work."""
        self._start(node, lambda: self._monitor(node))

    def succeeded(self, node: Node, response: Response) -> None:
        node.last_success = time.monotonic()
        if response.is_suspect:
            self._suspected.add(node)
            self.watch(node)
        elif self._spreads and response.leader == "none" and self._spread_pacing.is_due():
            if not (self._is_chosen and self.current is self._preference[0]):
                self._start("spread", self._spread)
        if node is self.current and response.leader:
            self._leader_hint = response.leader
            if response.leader == "other" and self._leader_pacing.is_due():
                self._start("search", self._find_leader)

    def failed(self, node: Node, error: CarillonError) -> None:
        """Moves on. It skips nodes that were recently lost, or the election after a loss would send the client back to the lost node."""
        node.has_passed_check = False  # It may be restarting with another version.
        now = time.monotonic()
        if isinstance(error, Unreachable):
            self._avoid_until[node] = now + _AVOID
            self._names.pop(node, None)
        candidates = [*self.others(node), node]
        self._move(node, next((other for other in candidates if self._avoid_until[other] <= now), candidates[0]))

    def _move(self, source: Node, target: Node, *, is_chosen: bool = False) -> None:
        if self.current is source:
            self.current, self._leader_hint, self._is_chosen = target, None, is_chosen
            if source is self.nodes[0]:
                self._return_time = time.monotonic() + _RETURN_INTERVAL

    def _start(self, name: object, activity: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs an activity in the background, unless it is running already or there is no other node to choose."""

        async def run() -> None:
            try:
                await activity()
            finally:
                del self._activities[name]

        if len(self.nodes) > 1 and name not in self._activities:
            self._activities[name] = asyncio.create_task(run())

    async def _monitor(self, node: Node) -> None:
        await asyncio.sleep(_FIRST_CHECK)
        while node.requests or node in self._suspected:
            began = time.monotonic()
            health = (await node.check()).health
            if health is Health.UNREACHABLE and node.last_success > began:  # merely busy
                health = Health.HEALTHY
            if node in self._suspected:
                self._suspected.remove(node)
                health = min(health, Health.DEGRADED)
            if health < Health.HEALTHY:
                await self._leave_for_healthier(node, health)
            await asyncio.sleep(_CHECK_INTERVAL)

    async def _leave_for_healthier(self, node: Node, health: Health) -> None:
        """If no node is healthier, as when the client's own network is slow, nothing is interrupted."""
        others = self.others(node)
        results = await asyncio.gather(*(other.probe() for other in others))
        if max(results) > health:
            self._move(node, others[results.index(max(results))])
            node.abandon_requests()

    async def _return_to_first(self) -> None:
        """Without this, a rolling restart would gather all clients on one node."""
        if await self.nodes[0].probe() is Health.HEALTHY:
            self._move(self.current, self.nodes[0])

    async def _fetch_names(self) -> None:
        async def fetch(node: Node) -> None:
            self._names[node] = (await node.check()).name

        self._name_pacing.back_off()
        await asyncio.gather(*map(fetch, self.nodes))

    async def _spread(self) -> None:
        """Moves to a node that leads shards. The order of preference is fixed, so clients spread again after a rolling restart."""
        self._spread_pacing.back_off()
        source = self.current
        for node in self._preference:
            if not self._avoids(node):
                status = await node.check()
                if status.leader == "none" and status.name and await node.probe() is Health.HEALTHY:
                    self._move(source, node, is_chosen=True)
                    return

    async def _find_leader(self) -> None:
        """It never interrupts a request: a node releases the leases of a cancelled claim, while its retry might deliver them."""
        node, reported = self.current, self._leader_hint
        hint = (await node.check()).leader
        if "other" in (hint, reported):
            self._leader_pacing.back_off()

        async def consider(other: Node) -> None:
            if (await other.check()).leader == "self" and await other.probe() is Health.HEALTHY and self.current is node:
                self._move(node, other)
                self._leader_hint = "self"

        if hint == "other":
            await asyncio.gather(*(consider(other) for other in self.others(node) if not self._avoids(other)))
