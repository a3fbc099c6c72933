"""Uses `MySQLdb` by itself and through its usual clients, and prints "ok". The arguments are host, port, user and password."""

import datetime
import decimal
import sys
from urllib.parse import quote

import flask
import MySQLdb
import MySQLdb.cursors

app = flask.Flask(__name__)
ROW = (1, "é'\\%", b"\0\xff", decimal.Decimal("1.50"), datetime.datetime(2020, 1, 2, 3, 4, 5), datetime.timedelta(hours=30), None)


def error_of(cursor, query: str) -> tuple[type, int] | None:
    try:
        cursor.execute(query)
    except MySQLdb.Error as error:
        return type(error), error.args[0]
    return None


def check_driver(host: str, port: int, user: str, password: str) -> None:
    connection = MySQLdb.connect(host, user, password, "app", port, charset="utf8mb4")
    cursor = connection.cursor()
    columns = "a int primary key, b text, c blob, d decimal(4, 2), e datetime, f time, g int"
    cursor.execute(f"DROP TABLE IF EXISTS t; CREATE TABLE t ({columns})")
    assert cursor.nextset() and not cursor.nextset()
    insert = f"INSERT INTO t VALUES ({', '.join(['%s'] * len(ROW))})"
    assert cursor.executemany(insert, [ROW, (2, *ROW[1:])]) == 2
    connection.commit()
    cursor.execute(insert, (3, *ROW[1:]))
    connection.rollback()
    assert cursor.execute("SELECT * FROM t WHERE a IN %s", [(1, 3)]) == 1 and cursor.fetchall() == (ROW,)
    assert cursor._executed == b"SELECT * FROM t WHERE a IN (1,3)"
    assert error_of(cursor, "INSERT INTO t (a) VALUES (1)") == (MySQLdb.IntegrityError, 1062)
    assert error_of(cursor, "SELECT * FROM missing") == (MySQLdb._exceptions.ProgrammingError, 1146)
    assert error_of(cursor, "SELECT missing") == (MySQLdb.OperationalError, 1054)
    assert connection.escape_string("a'") == b"a\\'"
    connection.ping()
    connection.close()


def check_flask(host: str, port: int, user: str, password: str) -> None:
    from flask_mysqldb import MySQL

    app.config.update(MYSQL_HOST=host, MYSQL_PORT=port, MYSQL_USER=user, MYSQL_PASSWORD=password, MYSQL_DB="app")
    app.config["MYSQL_CURSORCLASS"] = "DictCursor"
    mysql = MySQL(app)
    with app.app_context():
        cursor = mysql.connection.cursor()
        cursor.execute("SELECT b FROM t WHERE a = %(a)s", {"a": 2})
        assert cursor.fetchone() == {"b": ROW[1]}


def check_sqlalchemy(host: str, port: int, user: str, password: str) -> None:
    import sqlalchemy

    engine = sqlalchemy.create_engine(f"mysql://{user}:{quote(password, safe='')}@{host}:{port}/app", pool_pre_ping=True)
    table = sqlalchemy.Table("t", sqlalchemy.MetaData(), autoload_with=engine)
    # It counts the rows that match, and not those that change.
    assert engine.execute(table.update().values(c=ROW[2])).rowcount == 2
    assert tuple(engine.execute(table.select().where(table.c.b.like("é%"))).first())[:5] == ROW[:5]


def check_django(host: str, port: int, user: str, password: str) -> None:
    import django
    from django.conf import settings
    from django.core.management import call_command

    database = {"ENGINE": "django.db.backends.mysql", "NAME": "app", "HOST": host, "PORT": port, "USER": user, "PASSWORD": password}
    apps = ["django.contrib.auth", "django.contrib.contenttypes"]
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=apps, USE_TZ=True, DEBUG=True)
    django.setup()
    call_command("migrate", verbosity=0)
    from django.contrib.auth.models import User

    created, _ = User.objects.get_or_create(username=ROW[1])
    assert User.objects.get(username__contains="'\\%", is_active=True).date_joined == created.date_joined


if __name__ == "__main__":
    for check in (check_driver, check_flask, check_sqlalchemy, check_django):
        check(sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4])
    print("ok")
