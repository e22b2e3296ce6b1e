from django.db import models


class Order(models.Model):
    id = models.TextField(primary_key=True)
    cents = models.IntegerField()

    class Meta:
        db_table = "orders"


class Invoice(models.Model):
    """No constraint prevents a second invoice for an order. carillon.once does."""

    order_id = models.TextField(db_index=True)
    cents = models.IntegerField()

    class Meta:
        db_table = "invoices"
