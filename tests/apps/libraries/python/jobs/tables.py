"""Orders, exported and imported again."""

import io
from collections import defaultdict
from datetime import datetime
from decimal import Decimal

from .common import job, orders


@job
def csv(size: int) -> object:
    from csv import DictReader, DictWriter

    writer = DictWriter(file := io.StringIO(newline=""), list(orders(1)[0]))
    writer.writeheader()
    writer.writerows(orders(size * 1500))
    file.seek(0)
    months: dict[str, Decimal] = defaultdict(Decimal)
    for row in DictReader(file):
        month = datetime.fromisoformat(row["placed"]).strftime("%Y-%m")
        months[month] += (Decimal(row["price"]) * int(row["quantity"]) * Decimal("1.19")).quantize(Decimal("0.01"))
    return dict(months), file.getvalue()


@job
def openpyxl(size: int) -> object:
    from openpyxl import Workbook, load_workbook

    book, file = Workbook(), io.BytesIO()
    for order in orders(size * 130):
        book.active.append([order[name] for name in ("id", "customer", "quantity", "price", "placed", "note")])
    book.save(file)
    return list(load_workbook(file).active.values)


@job
def yaml(size: int) -> object:
    from yaml import safe_dump, safe_load

    text = safe_dump(orders(size * 20), allow_unicode=True)
    return text, safe_load(text)
