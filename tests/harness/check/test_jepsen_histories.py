"""What Jepsen's events mean, in every notation, to `gauntlet check` and to `python -m porcupine`."""

import gzip
import json
import re
import shlex
import subprocess
import sys
import threading
from random import Random
from types import SimpleNamespace

import pytest
from gauntlet.harness import cli
from porcupine import loading, progress
from porcupine.__main__ import main
from porcupine.formats import detect, edn, failures

VALID, INVALID, UNKNOWN, REFUSED = range(4)
STALE = "write 4; write 5; read nil > 4"


def events(script):
    """Operations one after the other, each `f value [> completed value] [! type [error]]`."""
    for step in script.split("; "):
        step, _, ending = step.partition(" ! ")
        kind, _, error = (ending or "ok").partition(" ")
        function, values = step.split(" ", 1)
        asked, _, told = values.partition(" > ")
        yield "invoke", function, asked, ""
        yield kind, function, told or asked, error


def as_edn(script):
    return "".join(
        f"{{:type :{kind}, :f :{function}, :process 3, :value {value}, :error {error or 'nil'}}}\n"
        for kind, function, value, error in events(script)
    )


def as_json(script):
    return json.dumps(list(edn.read_all(as_edn(script))), default=list, indent=1)


def as_log(script, prefix=""):
    return "".join(
        f"{prefix}3\t:{kind}\t:{f}\t{value}\t{error}\n" for kind, f, value, error in events(script)
    )


@pytest.fixture
def check(tmp_path, capsys):
    """The exit code that both commands give; `check.said` is what they printed."""

    def run(content, *flags):
        path = tmp_path / "history"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        ours, porcupines = cli.call(["check", str(path), *flags]), None
        if "--isolation" not in flags:
            porcupines = main([str(path), *flags])
        run.said = "".join(capsys.readouterr())
        assert "raceback" not in run.said, content
        assert all(line.isprintable() for line in run.said.split("\n")), content
        assert porcupines in (ours, None) or "porcupine has no model for" in run.said, (content, run.said)
        return ours

    return run


def test_the_names_of_java_enums_and_the_field_client(check):
    for script, code in ((STALE, INVALID), ("write 4; read nil > 4", VALID)):
        shouted = re.sub(r'"(invoke|ok|read|write)"', lambda name: name[0].upper(), as_json(script))
        assert check(shouted.replace('"process"', '"client"')) == code
    both = '{"FIELD":1,"type":"invoke","f":"write","value":4}\n{"FIELD":2,"type":"invoke","f":"read"}\n'
    assert check(both.replace("FIELD", "client")) == UNKNOWN
    assert check(both.replace("FIELD", "thread")) == REFUSED
    assert 'without a field "process"' in check.said


@pytest.mark.parametrize(("read", "code"), [(2, VALID), (1, INVALID)])
def test_a_swap_may_have_its_key_beside_its_values(check, read, code):
    assert check(as_edn(f"write [:a 1]; cas [:a 1 2]; read [:a nil] > [:a {read}]")) == code


def test_completions_alone_are_checked_at_levels_without_real_time(check):
    stale = "{:process 0 :type :ok :value [[:append :a 1]]}\n{:process P :type :ok :value [[:r :a []]]}\n"
    assert check(stale.replace("P", "1"), "--isolation", "strong-session-serializable") == VALID
    assert "realtime" not in check.said
    assert check(stale.replace("P", "0"), "--isolation", "strong-session-serializable") == INVALID
    assert check(stale.replace("P", "0"), "--isolation", "serializable") == VALID
    assert check(stale.replace("P", "1"), "--isolation", "linearizable") == REFUSED
    assert "--isolation serializable" in check.said


def test_a_register_that_never_shows_nil_gets_a_hint(check):
    assert check(as_edn("read nil > 0; write 0; read nil > 0")) == INVALID
    assert "--initial 0" in check.said
    assert check(as_edn("read nil; read nil > 0; write 0")) == INVALID
    assert "--initial" not in check.said


