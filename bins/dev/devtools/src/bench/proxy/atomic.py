"""Commits Django's nested transactions, without retries. drivers.rs describes the arguments and the output."""

import os
import sys
import threading
import time

import django
from django.conf import settings
from django.db import close_old_connections, connections, transaction

THINK_SECONDS = int(os.environ["THINK_MS"]) / 1000


def request(alias):
    with transaction.atomic(alias), connections[alias].cursor() as cursor:
        with transaction.atomic(alias):
            # The savepoint exists, but the server does not report a transaction yet.
            time.sleep(THINK_SECONDS / 4)
            cursor.execute("INSERT INTO probe VALUES ()")
            transaction.set_rollback(True, alias)
        with transaction.atomic(alias):
            cursor.execute("INSERT INTO probe VALUES ()")
            return cursor.lastrowid


def work(alias):
    while True:
        try:
            close_old_connections()
            line = f"commit {threading.get_ident()} {request(alias)}"
        except Exception as error:
            line = f"error {error!r}"
        os.write(1, f"{line}\n".encode())
        time.sleep(THINK_SECONDS * 3 / 4)


ports = sys.argv[1].split(",")
database = {
    "ENGINE": "django.db.backends.mysql",
    "HOST": "127.0.0.1",
    "NAME": "app",
    "USER": "app",
    "PASSWORD": os.environ["MYSQL_PWD"],
    "CONN_MAX_AGE": 3 if os.environ["POOLING"] == "Validating" else None,
}
settings.configure(DATABASES={"default": {}, **{port: {**database, "PORT": port} for port in ports}})
django.setup()
for port in ports * (4 // len(ports)):
    threading.Thread(target=work, args=[port]).start()
