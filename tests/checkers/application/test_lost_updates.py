import pytest
from support.application_script import APP1, APP2, Script, outcome

UNCHANGED = {"key": "/data/b", "target": "CREATE", "create_revision": 0}


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        ("grw", "valid"),
        ("gow", "note"),
        ("ogw", "valid"),
        ("gogw", "valid"),
        ("goc", "valid"),
        ("ow", "valid"),
    ],
)
def test_a_blind_write_after_an_outdated_read(steps, verdict):
    s = Script()
    actions = {
        "g": lambda: s.get(APP1, "/data/a"),
        "r": lambda: s.get(APP2, "/data/a"),
        "o": lambda: s.put(APP2),
        "w": lambda: s.put(APP1),
        "c": lambda: s.put(APP1, when=[UNCHANGED]),
    }
    for step in steps * 2:
        actions[step]()
    result = s.check()
    assert outcome(result) == verdict
    for note in result.details["remarks"]:
        assert note["code"] == "update-lost"
        assert (
            "app2 wrote it at 2, and app1 overwrote that at 3 without a comparison. It did so 2"
            in note["text"]
        )
