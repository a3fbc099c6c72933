"""Customers and their orders in SQLite, through models with decorators."""

from datetime import datetime
from typing import Any

from .common import job, orders, start_django

CUSTOMERS = 20


@job
def sqlalchemy(size: int) -> object:
    from sqlalchemy import ForeignKey, create_engine, event, func, select
    from sqlalchemy.ext.hybrid import hybrid_property
    from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship, selectinload, validates

    class Base(DeclarativeBase):
        id: Mapped[int] = mapped_column(primary_key=True)

    class Order(Base):
        __tablename__ = "orders"
        customer_id: Mapped[int] = mapped_column(ForeignKey("customers.id"), index=True)
        quantity: Mapped[int]
        price: Mapped[float]
        placed: Mapped[datetime]
        note: Mapped[str]

        @hybrid_property
        def total(self) -> float:
            return self.price * self.quantity

        @validates("note")
        def shorten(self, key: str, note: str) -> str:
            return note[:40]

    class Customer(Base):
        __tablename__ = "customers"
        orders: Mapped[list[Order]] = relationship(order_by=Order.id)

    @event.listens_for(Order, "before_insert")
    def at_least_one(mapper: Any, connection: Any, order: Order) -> None:
        order.quantity = max(order.quantity, 1)

    Base.metadata.create_all(engine := create_engine("sqlite://"))
    with Session(engine) as session:
        session.add_all(customers := [Customer() for _ in range(CUSTOMERS)])
        for row in orders(size * 200):
            order = Order(**{name: row[name] for name in ("quantity", "price", "placed", "note")})
            customers[row["id"] % CUSTOMERS].orders.append(order)
        session.commit()
        loaded = session.scalars(select(Customer).options(selectinload(Customer.orders)).order_by(Customer.id))
        totals = [(order.total, order.placed, order.note) for customer in loaded for order in customer.orders]
        return totals, [session.scalar(select(func.count()).where(Order.total > it)) for it in range(size * 10)]


@job
def django_orm(size: int) -> object:
    start_django(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    from django.db import connection, models, transaction
    from django.dispatch import receiver

    class Customer(models.Model):
        class Meta:
            app_label = "shop"

    class Order(models.Model):
        customer = models.ForeignKey(Customer, models.CASCADE)
        price = models.DecimalField(max_digits=8, decimal_places=2)
        placed = models.DateTimeField()
        note = models.TextField()

        class Meta:
            app_label = "shop"

    @receiver(models.signals.pre_save, sender=Order)
    def shorten(instance: Order, **details: Any) -> None:
        instance.note = instance.note[:40]

    @transaction.atomic
    def fill() -> None:
        customers = [Customer.objects.create() for _ in range(CUSTOMERS)]
        for row in orders(size * 70):
            customer = customers[row["id"] % CUSTOMERS]
            Order.objects.create(customer=customer, price=str(row["price"]), placed=row["placed"], note=row["note"])

    with connection.schema_editor() as editor:
        editor.create_model(Customer)
        editor.create_model(Order)
    fill()
    rows = [(it.customer.pk, it.price, it.placed, it.note) for it in Order.objects.select_related("customer").order_by("id")]
    months = Order.objects.values("placed__month").annotate(models.Sum("price")).order_by("placed__month")
    return rows, list(months), [Order.objects.filter(pk=key + 1, price__gt=5).exists() for key in range(size * 20)]


@job
def peewee(size: int) -> object:
    from peewee import DateTimeField, FloatField, IntegerField, Model, SqliteDatabase, TextField, fn
    from playhouse.hybrid import hybrid_property

    database = SqliteDatabase(":memory:")

    class Order(Model):
        customer, quantity, price, placed = TextField(index=True), IntegerField(), FloatField(), DateTimeField()

        @hybrid_property
        def total(self) -> Any:
            return self.price * self.quantity

    @database.func()
    def initial(name: str) -> str:
        return name[0]

    @database.atomic()
    def fill() -> None:
        for row in orders(size * 130):
            Order.create(**{name: row[name] for name in ("customer", "quantity", "price", "placed")})

    database.bind([Order])
    database.create_tables([Order])
    fill()
    letter = fn.initial(Order.customer)
    groups = Order.select(letter, fn.COUNT()).where(Order.total > 50).group_by(letter).order_by(letter)
    return list(groups.tuples()), [(order.total, order.placed) for order in Order.select().order_by(Order.id)]
