"""What counts as changed in a checkout, and what is near it."""

import subprocess

import pytest
from gauntlet.harness.targets.instrumented_etcd.changed_code import Distance, Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile

STORE = "server/store/store.go"
SOURCES = {
    STORE: """package store

const (
\tbatch = 10
)

func (s *Store[K]) Put(
\tkey K,
) error {
\ts.mu.Lock()
\tif s.full {
\t\ts.flush() // }
\t}
\tif err := s.check(); err != nil {
\t\treturn err
\t}
\ts.disk.Save(key)
\treturn nil
}

func (s *Store[K]) flush() {
\tif s.dirty {
\t\tbreak
\t}
\ts.write(batch)
}

func (s *Store[K]) Len() int { return 0 }

func unused() {
\tpanic("Put")
}
""",
    "server/store/other.go": "package store\n\nfunc other() {\n}\n",
    "server/disk/disk.go": "package disk\n\nfunc (d disk) Save() {\n}\n\nfunc (d disk) Lock() {\n}\n",
    "client/v3/api.go": 'package clientv3\n\nimport "go.etcd.io/etcd/server/v3/store"\n\n'
    "func Serve() {\n\ts.Put()\n}\n",
}

pytestmark = pytest.mark.integration


@pytest.fixture
def checkout(tmp_path):
    for file, source in SOURCES.items():
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(source)
    for command in ("init", "add .", "-c user.name=t -c user.email=t@example.com commit -m old"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path


def patched(checkout, old, new):
    assert SOURCES[STORE].count(old) == 1
    (checkout / STORE).write_text(SOURCES[STORE].replace(old, new))
    return Patch.since(checkout, "HEAD")


@pytest.mark.parametrize(
    ("old", "new", "lines", "functions"),
    [
        ("\ts.disk.Save(key)\n", "", ["return nil"], ["Put"]),
        ("\ts.disk.Save(key)\n", "\t// s.disk.Save(key)\n", ["return nil"], ["Put"]),
        ("\ts.write(batch)\n", "", ["if s.dirty {"], ["flush"]),
        ("\t\ts.flush() // }\n", "", ["if s.full {"], ["Put"]),
        ("return 0", "return 1", ["func (s *Store[K]) Len() int { return 1 }"], ["Len"]),
        ("batch = 10", "batch = 1", ["batch = 1"], ["flush"]),
        ("\treturn nil\n", "\t// why\n\treturn nil\n", [], []),
        ('\nfunc unused() {\n\tpanic("Put")\n}\n', "", [], []),
    ],
)
def test_changed_lines_and_functions(checkout, old, new, lines, functions):
    patch = patched(checkout, old, new)
    assert list(patch.lines[STORE].values()) == lines
    assert [function.name for function in patch.functions] == [f"store.Store.{name}" for name in functions]


@pytest.mark.parametrize(("old", "new"), [("return nil", "return err"), ("\ts.disk.Save(key)\n", "")])
def test_what_is_near_a_changed_function(checkout, old, new):
    assert patched(checkout, old, new).distances == {
        "store.Store.Put": Distance.CHANGED,
        **dict.fromkeys(("store.Store.flush", "disk.disk.Save", "client.Serve"), Distance.ONE_CALL),
        **dict.fromkeys(("store.Store.Len", "store.unused"), Distance.SAME_FILE),
        "store.other": Distance.SAME_PACKAGE,
    }


def test_a_deleted_file_changes_no_function(checkout):
    (checkout / STORE).unlink()
    patch = Patch.since(checkout, "HEAD")
    assert (patch.lines, patch.functions) == ({}, [])


@pytest.mark.parametrize(
    ("import_path", "file"),
    [
        ("etcd/server/v3/lease/lessor.go", "server/lease/lessor.go"),
        ("etcd/client/v3/concurrency/election.go", "client/v3/concurrency/election.go"),
        ("etcd/client/v3/watch.go", "client/v3/watch.go"),
        ("etcd/client/v2/keys.go", "client/v2/keys.go"),
        ("etcd/client/pkg/v3/fileutil/purge.go", "client/pkg/fileutil/purge.go"),
        ("etcd/api/v3/v3rpc/rpctypes/error.go", "api/v3rpc/rpctypes/error.go"),
        ("etcd/raft/v3/raft.go", "raft/raft.go"),
        ("raft/v3/raft.go", "raft/raft.go"),
    ],
)
def test_a_profile_names_files_as_the_repository_does(import_path, file):
    [block] = Profile.parse(f"mode: set\ngo.etcd.io/{import_path}:1.2,3.4 1 1\n").reached
    assert block.file == file
