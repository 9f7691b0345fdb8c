"""A real browser for the pages, where there is one."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from support.needs import need

LEAST_WIDTH = 500  # pixels: no window of Chromium is narrower

# Asked in the page, once everything is drawn.
QUESTIONS = """
<script>
const right = element => element.getBoundingClientRect().right;
const wide = [...document.querySelectorAll("main *")].filter(element => right(element) > innerWidth + 1);
const drawn = [...document.querySelectorAll("canvas")].filter(each => each.width > 100 && each.height > 10);
const who = wide.slice(0, 3).map(element => element.tagName + "." + element.className);
document.title = `answers: ${innerWidth} ${wide.length} ${drawn.length} ${who}`;
</script>
"""


@pytest.fixture
def ask(tmp_path: Path) -> Callable[[Path, int], tuple[int, int, int]]:
    """ask(page, width) -> (width of the window, elements that reach out of it, charts that were drawn)."""
    browser = str(need("chromium"))

    def ask(page: Path, width: int) -> tuple[int, int, int]:
        asked = page.with_name("asked.html")
        text = page.read_text(encoding="utf-8")
        asked.write_text(text.replace("</body>", QUESTIONS + "</body>"), encoding="utf-8")
        command = [
            *(browser, "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"),
            *("--no-first-run", "--disable-background-networking", "--disable-component-update"),
            *("--disable-sync", "--disable-quic", "--hide-scrollbars", "--virtual-time-budget=2000"),
            *(f"--user-data-dir={tmp_path / 'profile'}", f"--window-size={width},2000"),
            *("--dump-dom", asked.as_uri()),
        ]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
        told = re.search(r"answers: (\d+) (\d+) (\d+) (.*)</title>", done.stdout)
        assert told, f"a script of the page broke off: {done.stderr[-2000:]}"
        print(told[0])
        return int(told[1]), int(told[2]), int(told[3])

    return ask
