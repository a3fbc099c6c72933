"""Long documents in Markdown, source code and HTML."""

from .common import job, sentences

SECTION = """## Part {number}

{text} with *emphasis*, **strength**, `code` and a [link](https://example.com/{number} "Title").

- {text}
- a <b>tag</b> & an ampersand

> {text}

| Item | Price |
|---|---:|
| {text} | {number} |

```python
{code}
```

"""
CODE = '''@route("/orders/<int:number>")
def show_{number}(request, number=0x{number:x}):
    """{text}"""
    total = sum(item.price * 1.19 for item in request.items if item.id != {number})  # With tax.
    return f"{{total:.2f}}" if total > 0 else None
'''


def document(sections: int) -> str:
    parts = ({"number": number, "text": text} for number, text in enumerate(sentences(sections)))
    return "".join(SECTION.format(code=CODE.format(**part), **part) for part in parts)


@job
def markdown(size: int) -> str:
    from markdown import Markdown

    return Markdown(extensions=["tables", "fenced_code", "toc"]).convert(document(size * 20))


@job
def markdown_it(size: int) -> str:
    from markdown_it import MarkdownIt

    return MarkdownIt().enable("table").render(document(size * 35))


@job
def pygments(size: int) -> str:
    from pygments import highlight
    from pygments.formatters.html import HtmlFormatter
    from pygments.lexers.python import PythonLexer

    source = "\n".join(CODE.format(number=number, text=text) for number, text in enumerate(sentences(size * 35)))
    return highlight(source, PythonLexer(), HtmlFormatter(linenos="table"))


@job
def beautifulsoup(size: int) -> object:
    from bs4 import BeautifulSoup

    item = '<li class="item c{1}"><a href="/items/{0}?a=1&amp;b=2">{2}</a><br><span data-id={0}>&euro;{0}</span></li>'
    items = (item.format(number, number % 3, text) for number, text in enumerate(sentences(size * 120)))
    page = BeautifulSoup(f"<html><body><ul>{''.join(items)}</ul></body></html>", "html.parser")
    return [link["href"] for link in page.select("li.c1 > a[href]")], page.get_text(" "), page.prettify()
