"""The page in Chromium, on the node and on real etcd.

One module, because Playwright occupies the thread's event loop for as long as its browser lives.
"""

from __future__ import annotations

import re
import signal
import time

import pytest
import support
from support.needs import need

pytestmark = pytest.mark.integration

playwright = pytest.importorskip(
    "playwright.sync_api", reason="needs the extra browser: tox -e integration installs it"
)
expect = playwright.expect

CONFIG_MAP = b"k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\x13\n\x05\n\x03web\x12\n\n\x04mode\x12\x02ok"
on_the_node = pytest.mark.parametrize("program", ["node"], indirect=True)


@pytest.fixture(scope="module")
def tab():
    chromium = str(need("chromium"))
    expect.set_options(timeout=support.DEADLINE * 1000)
    names = "--host-resolver-rules=MAP rebound.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    with playwright.sync_playwright() as driver:
        browser = driver.chromium.launch(
            executable_path=chromium, args=["--disable-gpu", "--no-proxy-server", names]
        )
        tab = browser.new_page()
        tab.set_default_timeout(support.DEADLINE * 1000)
        yield tab
        browser.close()


@pytest.fixture
def page(tab):
    """Fails the test on an uncaught error, and on anything that the content security policy had to block."""
    errors = []

    def note(event):
        if isinstance(event, playwright.Error) or "Content Security Policy" in event.text:
            errors.append(str(event))

    tab.set_viewport_size({"width": 800, "height": 600})
    for name in ("pageerror", "console"):
        tab.on(name, note)
    yield tab
    for name in ("pageerror", "console"):
        tab.remove_listener(name, note)
    assert not errors


def visit(page, url):
    page.goto(url)
    expect(page.locator("#connection")).to_contain_text("live")


def click(page, name, role="button"):
    page.get_by_role(role, name=name).last.click()


def press(page, keys):
    for key in keys.split():
        page.keyboard.press(key)


def has(page, selector, text):
    """A list is the whole text of each element; a string is a part of the only one's."""
    found = expect(page.locator(selector))
    (found.to_have_text if isinstance(text, list) else found.to_contain_text)(text)


def set_hidden(page, hidden):
    page.evaluate(
        """(value) => {
            Object.defineProperty(document, "hidden", { value, configurable: true });
            document.dispatchEvent(new Event("visibilitychange"));
        }""",
        hidden,
    )


def log_in(page, user, password):
    page.fill("[name=user]", user)
    page.fill("[name=password]", password)
    press(page, "Enter")


def test_tree_search_and_live_changes_by_keyboard(page, etcd, serve):
    etcd.put_all([b"/app/a", b"/app/b/c", b"/apple", b"/db/x"])
    visit(page, serve(etcd))
    has(page, "#tree span", ["/", "app/", "apple", "db/"])
    has(page, "#tree small", ["4", "2", "1"])
    press(page, "/ ArrowDown ArrowDown ArrowRight")
    has(page, "#tree span", ["/", "app/", "a", "b/", "apple", "db/"])
    press(page, "ArrowDown Enter")
    has(page, ".code", ["/app/a"])
    etcd.put(b"/app/a", b"changed")
    etcd.put(b"/app/new")
    etcd.call("KV/DeleteRange", key=b"/db/x")
    has(page, ".code", ["changed"])
    has(page, "#tree span", ["/", "app/", "a", "b/", "new", "apple"])
    press(page, "ArrowLeft ArrowLeft")
    has(page, "#tree span", ["/", "app/", "apple"])
    press(page, "/ / a p p l")
    has(page, "#tree span", ["/apple"])
    press(page, "Enter 2")
    has(page, "#feed .badge", ["deleted", "created", "changed"])
    page.fill("#filter", "/db")
    click(page, "Pause")
    has(page, "#connection", str(etcd.put(b"/db/y")))
    has(page, "#feed a", ["/db/x"])
    press(page, "p")
    has(page, "#feed a", ["/db/y", "/db/x"])
    press(page, "?")
    expect(page.locator("#help")).to_be_visible()
    shortcuts = page.locator("[data-shortcut]").evaluate_all(
        "(all) => all.map((each) => each.dataset.shortcut)"
    )
    assert set(shortcuts) <= {*page.locator("#help kbd").all_inner_texts(), *"234?"}  # it says "1 to 5"


