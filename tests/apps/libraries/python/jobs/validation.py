"""Orders from a client, of which some are invalid."""

import json
from datetime import datetime
from typing import Annotated, Any

from .common import job, orders


def submitted(count: int) -> list[dict[str, Any]]:
    return [{**order, "placed": order["placed"].isoformat()} for order in orders(count)]


@job
def marshmallow(size: int) -> object:
    from marshmallow import Schema, ValidationError, fields, validate, validates_schema

    class Order(Schema):
        id = fields.Integer(required=True)
        customer = fields.String(validate=validate.Length(max=40))
        email = fields.Email()
        quantity = fields.Integer(validate=validate.Range(min=1))
        price = fields.Decimal(places=2, as_string=True)
        placed = fields.DateTime()
        note = fields.String()
        tags = fields.List(fields.String())

        @validates_schema(skip_on_field_errors=False)
        def check_price(self, order: dict[str, Any], **options: Any) -> None:
            if order["price"] > 90:
                raise ValidationError("needs approval", "price")

    schema, rows = Order(many=True), submitted(size * 200)
    errors = schema.validate(rows)
    valid = schema.load([row for index, row in enumerate(rows) if index not in errors])
    return json.dumps(errors, sort_keys=True), schema.dumps(valid, sort_keys=True)


@job
def msgspec(size: int) -> object:
    from msgspec import Meta, Struct, ValidationError, json

    class Order(Struct):
        id: int
        customer: Annotated[str, Meta(max_length=40)]
        email: Annotated[str, Meta(pattern=r"^[\w.]+@[\w.]+$")]
        quantity: Annotated[int, Meta(ge=1)]
        price: float
        placed: datetime
        tags: set[str]

    decoder, lines, results = json.Decoder(Order), [json.encode(row) for row in submitted(1000)], []
    for line in lines * (size * 8):
        try:
            results.append(len(json.encode(decoder.decode(line))))
        except ValidationError as error:
            results.append(str(error))
    return results


@job
def wtforms(size: int) -> object:
    from werkzeug.datastructures import MultiDict
    from wtforms import DateTimeLocalField, DecimalField, Form, IntegerField, StringField, TextAreaField, validators

    class Order(Form):
        customer = StringField(validators=[validators.DataRequired(), validators.Length(max=28)])
        email = StringField(validators=[validators.Regexp(r"^[\w.]+@[\w.]+$")])
        quantity = IntegerField(validators=[validators.NumberRange(min=1)])
        price = DecimalField(places=2)
        placed = DateTimeLocalField()
        note = TextAreaField()

    forms = [Order(MultiDict({name: str(value) for name, value in row.items()})) for row in submitted(size * 80)]
    return [(form.validate(), form.errors, [str(field) for field in form]) for form in forms]