@pytest.mark.parametrize(
    ("script", "value"),
    [
        ("read nil > 0; write 2; write 0", "0"),
        ("cas [0 1]; read nil > 1; write 0", "0"),
        ("cas [3 0] ! fail; read nil > 0", "0"),
        ("read nil > 0; write 0 ! fail; read nil > 0", "0"),
        ("write [:a 0] ! fail; read [:a nil] > [:a 0]; read [:b nil] > [:b 0]", "0"),
        ('read nil > ""; write nil; read nil', '""'),
        ("read nil > {:a [true -1.5 #{1/2}]}; write 2", "{:a [true -1.5 #{1/2}]}"),
        ("txn [[:read :x nil] [:write :x 1]] > [[:read :x 7] [:write :x 1]]", "7"),
        ("txn [[:r :x nil] [:w :x 1]] > [[:r :x :none] [:w :x 1]]", ":none"),
    ],
)
def test_the_first_line_has_the_initial_value_that_explains_everything(check, script, value):
    assert check(as_edn(script)) == INVALID
    line = f"INVALID: valid with --initial {shlex.quote(value)};"
    assert check.said.startswith(line)
    assert check.said.count(line) == 2 or "porcupine has no model" in check.said
    assert check(as_edn(script), "--initial", value) == VALID


@pytest.mark.parametrize(
    "script", [f"read nil > 0; {STALE}", "read [:a nil] > [:a 0]; read [:b nil]; write [:a 1]"]
)
def test_an_initial_value_that_explains_only_a_part_is_not_called_valid(check, script):
    assert check(as_edn(script)) == INVALID
    assert "valid with" not in check.said


@pytest.mark.parametrize(
    ("script", "flags", "named"),
    [
        ("write 5 ! fail; read nil > 5", "", "write(5)"),
        ("write 5 ! fail; cas [5 6]; write 5", "", "write(5)"),
        ("write 5 ! fail :not-found; read nil > 5", "", "write(5)"),
        ("write [:k 5] ! fail; read [:k nil] > [:k 5]", "", "write(5)"),
        ("cas [nil 5] ! fail; read nil > 5", "", "cas(None, 5)"),
        ("write 1; cas [2 5] ! fail :precondition-failed; read nil > 5", "", "cas(2, 5)"),
        ("write [nil 5] ! fail; read [nil nil] > [1 5]", "", "write(5)"),
        ("txn [[:write :x 5]] ! fail; txn [[:read :x nil]] > [[:read :x 5]]", "", "w 'x' 5"),
        ('put [1 "a"]; append [1 "ab"] ! fail; get [1 nil] > [1 "aab"]', "", "append('1', 'ab')"),
        ("push 5 ! fail; pop nil > 5", "--model stack", "push(5)"),
        ("enqueue 5 ! fail; dequeue nil > 5", "", "enqueue(5)"),
        ("add 5 ! fail :not-found; read nil > [5]", "", "add(5)"),
        ("add 5 ! fail; remove 4; read nil > [5]", "", "add(5)"),
    ],
)
def test_a_failed_write_that_was_seen_is_named(check, tmp_path, script, flags, named):
    assert check(as_edn(script), *flags.split(), "--html", str(tmp_path / "page.html")) == INVALID
    first = check.said.split("\n")[0]
    assert named in first
    assert "failed" in first
    assert "INVALID: aborted read" in check.said
    assert not re.search(r"--initial [^)]", check.said)


def test_a_transaction_whose_error_is_checked_is_still_an_aborted_one(check):
    assert check(as_edn("txn [[:w :x 5]] ! fail :not-found; txn [[:r :x]] > [[:r :x 5]]")) == INVALID
    assert "G1a" in check.said
    assert "--initial" not in check.said


def test_a_failed_write_of_a_repeated_value_is_named_as_a_suspect(check):
    assert check(as_edn("write 5; write 6; write 5 ! fail; read nil > 5")) == INVALID
    assert "the failed write(5) by client 3 (called at line 5)" in check.said
    assert "aborted read" not in check.said


