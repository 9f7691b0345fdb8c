"""A hunt on simulated etcd that b9f4a6c has stored goes on with all that it had learned and tried."""

import itertools
import json
import tarfile
from contextlib import closing
from pathlib import Path

import msgspec
from gauntlet.harness.hunt.directory import TABLE, HuntDirectory
from gauntlet.harness.hunt.session import _plans
from support.pretended_etcd import played


def test_the_table_of_an_earlier_release_is_used_and_kept(tmp_path: Path) -> None:
    with tarfile.open(Path(__file__).with_name("episodes-b9f4a6c.tar.xz")) as archive:
        archive.extractall(tmp_path)
    path = tmp_path / "hunt"
    old = json.loads((path / TABLE).read_text())
    with closing(HuntDirectory(path)) as hunt:
        read = json.loads(msgspec.json.encode(hunt.table, order="deterministic"))
        assert old.items() <= (read | {"format_version": 1}).items()
        done = {outcome.plan.seed for outcome in hunt.outcomes}
        [plan] = itertools.islice(_plans(hunt.asked, done, hunt.table), 1)
        assert plan.seed == max(done) + 1
        assert sum("trap=" in episode for episode in plan.episodes) > len(plan.episodes) / 2
        hunt.note(played(plan, {}))
    new = json.loads((path / TABLE).read_text())
    assert any(pair.endswith(" meanwhile") for pair in old["tries"])
    assert all(new["tries"][pair] >= tries for pair, tries in old["tries"].items())
    assert new["stimuli"].keys() >= old["stimuli"].keys()
    assert new["format_version"] == 1
