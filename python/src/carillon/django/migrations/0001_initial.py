"""Creates the tables that `carillon outbox schema` prints, unless they exist. Reversing it keeps them, with their unsent jobs."""

from importlib import resources
from typing import Any

from django.db import NotSupportedError, migrations, router


class _CreateTables(migrations.RunSQL):
    def database_forwards(self, app_label: str, schema_editor: Any, *states: object) -> None:
        if not router.allow_migrate(schema_editor.connection.alias, app_label):
            return
        vendor = schema_editor.connection.vendor
        schema = resources.files("carillon.django.migrations") / f"0001_{vendor}.sql"
        if not schema.is_file():
            raise NotSupportedError(f"the outbox needs PostgreSQL, MySQL or SQLite, not {vendor}; exclude the app carillon in a router")
        for statement in schema.read_text().split(";")[:-1]:
            schema_editor.execute(statement.strip(), params=None)


class Migration(migrations.Migration):
    initial = True
    operations = (_CreateTables(migrations.RunSQL.noop, reverse_sql=migrations.RunSQL.noop),)
