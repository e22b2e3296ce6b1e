from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.CreateModel(
            name="Order",
            fields=[("id", models.TextField(primary_key=True, serialize=False)), ("cents", models.IntegerField())],
            options={"db_table": "orders"},
        ),
        migrations.CreateModel(
            name="Invoice",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("order_id", models.TextField(db_index=True)),
                ("cents", models.IntegerField()),
            ],
            options={"db_table": "invoices"},
        ),
    )
