import os

INSTALLED_APPS = ["carillon.django", "shop"]
TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend"}}
DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["OUTBOX"], "OPTIONS": {"transaction_mode": "IMMEDIATE"}},
}
