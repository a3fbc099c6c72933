"""A long table of orders as HTML."""

from .common import job, orders, start_django


@job
def jinja(size: int) -> str:
    from jinja2 import DictLoader, Environment

    pages = {
        "base": "<title>{% block title %}{% endblock %}</title><table>{% block rows %}{% endblock %}</table>",
        "orders": """{% extends "base" %}{% block title %}{{ orders|length }} orders{% endblock %}
            {% macro cell(value) %}<td>{{ value }}</td>{% endmacro %}
            {% block rows %}{% for order in orders %}<tr class="{{ loop.cycle('odd', 'even') }}">
            {{ cell(order.customer) }}<td>{{ order.note|truncate(30) }}</td><td>{{ "%.2f"|format(order.price) }}</td>
            <td>{{ order.tags|join(", ") }}</td>{% if order.quantity > 5 %}<td>{{ order.email|upper }}</td>{% endif %}
            </tr>{% endfor %}{% endblock %}""",
    }
    template = Environment(loader=DictLoader(pages), autoescape=True).get_template("orders")
    return template.render(orders=orders(size * 600))


@job
def django_templates(size: int) -> str:
    start_django()
    from django.template import Context, Engine

    template = Engine().from_string(
        """<table>{% for order in orders %}<tr class="{% cycle 'odd' 'even' %}"><td>{{ order.customer|title }}</td>
        <td>{{ order.note|truncatewords:4 }}</td><td>{{ order.price|floatformat:2 }}</td>
        <td>{{ order.placed|date:"D, j M Y H:i" }}</td><td>{{ order.note|slugify }}</td>
        <td>{{ order.quantity }} item{{ order.quantity|pluralize }}</td></tr>{% endfor %}</table>"""
    )
    return template.render(Context({"orders": orders(size * 100)}))


@job
def mako(size: int) -> str:
    from mako.template import Template

    text = """<%def name="cell(value)"><td>${value | h}</td></%def>
        % for order in orders:
        <tr id="${loop.index}">${cell(order["customer"])}${cell(order["note"])}${cell(order["price"])}
        <td><a href="/customers?email=${order["email"] | u}">${order["placed"].isoformat()}</a></td></tr>
        % endfor"""
    return Template(text).render(orders=orders(size * 1200))