@on_the_node
def test_the_other_shortcuts_a_bookmark_and_the_newest_changes(page, etcd, serve):
    page.emulate_media(color_scheme="light")
    etcd.put_all([b"first", b"middle", b"last?&#"])
    visit(page, serve(etcd))
    has(page, "#tree span", ["first", "last?&#", "middle"])
    for keys, shown in {"/ ArrowDown End": "middle", "Home": "first", "End ArrowUp": "last?&#"}.items():
        press(page, f"{keys} Enter")
        has(page, ".code", [shown])
    page.reload()
    has(page, ".code", ["last?&#"])
    has(page, "#connection", "live")
    for key in "hv":
        press(page, key)
        expect(page.locator(f"[data-shortcut={key}]")).to_have_attribute(
            "aria-current", re.compile("^(?!false)")
        )
    for scheme in ("dark", "light"):
        press(page, "t")
        expect(page.locator("html")).to_have_css("color-scheme", scheme)
    for key, section in {"3": "leases", "1": "keys", "2": "changes"}.items():
        press(page, key)
        expect(page.locator(f"#{section}-view")).to_be_visible()
    etcd.put_all([b"n/%d" % number for number in range(201)])
    has(page, "#feed a", [f"n/{number}" for number in range(200, 0, -1)])


@on_the_node
def test_formats_and_binary_keys(page, etcd, serve):
    etcd.put(b"json", b'{"id":9223372036854775807,"1":[]}')
    etcd.put(b"object", CONFIG_MAP)
    etcd.put(b"\xff\0?&#", b"\xfe\r\n")
    visit(page, f"{serve(etcd)}/#keys?key=json")
    has(page, ".code > div", ["{", '"id": 9223372036854775807,', '"1": []', "}"])
    click(page, "Text")
    has(page, ".code", '807,"1"')
    click(page, "Hex")
    has(page, ".code", "7b 22 69 64")
    click(page, "object", "treeitem")
    has(
        page,
        ".code > div",
        ["apiVersion: v1", "kind: ConfigMap", "metadata:", "name: web", "data:", "mode: ok"],
    )
    click(page, r"\xff\x00?&#", "treeitem")
    has(page, ".code", "00000000 fe 0d 0a")
    press(page, "e Control+End 0 0 Control+Enter")
    has(page, ".code", "fe 0d 0a 00")
    with page.expect_download() as download:
        click(page, "Download")
    assert download.value.path().read_bytes() == etcd.get(b"\xff\0?&#").value == b"\xfe\r\n\0"


def test_history_through_deletion_and_compaction(page, etcd, serve):
    etcd.put(b"h", b"first life")
    etcd.call("KV/DeleteRange", key=b"h")
    etcd.put(b"h", b'{"a":1,"b":2,"c":3}')
    etcd.put(b"h", b'{"a":5,"b":2,"c":6}')
    visit(page, f"{serve(etcd)}/#keys?key=h&history=")
    has(page, "del", ['"a": 1,', '"c": 3'])
    has(page, "ins", ['"a": 5,', '"c": 6'])
    click(page, "Look for deleted versions")
    has(page, ".version .badge", ["changed", "created", "deleted", "created"])
    click(page, "created")
    has(page, "ins", ["first life"])
    click(page, "Whole value", "link")
    has(page, "#detail", "As of revision")
    has(page, ".code", ["first life"])

    etcd.call("KV/Compact", revision=etcd.put(b"other"))
    for number in range(21):
        etcd.put(b"h", b"%d" % number)
    press(page, "h")
    has(page, "#detail [role=alert]", "compacted")
    click(page, "Older versions")
    has(page, ".versions", "Anything older has been compacted")
    expect(page.locator(".version")).to_have_count(22)
    click(page, "changed")
    has(page, ".diff", '"a": 5')


def test_the_watch_resumes_and_says_what_was_compacted(page, etcd, serve):
    visit(page, f"{serve(etcd)}/#changes")
    set_hidden(page, True)
    etcd.put(b"meanwhile")
    set_hidden(page, False)
    has(page, "#feed a", ["meanwhile"])
    set_hidden(page, True)
    etcd.put(b"lost")
    etcd.call("KV/Compact", revision=etcd.put(b"kept"))
    set_hidden(page, False)
    has(page, "#feed .notice", "compacted")
    has(page, "#feed a", ["kept", "meanwhile"])


