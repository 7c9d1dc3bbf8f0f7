"""Commits through SQLAlchemy's default pool, without retries. drivers.rs describes the arguments and the output."""

import os
import sys
import threading
import time

import sqlalchemy


def work(engine):
    while True:
        try:
            with engine.begin() as connection:
                row = connection.execute(sqlalchemy.text("INSERT INTO probe VALUES ()")).lastrowid
                assert connection.execute(sqlalchemy.text("SELECT LAST_INSERT_ID()")).scalar() == row
            line = f"commit {threading.get_ident()} {row}"
        except Exception as error:
            line = f"error {error!r}"
        os.write(1, f"{line}\n".encode())
        time.sleep(int(os.environ["THINK_MS"]) / 1000)


driver, ports = sys.argv[1], sys.argv[2].split(",")
for port in ports:
    url = f"mysql+{driver}://app:{os.environ['MYSQL_PWD']}@127.0.0.1:{port}/app"
    pool = sqlalchemy.create_engine(url, pool_pre_ping=os.environ["POOLING"] == "Validating")
    for _ in range(4 // len(ports)):
        threading.Thread(target=work, args=[pool]).start()
