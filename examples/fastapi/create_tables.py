import subprocess

from sqlalchemy import create_engine

from models import Base, url

with create_engine(url).begin() as connection:
    Base.metadata.create_all(connection)
    connection.exec_driver_sql(subprocess.check_output(["carillon", "outbox", "schema", "--database", "postgresql"], text=True))