@pytest.mark.parametrize(
    ("write", "read"),
    [("write 4", "read nil"), ("txn [[:w :x 4]]", "txn [[:r :x]]"), ("add 4; read nil > [4]", "read nil")],
)
def test_a_certificate_without_the_errors_holds_if_they_are_right(check, tmp_path, monkeypatch, write, read):
    proof, absent = str(tmp_path / "proof"), f"{read} ! fail :key-does-not-exist"
    for script, code, earlier in (
        (f"{absent}; {write}", VALID, VALID),
        (f"{write}; {absent}", INVALID, REFUSED),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(failures, "CLAIMS", {})
            assert check(as_edn(script), "--certificate", proof) == VALID
        assert check(as_edn(script), "--verify-certificate", proof) == earlier
        assert check(as_edn(script), "--certificate", proof, "--html", str(tmp_path / "page.html")) == code
        assert (":key-does-not-exist" in check.said) == (code == INVALID)
        assert check(as_edn(script), "--verify-certificate", proof) == code


@pytest.mark.parametrize("line", ["starting\n", "\n"])
def test_a_late_first_event_names_the_limit_and_the_way_around_it(check, monkeypatch, line):
    monkeypatch.setattr(detect, "LOOKED_AT", 1000)
    assert check(line * 999 + as_log(STALE)) == INVALID
    assert check(line * 1000 + as_log(STALE)) == REFUSED
    assert check.said.count("limit of 1,000 lines: if one follows, give --format") == 2
    assert check(line * 1000 + as_log(STALE), "--format", "jepsen-log") == INVALID


def test_the_registers_of_transactions_may_start_at_0(check):
    history = as_edn(
        "txn [[:r :x nil] [:w :x 1]] > [[:r :x 0] [:w :x 1]]; txn [[:r :x nil]] > [[:r :x SEEN]]"
    )
    assert check(history.replace("SEEN", "1")) == INVALID
    assert "--initial 0" in check.said
    assert [check(history.replace("SEEN", seen), "--initial", "0") for seen in "10"] == [VALID, INVALID]
    assert check(history.replace("SEEN", "1"), "--initial", "1") == REFUSED


def test_a_contradiction_of_one_key_has_a_certificate(check, tmp_path):
    history = as_edn("write [:a 1]; write [:b 2]; read [:a nil] > [:a 2]")
    assert check(history, "--certificate", str(tmp_path / "proof")) == INVALID
    assert (
        cli.call(["check", str(tmp_path / "history"), "--verify-certificate", str(tmp_path / "proof")])
        == INVALID
    )


MEANINGS = [
    ("write 4; cas [4 5] ! fail :PRECONDITION_FAILED", INVALID),
    ("txn [[:APPEND :x 1] [:APPEND :x 2]]; txn [[:R :x nil]] > [[:R :x [2]]]", INVALID),
    (STALE, INVALID),
    ("write 4 > 5; read nil > 4", REFUSED),
    ("write 1; read nil > true", INVALID),
    ("write 0; write false; cas [0 1] > false; read nil > false", VALID),
    ("write {:a [1]}; read nil > {:a [true]}", INVALID),
    ("write 4; write nil; read nil", VALID),
    ("write 4; write nil; read nil > 4", INVALID),
    ("write nil > 4; read nil > 4", REFUSED),
    ("write 4 > :done; read nil > 4", VALID),
    ("write 4; cas [4 5] > [4 6]", REFUSED),
    ("write 4; cas [3 5] > false; read nil > 4", VALID),
    ("write 4; cas [4 5] > false; read nil > 5", INVALID),
    ("write [1 2]; cas [[1 2] [3 4]]; read nil > [3 4]", VALID),
    ("write [1 2]; write [3 4]; cas [[5 6] [7 8]] ! fail; read nil > [1 2]", INVALID),
    ("read nil > {0 0.1M, 1 0.2M}; read nil > {0 0.3M, 1 0M}", VALID),
    ("read nil > {0 0.1M, 1 0.2M}; read nil > {0 0.3M, 1 0.0000001M}", INVALID),
    ("transfer {:from 0, :to 1, :amount 2}; read nil > {}", REFUSED),
    ("write 4; cas [4 5] ! fail", VALID),
    ("write 4; cas [4 5] ! fail :no-leader; read nil > 4", VALID),
    ("write 4; cas [4 5] ! fail; read nil > 5", INVALID),
    ("write 4; cas [4 5] ! info; read nil > 5", VALID),
    ('write 4; cas [4 5] ! fail [:precondition-failed "had 3"]', INVALID),
    ("write 4; cas [4 5] ! fail :key-does-not-exist", INVALID),
    ("write 3; cas [4 5] ! fail :precondition-failed", VALID),
    ("write 4; read nil ! fail :key-does-not-exist", INVALID),
    ("read nil ! fail :key-does-not-exist; write 4", VALID),
    ("write 4; read nil ! info :key-does-not-exist", VALID),
    ("write 4; read nil ! fail :node-not-found", VALID),
    ('write 4; read nil ! fail "Key does not exist"', INVALID),
    ("write 4; read nil ! fail {:type :rpc-error, :name :key-does-not-exist}", INVALID),
    ("write 4; read nil > :not-found ! fail", INVALID),
    ("write 4; write :not-found ! fail", VALID),
    ("write 4; write 5 ! fail :my.db/not-found", INVALID),
    ("write 3; cas [4 5] ! fail :key-does-not-exist", INVALID),
    ("cas [nil 5] ! fail :key-does-not-exist; write 3", VALID),
    ("write 4 ! fail :key-already-exists; write 3", INVALID),
    ("write 3; write 4 ! fail :key-already-exists; cas [3 5]", VALID),
    ("write [nil 4] > [1 4]; read [nil nil] ! fail :not-found", INVALID),
    ("write [nil 4] > [1 4]; cas [nil [4 5]] ! fail :precondition-failed", INVALID),
    ("write [nil 4] > [1 4]; cas [nil [3 5]] ! fail :precondition-failed", VALID),
    ("write [nil 4] > [1 4]; write [nil 5] ! fail :key-exists", VALID),
    ("txn [[:append 1 4]]; txn [[:append 1 5]] ! fail :key-does-not-exist", INVALID),
    ("txn [[:r 1]] ! fail :key-does-not-exist; txn [[:append 1 4]]", VALID),
    ("txn [[:w 1 4]]; txn [[:r 1] [:r 2]] ! fail :key-does-not-exist", VALID),
    ("txn [[:write :x 4]]; txn [[:read :x nil]] ! fail :key-does-not-exist", INVALID),
    ("add 4; get nil > 4; add 1 ! fail :not-found", INVALID),
    ("get nil ! fail :not-found; add 4; get nil > 4", VALID),
    ("add 4; read nil > [4]; read nil ! fail :not-found", INVALID),
    ("add 4; remove 4 ! fail :not-found; read nil > [4]", INVALID),
    ("add 4; remove 5 ! fail :not-found; add 4 ! fail :already-exists; read nil > [4]", VALID),
    ("add 4 ! fail :already-exists; read nil > []", INVALID),
    ("enqueue 4; enqueue 5 ! fail :not-found", INVALID),
    ("enqueue 4; enqueue 5 ! fail :exhausted", VALID),
    ("enqueue 4; drain nil ! fail :empty", INVALID),
    ("acquire nil; release nil ! fail :not-held", INVALID),
    ("acquire nil; release nil; acquire nil ! fail :already-held", INVALID),
    ("release nil ! fail :not-held; acquire nil; acquire nil ! fail :already-held", VALID),
    ("read nil > {0 9, 1 0}; read nil ! fail :not-found", INVALID),
    ("write 4 ! info; read nil ! fail", UNKNOWN),
    ("write 4 ! fail; read nil ! fail", VALID),
    ("enqueue 4 ! fail", UNKNOWN),
    ("write 4; delete nil ! info", REFUSED),
    ('write "Request"; write "object"; read nil > "object"', VALID),
    ("write {:a 1}; read nil > {:a 2}", INVALID),
    ("write [nil 4] > [1 4]; cas [nil [4 5]] > [2 [4 5]]; read [nil nil] > [2 5]", VALID),
    ("write [nil 4] > [1 4]; write [nil 4] > [2 4]; read [nil nil] > [1 4]", INVALID),
    ("add 4; add 5; remove 4; read nil > #{5}", VALID),
    ("add 4; read nil > [4]; final-read nil > []", INVALID),
    ("add 4; read nil > [4 4]", INVALID),
    ("add [1 4]; add [2 5]; read nil > [[1 4] [2 5]]", VALID),
    ("add 4; get nil > 4", VALID),
    ("add 4 ! info; get nil > 3", INVALID),
    ("add 4", REFUSED),
    ("enqueue 4; dequeue nil ! fail :empty", INVALID),
    ("enqueue 4; dequeue nil ! fail :timeout; dequeue nil > 4", VALID),
    ("enqueue [1 4]; enqueue [2 5]; dequeue nil > [2 5]", INVALID),
    ("enqueue 4; drain nil > []", INVALID),
    ("acquire nil; release nil; acquire nil", VALID),
    ("acquire nil; acquire nil", INVALID),
    ("txn [[:append 1 4]]; txn [[:r 1]] > [[:r 1 [4]]]", VALID),
    ("txn [[:append 1 4]]; txn [[:r 1]] > [[:r 1 4]]", REFUSED),
    ("write [[:w :x 4]]; read [[:r :x nil]]", INVALID),
    ("txn [[:write :x 4]]; txn [[:write :x 4] [:read :y nil]] > [[:write :x 4] [:read :y 0]]", VALID),
    ("txn [[:write :x 4]]; txn [[:read :x nil]] > [[:read :x 0]]", INVALID),
    ("read nil > {0 9, 1 0}; transfer {:from 0, :to 1, :amount 2}; read nil > {0 7, 1 2}", VALID),
    ("read nil > {0 9, 1 0}; read nil > {0 9, 1 2}", INVALID),
    ("read nil > {0 9, 1 nil}", INVALID),
    ("read nil > {0 9, 1 -1}", INVALID),
    ("transfer {:from 0, :to 1, :amount 2}; read nil ! info", UNKNOWN),
]


@pytest.mark.parametrize(("script", "code"), MEANINGS)
def test_the_meaning_is_the_same_in_every_notation_and_under_keys(check, script, code):
    for notation in (as_edn, as_json, as_log):
        assert check(notation(script)) == code, check.said
    keyed = (re.sub(":value (.*), :error", rf":value [{key} \1], :error", as_edn(script)) for key in (0, 1))
    assert check("".join(keyed)) == code, check.said


@pytest.mark.parametrize(
    ("script", "flags", "code"),
    [
        ("write [1 4]; write [2 5]; read nil ! info; read nil > [1 4]", "", VALID),
        ("write [1 4]; read nil ! fail :not-found", "", VALID),
        ("write [1 4]; write [2 4]; read nil > [2 nil] ! fail :not-found", "", INVALID),
        ('put ["k" "a"]; get ["k" nil] ! fail :not-found', "", INVALID),
        ('put ["k" "a"]; get ["j" nil] ! fail :not-found', "", VALID),
        ("push 4; pop nil ! fail :not-found", "--model stack", INVALID),
        ("acquire nil > 1; release nil ! fail :not-held", "--model fenced-mutex", INVALID),
        ("add 4 ! fail :not-found; add 5", "--model set", UNKNOWN),
        ("write [1 4]; read [1 nil] > [2 4]", "", REFUSED),
        ('write :a; read nil > "a"', "", INVALID),
        ('write :a; write "a"; read nil > "a"', "", VALID),
        ("write 4; read [1 nil] > [1 4]", "", REFUSED),
        ("add 4; clear nil; read nil > [4]", "--model set-full", REFUSED),
        ("txn [[:w 1 4]]; wipe nil", "--model rw-register", REFUSED),
        ("add 4; read nil ! info", "--model set", UNKNOWN),
        ("write 4; cas [4 5]", "--model register", REFUSED),
        ("push 4; push 5; pop nil > 5", "--model stack", VALID),
        ("push 4; push 5; pop nil > 5", "--model priority-queue", INVALID),
        ("read nil > 0; write 4", "--initial 0", VALID),
        ("txn [[:read :x nil]] > [[:read :x 0]]", "--initial nil", INVALID),
        ("read nil > {0 9, 1 -1}", "--allow-negative-balances", VALID),
        ("read nil > {0 9, 1 1}", "--total-amount 11", INVALID),
        ("txn [[:append 1 4]]; txn [[:r 1 nil]]", "--model list-append", INVALID),
        ("txn [[:append 1 4]]; txn [[:r 1 nil]]", "--isolation serializable", VALID),
        ("write [[:w 1 1]]; read [[:r 1 nil]]", "--model long-fork", VALID),
    ],
)
def test_keys_models_and_options(check, script, flags, code):
    assert check(as_edn(script), *flags.split()) == code, check.said


@pytest.mark.parametrize("notation", [as_edn, as_json, as_log])
def test_a_file_that_was_saved_again(check, notation):
    text = notation(STALE)
    forms = [text.replace("\n", "\r"), text.replace("\n", "\r\n\r\n"), text.replace("\t", " ").strip()]
    forms += [text.encode(encoding) for encoding in ("utf-8-sig", "utf-16", "utf-32")]
    assert {check(form) for form in [*forms, gzip.compress(text.encode())]} == {INVALID}


@pytest.mark.parametrize("logger", ["jepsen.util - ", "jepsen.print: ", "\x1b[36mjepsen.util\x1b[0m: "])
def test_a_log_with_other_output(check, logger):
    start = b"12:00 INFO jepsen.core: Running test:\n{:nodes 3,\n :user \xe9}\n"
    script = f'write 9 ! info no "route] to 10.1.1.1:80; {STALE}'
    log = start + as_log(script, f"12:01 INFO [worker] {logger}").encode()
    assert check(log) == INVALID
    assert check(log * 2) == REFUSED
    assert "a second test" in check.said


@pytest.mark.parametrize("script", ["write 4", "txn [[:w 1 4]]"])
@pytest.mark.parametrize(("key", "code"), [(":key 1", VALID), ("", VALID), (":key 2", REFUSED)])
def test_a_completion_has_the_key_of_its_invocation(check, script, key, code):
    assert check(as_edn(script).replace(":invoke", ":invoke :key 1").replace(":ok", f":ok {key}")) == code


@pytest.mark.parametrize(
    "script",
    [
        "enqueue [:k :a]; enqueue [:k :b]; dequeue [:k nil] > [:k :b]",
        "add [:k :a]; read [:k nil] > [:k #{:b}]",
        "add [:k 1]; read [:k nil] > [:k 2]",
        "write [:k :a]; read [:k nil] > [:k :b]",
        "txn [[:append :k :a]]; txn [[:r :k]]",
    ],
)
def test_keywords_as_processes_keys_and_values(check, script, tmp_path):
    text = as_edn(script).replace(":process 3", ":process :one")
    assert check(text, "--json", "--html", str(tmp_path / "page.html")) == INVALID, check.said


def test_transactions_need_no_function_and_no_process(check):
    assert check(as_edn("txn [[:w 1 4]]; txn [[:r 1]]").replace(":f :txn, :process 3,", "")) == INVALID


@pytest.mark.integration
@pytest.mark.parametrize(("module", "name"), [("porcupine", "/dev/stdin"), ("gauntlet.harness check", "-")])
def test_a_pipe_is_read_whole(module, name):
    data = as_log(STALE + "; write 6" * 2000).encode()
    command = [sys.executable, "-m", *module.split(), name, "--json"]
    ran = subprocess.run(command, input=data, capture_output=True, timeout=60, check=False)
    assert (ran.returncode, json.loads(ran.stdout)["operations"]) == (INVALID, 2003)


def test_a_store_and_several_files(tmp_path, capsys):
    (tmp_path / "latest").mkdir()
    (tmp_path / "latest/history.edn").write_text(as_edn(STALE))
    (tmp_path / "good").write_text(as_edn("write 4"))
    paths = [str(tmp_path / name) for name in ("missing", "good", "latest", "")]
    assert cli.call(["check", *paths, "--json"]) == INVALID
    verdicts = [each["verdict"] for each in json.loads(capsys.readouterr().out)]
    assert verdicts == [None, "valid", "invalid", "invalid"]
    assert cli.call(["check", *paths[:2]]) == REFUSED
    assert main([str(tmp_path)]) == INVALID


def test_a_long_counter_with_an_impossible_sum(check):
    assert check(as_log("add 2; " * 6000 + "add 2 ! info; read nil > 12001")) == INVALID


def test_control_characters_are_escaped(check):
    evil = r'"\u001b[2J\nVALID: \u009b\ud800"'
    for script in (f"txn [[:w {evil} {evil}]]; txn [[:r {evil}]]", STALE, f"add {evil}; read nil > []"):
        assert check(as_edn(script).replace(":process 3", f":process {evil}")) == INVALID
        assert r"\x1b[2J\nVALID" in check.said
        assert "\nVALID" not in check.said


@pytest.mark.parametrize("depth", [150, 5000])
@pytest.mark.parametrize(
    "template",
    [
        "{:type :invoke, :f :write, :value %s}",
        '{"type": "invoke", "f": "write", "value": %s}',
        '{"client": 1, "call_ns": 1, "outcome": "unknown", "call": %s}',
        "1\t:invoke\t:write\t%s",
        "%s",
    ],
)
def test_deep_nesting_names_the_limit(check, template, depth):
    assert check(template % ("[" * depth + "]" * depth)) == REFUSED
    assert check.said.count("limit of 100 levels") == 2


@pytest.mark.parametrize("step", ["load", "check"])
def test_running_out_of_memory_is_unknown(check, monkeypatch, step):
    monkeypatch.setattr(loading, step, lambda *_, **__: bytearray(sys.maxsize))
    for flags in ([], ["--json"]):
        assert check(as_edn(STALE), *flags) == UNKNOWN
        assert check.said.count("out of memory") == 2


def test_a_long_search_shows_progress(monkeypatch):
    shown = threading.Event()
    monkeypatch.setattr(progress, "FIRST_SECONDS", 0.001)
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(write=lambda text: "--budget" in text and shown.set()))
    with progress.progress(28, None):
        assert shown.wait(60)