def test_editing_never_overwrites_what_it_has_not_shown(page, etcd, serve):
    etcd.put(b"a", b"taken")
    visit(page, serve(etcd))
    press(page, "n a Tab x Control+Enter")
    has(page, "#editor-problem", "exists already")
    page.fill("[name=key]", "b")
    press(page, "Enter")
    has(page, "#detail .code", ["x"])
    press(page, "e")
    page.fill("textarea", "mine")
    etcd.put(b"b", b"theirs")
    has(page, "#detail .code", ["theirs"])
    click(page, "Save")
    has(page, "#editor del", ["theirs"])
    etcd.put(b"b", b"theirs again")
    click(page, "Replace revision")
    has(page, "#editor del", ["theirs again"])
    click(page, "Replace revision")
    has(page, "#detail .code", ["mine"])
    expect(page.locator("#editor")).to_be_hidden()
    press(page, "d")
    etcd.put(b"b", b"needed")
    press(page, "Tab Enter")
    has(page, "#deletion", "Not deleted")
    has(page, "#detail .code", ["needed"])
    press(page, "Escape d Tab Enter")
    has(page, "#detail", "does not exist")
    assert (etcd.get(b"a").value, etcd.get(b"b")) == (b"taken", None)


def test_leases(page, etcd, serve):
    lease = etcd.call("Lease/LeaseGrant", ID=2**63 - 3, TTL=1800).ID
    etcd.put(b"held", b"1", lease)
    visit(page, f"{serve(etcd)}/#leases")
    has(page, "#leases-view td a", ["7ffffffffffffffd", "held"])
    has(page, "time", re.compile(r"2\d min"))
    expect(page.locator("time")).not_to_have_text(page.inner_text("time"))
    click(page, "held", "link")
    click(page, "Edit")
    press(page, "End 2 Control+Enter")
    has(page, ".code", ["12"])
    assert etcd.get(b"held").lease == lease
    click(page, "7ffffffffffffffd", "link")
    etcd.call("Lease/LeaseRevoke", ID=lease)
    has(page, "#leases-view", "This lease has ended")


def test_members_alarms_and_a_member_going_away(page, start_member, serve):
    peers = {name: f"http://127.0.0.1:{support.free_port()}" for name in "abc"}
    initial = "--initial-cluster=" + ",".join(f"{name}={url}" for name, url in peers.items())
    members = [
        start_member(
            f"--name={name}",
            initial,
            "--election-timeout=4000",  # so that the leader stays on a busy machine
            f"--listen-peer-urls={url}",
            f"--initial-advertise-peer-urls={url}",
        )
        for name, url in peers.items()
    ]
    for member in members:
        member.get(b"ready")
    statuses = {member: member.call("Maintenance/Status") for member in members}
    first, second, leader = sorted(
        members, key=lambda each: statuses[each].leader == statuses[each].header.member_id
    )
    visit(page, f"{serve(first, second)}/#cluster")
    has(page, ".tiles", "3 of 3")
    has(page, ".member:has(.good)", f"{statuses[leader].leader:x}")
    has(page, ".member:has(.good)", re.compile(r"[\d.]+ KiB in use"))
    first.close()
    leader.put(b"afterwards")
    leader.call("Maintenance/Alarm", action="ACTIVATE", memberID=statuses[leader].leader, alarm="NOSPACE")
    has(page, ".member:has(.badge.bad)", first.endpoint)
    has(page, "#cluster-view", f"NOSPACE on {'abc'[members.index(leader)]}")
    press(page, "2")
    has(page, "#feed a", ["afterwards"])
    leader.close()
    press(page, "4")
    has(page, ".tiles", "1 of 3")
    has(page, "#cluster-view", "NOSPACE on")
    has(page, "#cluster-view", "KiB in use")
    second.close()
    has(page, "#offline", "Not up to date")


