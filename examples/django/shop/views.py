import json

from django import forms
from django.db import IntegrityError, transaction
from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.views.decorators.http import require_GET, require_POST

from .models import Invoice, Order
from .tasks import create_invoice


class OrderForm(forms.Form):
    id = forms.SlugField(max_length=64)
    cents = forms.IntegerField(min_value=1, max_value=1_000_000_000)


@require_POST
def place_order(request: HttpRequest) -> JsonResponse:
    try:
        form = OrderForm(dict(json.loads(request.body)))
    except (TypeError, ValueError):
        return JsonResponse({"error": "the body must be a JSON object"}, status=400)
    if not form.is_valid():
        return JsonResponse({"error": form.errors}, status=400)
    try:
        with transaction.atomic():
            order = Order.objects.create(**form.cleaned_data)
            create_invoice.enqueue(order.id, order.cents)
    except IntegrityError:
        return JsonResponse({"error": "the order exists"}, status=409)
    return JsonResponse(form.cleaned_data, status=201)


@require_GET
def show_order(request: HttpRequest, id: str) -> JsonResponse:
    order = get_object_or_404(Order, id=id)
    return JsonResponse({"id": order.id, "cents": order.cents, "invoices": Invoice.objects.filter(order_id=id).count()})
