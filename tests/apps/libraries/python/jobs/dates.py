"""Dates, parsed, moved between zones and formatted."""

from .common import job, orders

ZONES = ("Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata")


@job
def dateutil(size: int) -> object:
    from dateutil import parser, relativedelta, rrule

    start, formats = orders(1)[0]["placed"], ("%a, %d %b %Y %H:%M:%S +0200", "%B %d, %Y %I:%M %p", "%Y-%m-%dT%H:%M:%SZ")
    days = rrule.rrulestr("FREQ=WEEKLY;BYDAY=MO,WE,FR;BYHOUR=9,15", dtstart=start)[: size * 250 + 1]
    parsed = [parser.parse(day.strftime(formats[index % 3])) for index, day in enumerate(days)]
    return [(day + relativedelta.relativedelta(months=1, day=31)).isoformat() for day in parsed]


@job
def arrow(size: int) -> object:
    from arrow import get

    start, results = get(2024, 1, 1), []
    for order in orders(size * 200 + len(ZONES)):
        local = get(order["placed"].isoformat()).to(ZONES[order["id"] % len(ZONES)]).shift(days=3)
        results.append((local.format("ddd, D MMM YYYY HH:mm ZZ"), local.humanize(start), local.floor("week").timestamp()))
    return results


@job
def babel(size: int) -> object:
    from babel.dates import format_datetime, get_timezone
    from babel.numbers import format_currency

    locales, results = ("de_DE", "en_US", "ja_JP", "ar_EG"), []
    for order in orders(size * 200 + len(ZONES)):
        locale, zone = locales[order["id"] % len(locales)], get_timezone(ZONES[order["id"] % len(ZONES)])
        date = format_datetime(order["placed"], "full", tzinfo=zone, locale=locale)
        results.append((date, format_currency(order["price"] * 1000, "EUR", locale=locale)))
    return results
