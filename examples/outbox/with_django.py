"""Starts the timeouts of orders 1 and 2 with Django, and cancels the first. Connects with libpq's environment variables."""

import os
from datetime import timedelta

import django
from django.conf import settings
from django.db import models, transaction

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()


class Outbox(models.Model):
    id = models.BigAutoField(primary_key=True)
    action = models.TextField(default="publish")
    queue = models.TextField()
    message_id = models.TextField(null=True)
    delay = models.DurationField(null=True)
    body = models.BinaryField(null=True)
    headers = models.JSONField(null=True)

    class Meta:
        app_label = "shop"
        db_table = '"dwell"."outbox"'
        managed = False


def start_timeout(order_id):
    Outbox.objects.create(queue="timeouts", message_id=f"order-{order_id}", delay=timedelta(hours=1), body=b"cancel")


def cancel_timeout(order_id):
    Outbox.objects.create(action="recall", queue="timeouts", message_id=f"order-{order_id}")


if __name__ == "__main__":
    with transaction.atomic():
        start_timeout(1)
        start_timeout(2)
    with transaction.atomic():
        cancel_timeout(1)
