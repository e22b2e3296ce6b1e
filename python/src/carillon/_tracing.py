"""Carries OpenTelemetry's trace context in the headers of jobs, as the other SDKs do. The application need not have OpenTelemetry."""

from __future__ import annotations

import functools
import sys
from collections.abc import Mapping
from typing import Any

from ._wire import Message

_PARENT_HEADER = "traceparent"
_MAX_HEADERS = 64
_MAX_HEADERS_BYTES = 16 << 10
_MAX_VALUE_BYTES = 4 << 10


@functools.cache
def _propagator() -> Any:
    try:
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        return None
    return TraceContextTextMapPropagator()


def with_trace(spec: Message) -> Message:
    """Adds the current span's context to a one-shot job that has none, unless that would exceed the server's limits on headers."""
    if "opentelemetry.trace" not in sys.modules or not (propagator := _propagator()):
        return spec
    own, trace = spec.get("headers") or {}, dict[str, str]()
    if _PARENT_HEADER in own or spec.get("schedule", {}).keys() & {"cron", "every"}:
        return spec
    propagator.inject(trace)
    if not trace:
        return spec
    candidates = ({**own, **trace}, {**own, _PARENT_HEADER: trace[_PARENT_HEADER]})
    return {**spec, "headers": next(filter(_fits, candidates), own)}


def _fits(headers: Mapping[str, str]) -> bool:
    size = sum(len(f"{name}{value}".encode(errors="replace")) for name, value in headers.items())
    return len(headers) <= _MAX_HEADERS and size <= _MAX_HEADERS_BYTES and len(headers.get("tracestate", "")) <= _MAX_VALUE_BYTES


def continue_trace(headers: Mapping[str, str]) -> None:
    """Makes the span that has enqueued a job the current one. It is called in the attempt's own context, so nothing needs to undo it."""
    if _PARENT_HEADER in headers and (propagator := _propagator()):
        from opentelemetry import context

        context.attach(propagator.extract(headers, context.get_current()))


def has_provider() -> bool:
    """Reports whether this process records spans. Of the tracer providers, only that of OpenTelemetry's SDK can be flushed."""
    trace = sys.modules.get("opentelemetry.trace")
    return trace is not None and hasattr(trace.get_tracer_provider(), "force_flush")


def flush(timeout: float) -> None:
    """Exports the finished spans of a process that is about to be killed."""
    if has_provider():
        sys.modules["opentelemetry.trace"].get_tracer_provider().force_flush(int(timeout * 1000))
