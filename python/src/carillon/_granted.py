"""Reads the API's Lease, for both the process that runs its task and the one that renews it."""

from __future__ import annotations

from ._wire import HANDLER_HEADER, STEP_HEADER, Message


def step_name(lease: Message) -> str | None:
    is_step = lease.get("kind") == "EXECUTION_KIND_STEP"  # Another job may have copied a step's headers.
    return lease.get("headers", {}).get(STEP_HEADER) if is_step else None


def task_name(lease: Message) -> str:
    return lease.get("headers", {}).get(HANDLER_HEADER) or step_name(lease) or ""
