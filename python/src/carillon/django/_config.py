"""Reads a backend's OPTIONS."""

from __future__ import annotations

import functools
from dataclasses import dataclass

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver
from django.utils.module_loading import import_string

from .._limits import check_max_payload
from ..app import App
from ._jobs import PER_CALL, check_options


@dataclass(frozen=True)
class Config:
    app: App
    databases: tuple[str, ...]
    """The aliases of the databases that have an outbox."""
    max_payload_bytes: int | None


@functools.cache  # Django creates a backend for each thread and async context, and all should share one client.
def config_of(alias: str) -> Config:
    options = dict(settings.TASKS[alias].get("OPTIONS", {}))
    databases = options.pop("databases", ["default"])
    max_payload_bytes = options.pop("max_payload_bytes", None)
    try:
        check_max_payload(max_payload_bytes)
        if isinstance(databases, str) or not set(databases) <= set(settings.DATABASES):
            raise ValueError(f"databases must be a list of aliases from DATABASES, but is {databases!r}")
        if "app" not in options:
            check_options(options.get("defaults", {}), PER_CALL)
            app = App(middleware=[import_string(path) for path in options.pop("middleware", ())], **options)
        elif not isinstance(app := import_string(options.pop("app")), App):
            raise TypeError(f"app must be the dotted path of a carillon.App, not of a {type(app).__name__}")
        elif options:
            raise ValueError(f"{min(options)} cannot be combined with app; pass it to the App")
    except (AttributeError, ImportError, TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS'] is invalid: {error}") from error
    return Config(app, tuple(databases), max_payload_bytes)


@receiver(setting_changed)
def _reset(setting: str, **details: object) -> None:
    if setting == "TASKS":
        config_of.cache_clear()
