import os
import secrets

from psycopg.conninfo import conninfo_to_dict

INSTALLED_APPS = ["carillon.django", "shop"]
TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend"}}

database = conninfo_to_dict(os.environ["DATABASE_URL"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": database.pop("dbname"),
        "OPTIONS": database,
        "CONN_MAX_AGE": 600,
        "CONN_HEALTH_CHECKS": True,
    }
}

ROOT_URLCONF = "shop.urls"
TIME_ZONE = "UTC"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
SECRET_KEY = secrets.token_hex()  # The shop signs nothing.
