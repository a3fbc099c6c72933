"""The list of jobs, and their inputs."""

import random
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

Job = Callable[[int], object]
JOBS: dict[str, Job] = {}
WORDS = """order invoice parcel customer address payment refund stock shelf basket price total discount voucher delivery
    return account message review café Straße naïve 東京 the a of and with for from is was not new old large small""".split()


def job(function: Job) -> Job:
    JOBS[function.__name__.replace("_", "-")] = function
    return function


def sentences(count: int) -> list[str]:
    choose = random.Random(1).choices
    return [" ".join(choose(WORDS, k=9)) for _ in range(count)]


def orders(count: int) -> list[dict[str, Any]]:
    notes, start = sentences(97), datetime(2024, 1, 1)
    return [
        {
            "id": number,
            "customer": f"{WORDS[number % 19].title()} O'Neil & Sons <{number % 50}>",
            "email": f"user{number}@example.com",
            "quantity": number % 12,
            "price": number * 37 % 10_000 / 100,
            "placed": start + timedelta(minutes=number * 997),
            "note": notes[number % len(notes)],
            "tags": WORDS[number % 7 : number % 7 + 3],
        }
        for number in range(count)
    ]


def log(kilobytes: int) -> bytes:
    """Making it costs little beside compressing it."""
    notes = [f"{note} {number * 7919:x}\n".encode() for number, note in enumerate(sentences(4000))]
    return b"".join(random.Random(2).choices(notes, k=kilobytes * 16))


def start_django(**options: Any) -> None:
    import django
    from django.conf import settings

    settings.configure(SECRET_KEY="only for this job", USE_TZ=False, **options)
    django.setup()
