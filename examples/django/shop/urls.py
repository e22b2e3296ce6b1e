from django.urls import path

from . import views

urlpatterns = [path("orders", views.place_order), path("orders/<str:id>", views.show_order)]
