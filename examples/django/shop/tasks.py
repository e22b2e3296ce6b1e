from django.db import connection
from django.tasks import task

import carillon.django

from .models import Invoice


@task
@carillon.django.options(attempt_timeout=60)
def create_invoice(order_id: str, cents: int) -> None:
    def insert(cursor: object) -> None:
        Invoice.objects.create(order_id=order_id, cents=cents)

    carillon.once(connection, insert)
