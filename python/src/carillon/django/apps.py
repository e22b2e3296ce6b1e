from django.apps import AppConfig

from . import _immediate


class CarillonConfig(AppConfig):
    name = "carillon.django"
    label = "carillon"

    def ready(self) -> None:
        _immediate.connect()
