"""What a store says does not become markup in a report, nor code in a script."""

import ast
import asyncio
import html
import re
import subprocess
import sys
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.errors import printable
from gauntlet.harness.hunt import reproducer_writer as scripts
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import markdown
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.shrink_requests import Sent, Shown
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.plan import Plan
from gauntlet.harness.report.markdown_escaping import as_code, as_text
from hypothesis import example, given
from hypothesis import strategies as st
from markdown_it import MarkdownIt
from support import free_port

PANIC = 'panic: bad key "a\\xN": <b>see</b> [this](x) *a* `b` &amp; """\n# no heading\n```\n<nil>\\'
TEXTS = st.text("ab1 \n\\`*_[]()<>&|~$#!-+=.\"'\0", min_size=1).filter(lambda text: text.strip(" "))
render = MarkdownIt("commonmark").enable(["table", "strikethrough"]).render


@given(TEXTS)
@example(PANIC)
@example("12. a")
def test_markdown_shows_the_text(text):
    shown = printable(text).strip()
    assert render(as_text(text)) == f"<p>{html.escape(shown).replace('&#x27;', chr(39))}</p>\n"
    code = re.fullmatch("<p>in <code>(.*)</code></p>\n", render(f"in {as_code(text)}"))
    assert html.unescape(code[1]).strip() == shown


def finding(text):
    return Finding(Symptom("logs", text), Outcome(Plan(f"command:x '{text}' {{port}}")))


def test_a_report_has_the_same_elements_whatever_the_store_says():
    def elements(text):
        (found := finding(text)).besides[Symptom("etcd", text)] = 2
        about = {"check": "etcd", "guarantee": "reads", "label": text, "text": text}
        return re.findall(
            r"<\w+", render("\n".join(markdown(found, about, {"m1": text}, f"x = '''{text}'''")))
        )

    assert elements(PANIC) == elements("plain")


def script(text):
    line = {"id": 1, "rpc": "KV/Put", "error": {"code": "UNKNOWN", "message": text}}
    shown = Shown({"text": text}, [line], ended=True)
    return "".join(scripts.script(finding(text), [Sent("KV/Put", pb.PutRequest(key=b"k"))], shown))


@given(TEXTS)
@example(PANIC)
def test_a_script_has_the_same_statements(text):
    module = ast.parse(script(text))
    assert [type(each) for each in module.body] == [type(each) for each in ast.parse(script("a")).body]
    assert printable(text) in ast.get_docstring(module, clean=False)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("source", "code"),
    [
        ('"\\xN"', 1),
        (script("a").replace("import grpc", "import no_grpc"), 2),
        (script("a").replace("float = 10", "float = 0.1"), 2),
    ],
    ids=["syntax error", "no grpcio", "no member"],
)
def test_a_script_that_does_not_start_has_not_reproduced_anything(source, code, tmp_path):
    @asynccontextmanager
    async def no_member():
        yield endpoint, None, None

    (path := tmp_path / "show.py").write_text(source)
    endpoint = f"127.0.0.1:{free_port()}"
    assert subprocess.run([sys.executable, path, endpoint], check=False).returncode == code
    assert not asyncio.run(scripts._shows(path, Mock(member=no_member)))
