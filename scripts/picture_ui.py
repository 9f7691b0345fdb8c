"""Make the pictures of docs/node/ui.md. Needs the extra `browser`, and chromium on PATH."""

from __future__ import annotations

import base64
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import requests
from gauntlet.harness.plan import Plan
from gauntlet.harness.testing import ClusterUnderTest, Settings
from playwright.sync_api import Page, sync_playwright

ASSETS = Path(__file__).resolve().parent.parent / "docs/assets"
KEY = "/config/shop/checkout"


def fill(endpoint: str) -> None:
    def put(key: str, value: object) -> None:
        pair = {"key": key, "value": json.dumps(value)}
        body = {name: base64.b64encode(text.encode()).decode() for name, text in pair.items()}
        requests.post(f"http://{endpoint}/v3/kv/put", json=body, timeout=30).raise_for_status()

    for name in ("gateway/routes", "gateway/tls", "shop/cart", "shop/catalog", "shop/search", "tracing"):
        put(f"/config/{name}", {})
    config = {"image": "checkout:2.3.0", "replicas": 2, "payment": {"timeout_ms": 800, "retry": True}}
    for folder, count, change in (
        ("locks", 3, {"regions": ["eu-west"]}),
        ("services", 24, {"replicas": 4}),
        ("jobs", 57, {"image": "checkout:2.3.1"}),
        ("sessions", 112, {"image": "checkout:2.4.0", "regions": ["ap-south", "eu-west"]}),
    ):
        for number in range(count):
            put(f"/{folder}/{number}", number)
        config |= change
        put(KEY, config)


@contextmanager
def page_of(*arguments: str, fragment: str, theme: str) -> Iterator[Page]:
    """The page that `gauntlet ARGUMENTS` serves."""
    command = [sys.executable, "-m", "gauntlet.harness", *arguments]
    with sync_playwright() as driver, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            browser = driver.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"])
            page = browser.new_page(viewport={"width": 1200, "height": 640}, color_scheme=theme)
            page.set_default_timeout(120_000)
            page.goto(f"{process.stdout.readline().split()[0]}/#{fragment}")
            yield page
        finally:
            process.terminate()
            process.communicate()


def main(folder: Path) -> None:
    with ClusterUnderTest(Settings(Plan(nodes=1)), folder) as cluster:
        endpoint = cluster.direct_endpoints["m1"]
        fill(endpoint)
        arguments = "ui", "--listen=0", f"--endpoints={endpoint}"
        with page_of(*arguments, fragment=f"keys?key={KEY}&history=", theme="light") as page:
            page.wait_for_selector("main:has(ins):has([aria-selected=true])")
            page.screenshot(path=ASSETS / "ui-keys.png")
    arguments = (
        "run",
        "--ui",
        "--workload=register",
        "--faults=isolate,kill",
        "--rate=150",
        "--seed=3",
        "--duration=20",
    )
    with page_of(*arguments, f"--out={folder}/run", fragment="run", theme="dark") as page:
        page.set_viewport_size({"width": 1200, "height": 760})
        page.get_by_text(re.compile(r", [0-3] s left")).wait_for()
        page.screenshot(path=ASSETS / "ui-run.png")


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        main(Path(temporary))
