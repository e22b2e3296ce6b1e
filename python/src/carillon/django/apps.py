from django.apps import AppConfig

from .. import _framework
from . import _immediate, _transactions


class CarillonConfig(AppConfig):
    name = "carillon.django"
    label = "carillon"

    def ready(self) -> None:
        _immediate.connect()
        _framework.transactions = _transactions.Transactions()