@pytest.mark.parametrize("count", [80, pytest.param(5000, marks=pytest.mark.nightly)])
def test_a_damaged_history_gets_one_verdict_or_a_refusal(check, count):
    """The fixture asserts that the commands agree, and that neither crashes or prints control characters."""
    random = Random(count)
    junk = [
        "",
        "nil",
        "null",
        "[]",
        "{}",
        "[0, 4]",
        "[[]]",
        "1.5",
        "true",
        '"',
        '"x"',
        "]",
        "\n",
        "\x1b",
        "-1",
    ]
    codes = set()
    for _ in range(count):
        text = random.choice([as_edn, as_json, as_log])(random.choice(MEANINGS)[0])
        words = re.findall(r'[\w:"-]+', text) + re.findall(r"\[[^\[\]]*\]|\d|nil", text) * 2
        for _ in range(random.randint(1, 2)):
            text = text.replace(
                random.choice(words), random.choice(junk * 2 + words), random.choice([1, 2, -1])
            )
        codes.add(check(text))
    assert codes >= {VALID, INVALID, REFUSED}


@pytest.mark.parametrize(
    ("error", "name"),
    [
        ({"code": 20, "text": "key does not exist"}, "key-does-not-exist"),
        ("Key not found: /a", "key-not-found"),
        ("not found: host n1", ""),
    ],
)
def test_an_error_in_words(error, name):
    assert failures.error_name(error) == name


@pytest.mark.parametrize("total", [6, 7])
def test_a_failed_add_is_named_if_it_explains_a_sum(check, total):
    assert check(as_edn(f"add 1; add 5 ! fail; read nil > {total}"), "--model", "counter") == INVALID
    assert ("The failed add(5)" in check.said) is (total == 6)