def test_login_of_a_user_who_may_read_some_keys(page, start_member, serve):
    etcd = start_member()
    etcd.put_all([b"/secret", b"/single", b"/single2", b"/team/a"])
    for name in ("root", "ann"):
        etcd.call("Auth/UserAdd", name=name, password="sesame")
        etcd.call("Auth/RoleAdd", name=name)
        etcd.call("Auth/UserGrantRole", user=name, role=name)
    for kind, key, end in (
        ("READ", b"/team/", b"/team0"),
        ("READWRITE", b"/single", b""),
        ("WRITE", b"/secret", b""),
    ):
        etcd.call(
            "Auth/RoleGrantPermission", name="ann", perm={"permType": kind, "key": key, "range_end": end}
        )
    etcd.call("Auth/AuthEnable")
    etcd.token = etcd.call("Auth/Authenticate", name="root", password="sesame").token

    page.goto(f"{serve(etcd)}/#keys?key=/team/a")
    log_in(page, "ann", "wrong")
    has(page, "#login", "authentication failed")
    log_in(page, "ann", "sesame")
    has(page, "#tree span", ["/", "single", "team/", "a"])
    has(page, "#key-count", "2 keys that you may read")
    etcd.put(b"/team/a", b"live")
    has(page, ".code", ["live"])
    press(page, "e x Control+Enter")
    has(page, "#editor", "Nothing was changed: permission denied")
    press(page, "Escape")
    urls = page.evaluate("performance.getEntries().map(({ name }) => name).join() + location")
    assert "api/login" in urls
    assert "sesame" not in urls
    assert page.evaluate("sessionStorage.token") not in urls
    assert page.context.cookies() == []

    click(page, "single", "treeitem")
    has(page, ".code", ["/single"])
    press(page, "e")
    page.fill("textarea", "a draft that outlives the token")
    etcd.call("Auth/UserChangePassword", name="ann", password="new")
    press(page, "Control+Enter")
    log_in(page, "ann", "new")
    has(page, ".code", "outlives")
    click(page, "Log out ann")
    expect(page.locator("#login")).to_be_visible()
    assert page.evaluate("sessionStorage.token") is None
    log_in(page, "root", "sesame")
    has(page, "#key-count", ["4 keys"])


@on_the_node
def test_stored_markup_and_other_sites_can_do_nothing(page, etcd, serve):
    markup = '"><img src=x onerror=alert(1)>'
    url = serve(etcd)
    visit(page, f"{url}/#changes")
    etcd.put(markup.encode(), markup.encode())
    click(page, markup, "link")
    for selector in ("#tree span", "#detail h1", "ins", ".preview"):
        has(page, selector, [markup])
    expect(page.locator("main img")).to_have_count(0)
    with pytest.raises(playwright.Error, match="TrustedHTML"):
        page.evaluate("document.body.innerHTML = '<b>'")

    page.goto(f"http://{etcd.endpoint}/version")  # another origin, and one without a policy
    outcomes = page.evaluate(
        """async (url) => {
            const request = { method: "POST", body: '{"key": "forged", "value": "", "revision": "0"}' };
            const ways = [{ mode: "no-cors" }, { headers: { "X-Gauntlet-UI": "1" } }];
            return Promise.allSettled(ways.map((way) => fetch(url, { ...request, ...way })));
        }""",
        f"{url}/api/put",
    )
    assert [each["status"] for each in outcomes] == ["rejected", "rejected"]
    assert etcd.get(b"forged") is None
    assert page.goto(url.replace("127.0.0.1", "rebound.example")).status == 403


@on_the_node
def test_a_phone_in_dark_and_light(page, etcd, serve):
    page.set_viewport_size({"width": 360, "height": 640})
    page.emulate_media(color_scheme="dark")
    visit(page, serve(etcd))
    expect(page.locator("body")).to_have_css("background-color", "rgb(18, 22, 28)")
    click(page, "Switch between dark and light")
    expect(page.locator("body")).to_have_css("background-color", "rgb(246, 247, 249)")
    has(page, "#tree", "No keys")
    etcd.put(b"/only/" + b"long" * 40, b"wide" * 200)
    click(page, "long", "treeitem")
    expect(page.locator("#tree")).to_be_hidden()
    for link, content in (
        ("History", "ins"),
        ("All keys", "#tree"),
        ("Changes", "#feed a"),
        ("Cluster", ".member"),
    ):
        click(page, link, "link")
        expect(page.locator(content)).to_be_visible()
        too_wide = "(all) => all.some((each) => each.scrollWidth > 360)"
        assert not page.locator("html, main, article").evaluate_all(too_wide), link


