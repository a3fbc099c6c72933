"""Runs the same queries on a store and on Django's own SQLite backend, and prints "ok" if they agree."""

import datetime as dt
import unittest
from zoneinfo import ZoneInfo

import django
from django.conf import settings
from django.db import NotSupportedError, connections, models
from django.db.models import F, Max, Value, Window
from django.db.models import functions as fn

DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
    "store": {"ENGINE": "skep.django", "NAME": "default"},
}
settings.configure(DATABASES=DATABASES, TIME_ZONE="Europe/London")
django.setup()
check, DAY = unittest.TestCase(), dt.timedelta(days=1)


class Event(models.Model):
    at = models.DateTimeField(null=True)
    day = models.DateField(null=True)
    time = models.TimeField(null=True)
    span = models.DurationField(null=True)
    end = models.GeneratedField(expression=F("at") + F("span"), output_field=models.DateTimeField(), db_persist=True)

    class Meta:
        app_label = "compare"
        indexes = [models.Index(fn.ExtractHour("at"), name="by_hour")]


def events():
    yield Event()
    moments = ["1800-06-01", "1944-07-01 22:30", "1969-12-31 23:59:59.999999", "2021-01-03 12:00:00.5", "2024-02-29"]
    moments += ["2024-03-31 00:59:59.9999", "2024-03-31 01:00", "2024-10-27 02:00", "2100-07-01", "9000-03-30 23:30"]
    for number, text in enumerate(moments):
        at = dt.datetime.fromisoformat(text).replace(tzinfo=dt.UTC)
        yield Event(at=at, day=at.date(), time=at.time(), span=dt.timedelta(hours=13, microseconds=1) * (number - 4))


def expressions():
    dates, times = ["year", "quarter", "month", "week", "day"], ["hour", "minute", "second"]
    parts = [*dates, "iso_year", "week_day", "iso_week_day"]
    previous = Window(fn.Lag("at"), order_by="id")
    for zone in (dt.UTC, None, ZoneInfo("Australia/Lord_Howe"), dt.timezone(-DAY / 16)):
        for at in (F("at"), previous, Max("at")):
            yield from (fn.Extract(at, part, tzinfo=zone) for part in parts + times)
            yield from (fn.Trunc(at, unit, tzinfo=zone) for unit in dates + times)
            yield from (fn.TruncDate(at, tzinfo=zone), fn.TruncTime(at, tzinfo=zone))
    yield from (fn.Extract("day", part) for part in parts)
    yield from (fn.Trunc(name, unit, models.DateField()) for name in ("at", "day") for unit in dates)
    yield from (fn.Trunc(name, unit, models.TimeField()) for name in ("at", "time") for unit in times)
    yield from (fn.Extract("time", part) for part in times)
    for moment in (F("at"), F("day"), previous, Max("at")):
        yield from (moment + DAY, moment - F("span"), F("span") + moment, moment + DAY - F("span"))
    yield from (F(name) - Window(fn.Lag(name), order_by="id") for name in ("at", "day", "time"))
    yield models.ExpressionWrapper(F("span") / 4, models.DurationField())
    yield from (F("day"), F("end"), F("at") + Window(models.Sum("span"), order_by="id"), fn.Floor(fn.Random()))
    yield fn.ExtractHour(fn.TruncDay(F("at") + DAY))
    for name in "ACos ASin ATan Ceil Cos Degrees Exp Floor Ln Radians Sign Sin Sqrt Tan".split():
        yield fn.Round(getattr(fn, name)(F("id") / 20.0), 9)
    yield from (fn.Round(function(fn.Pi(), "id"), 6) for function in (fn.ATan2, fn.Log, fn.Mod, fn.Power))


def values(alias, expression):
    return list(Event.objects.using(alias).annotate(value=expression).order_by("id").values_list("value", flat=True))


for alias in DATABASES:
    with connections[alias].schema_editor() as editor:
        editor.execute("DROP TABLE IF EXISTS compare_event")
        editor.create_model(Event)
    Event.objects.using(alias).bulk_create(events())
    Event.objects.using(alias).update(day=F("day") + DAY)
    check.assertEqual(connections[alias].cursor().execute("SELECT 7 % 4, %s", [1]).fetchall(), [(3, 1)])
for expression in expressions():
    check.assertEqual(values("store", expression), values("default", expression), expression)

text = Value("a")
missing = [function(text) for function in (fn.MD5, fn.SHA1, fn.SHA224, fn.SHA256, fn.SHA384, fn.SHA512, fn.Reverse)]
missing += [function(text, 2) for function in (fn.LPad, fn.RPad, fn.Repeat)]
missing += [function("id", sample) for function in (models.StdDev, models.Variance) for sample in (False, True)]
missing += [fn.Cot("id"), F("id").bitxor(1), models.Q(day__regex="1"), F("time") + DAY]
if django.VERSION >= (6, 1):
    missing += [function("id") for function in (models.AnyValue, models.BitAnd, models.BitOr, models.BitXor)]
    missing += [fn.UUID4(), fn.UUID7()]
for expression in missing:
    check.assertRaises(NotSupportedError, values, "store", expression)
print("ok")