@pytest.mark.parametrize(
    ("program", "count"),
    [("node", 100_000), ("etcd", 100_000)],
    indirect=["program"],
    scope="module",
)
def test_many_keys_flat_and_nested(page, etcd, serve, count):
    etcd.put_all([b"flat/%06d" % number for number in range(count)])
    etcd.put_all([b"nested/%03d/%06d" % (number // 500, number) for number in range(count)])
    url = serve(etcd)
    visit(page, url)
    has(page, "#tree small", 2 * [f"{count:,}"])
    for folder, selector, expected in (
        ("nested/", ".folder[aria-level='2'] small", min(100, count // 500) * ["500"]),
        ("flat/", ".key + .page small", [f"{count - 100:,}"]),
    ):
        begun = time.monotonic()
        click(page, folder, "treeitem")
        has(page, selector, expected)
        print(f"{folder} with {count:,} keys opened in {time.monotonic() - begun:.2f} s")
    page.click(".key + .page")
    has(page, ".key", [f"{number:06d}" for number in range(100, 200)])
    page.goto(f"{url}/#keys?key=flat/{count - 1:06d}")
    has(page, "[aria-selected=true]", [f"{count - 1:06d}"])
    page.fill("#search", "flat/00077")
    has(page, "#key-count", ["10 keys"])
    etcd.delete(b"flat/", b"flat0")
    has(page, "#key-count", ["0 keys"])
    click(page, "Changes", "link")
    expect(page.locator("#feed a")).to_have_count(200)


def test_following_a_run(page, gauntlet):
    process, url = gauntlet(
        *("run", "--ui", "--nodes=1", "--workload=register", "--faults=pause", "--toxiproxy=embedded"),
        *("--duration=6", "--rate=20", "--clients=3", "--seed=1", "--out=run"),
    )
    page.goto(f"{url}/#run")
    has(page, ".timeline", "m1 leads")
    has(page, ".timeline", "paused")
    has(page, ".verdict h2", re.compile("^(VALID|UNKNOWN)"))  # a busy machine may get too few answers
    valid = page.inner_text(".verdict h2").startswith("VALID")
    has(page, "#run-view .tiles", re.compile(r"Succeeded\s*[1-9]"))
    has(page, "#run-view table", "every member served at the end")
    click(page, "Open the report", "link")
    has(page, "body", "gauntlet run")
    assert page.evaluate("origin") == "null"
    assert any("Ctrl-C" in line for line in process.stdout)
    process.send_signal(signal.SIGINT)
    assert process.wait(support.DEADLINE) == (0 if valid else 2)


def test_the_cluster_of_a_run_can_be_read_but_not_changed(page, gauntlet):
    _, url = gauntlet(
        *(
            "run",
            "--ui-listen=0",
            "--nodes=1",
            "--workload=register",
            "--faults=none",
            "--toxiproxy=embedded",
        ),
        *("--duration=600", "--rate=10", "--clients=1", "--tls", "--auth"),
    )
    page.goto(url)
    has(page, ".phase", "s left")
    click(page, "Keys", "link")
    log_in(page, "root", "root")
    expect(page.locator("#login")).to_be_hidden()  # else it says why
    has(page, "#key-count", re.compile("^[1-9]"))
    expect(page.locator("#new")).to_be_hidden()
    with pytest.raises(playwright.Error, match="read-only"):
        page.evaluate(
            "import('./api.js').then((api) => api.call('put', { key: 'k', value: '', revision: '0' }))"
        )
    press(page, "5")
    expect(page.locator("#run-view")).to_be_visible()


def test_a_simulated_cluster_cannot_be_browsed(page, gauntlet):
    process, url = gauntlet(
        *("run", "--ui", "--target=simulated", "--nodes=1", "--workload=register", "--faults=none"),
        *("--duration=36000", "--rate=10", "--clients=1"),
    )
    page.goto(f"{url}/#keys")
    has(page, ".phase", "left")
    has(page, "nav a:visible", ["Run"])
    expect(page.locator("#run-view")).to_be_visible()
    with pytest.raises(playwright.Error, match="not running"):
        page.evaluate("import('./api.js').then((api) => api.call('get', { key: 'k' }))")
    process.kill()  # it has no children, and its history need not be judged
