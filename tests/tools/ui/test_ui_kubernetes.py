"""Decoding Kubernetes objects, also against the samples that Kubernetes keeps of each kind."""

from __future__ import annotations

import json

import pytest
import support
import yaml
from gauntlet.reference.formats import varint
from gauntlet.ui.kubernetes import MAGIC, as_yaml
from hypothesis import given
from hypothesis import strategies as st


def encoded(fields: dict) -> bytes:
    found = b""
    for number, value in fields.items():
        if isinstance(value, int):
            found += varint.encode(number << 3) + varint.encode(value)
        else:
            data = encoded(value) if isinstance(value, dict) else value
            found += varint.encode(number << 3 | 2) + varint.encode(len(data)) + data
    return found


def stored(version: bytes, kind: bytes, fields: dict | bytes) -> bytes:
    return MAGIC + encoded({1: {1: version, 2: kind}, 2: fields})


def test_a_deployment():
    metadata = {1: b"web", 2: b"", 8: {1: 86400}, 11: {1: b"app", 2: b"shop"}}
    container = {1: b"app", 8: {1: {1: b"cpu", 2: {1: b"500m"}}}, 10: {1: {2: {2: {1: 0, 2: 80}}}}}
    value = stored(b"apps/v1", b"Deployment", {1: metadata, 2: {1: 0, 3: {2: {2: container}}, 99: 7}})
    assert yaml.safe_load(as_yaml(value)) == yaml.safe_load("""
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: web, creationTimestamp: "1970-01-02T00:00:00Z", labels: {app: shop}}
        spec:
          replicas: 0
          field 99: [7]
          template:
            spec:
              containers:
              - {name: app, resources: {limits: {cpu: 500m}}, livenessProbe: {httpGet: {port: 80}}}
    """)


def test_an_unknown_kind_has_named_metadata():
    found = yaml.safe_load(as_yaml(stored(b"new/v9", b"Thing", {1: {1: b"a"}, 2: {1: b"text"}})))
    assert (found["metadata"], found["field 2"]) == ({"name": "a"}, [{"field 1": ["text"]}])


def test_a_custom_resource():
    resource = {"apiVersion": "shop/v1", "kind": "Cart", "metadata": {}, "spec": {"id": 2**63 - 1}}
    assert yaml.safe_load(as_yaml(json.dumps(resource).encode())) == resource


def test_a_value_encrypted_at_rest():
    assert as_yaml(b"k8s:enc:aescbc:v1:key1:" + bytes(range(64))) is None


def test_what_only_looks_like_an_object():
    for value in (b'{"kind": 1}', b'{"a":' * 100_000, MAGIC, MAGIC + b"\xff", stored(b"v1", b"Pod", {1: 5})):
        assert as_yaml(value) is None


@pytest.mark.parametrize("inner", [[0] * 30_000, "a\n" * 30_000], ids=["list", "text"])
def test_a_small_value_does_not_become_huge_yaml(inner):
    for _ in range(100):
        inner = {"a": inner}
    assert as_yaml(json.dumps({"apiVersion": "v1", "kind": "Cart", "metadata": inner}).encode()) is None


@given(
    st.recursive(
        st.binary(max_size=4) | st.integers(0, 2**64 - 1),
        lambda inner: st.dictionaries(st.integers(1, 11), inner),
        max_leaves=8,
    )
)
def test_no_value_raises(fields):
    as_yaml(stored(b"v1", b"Pod", fields))


@pytest.mark.nightly
def test_every_stable_kind_equals_the_json_of_kubernetes():
    """The files are testdata/HEAD of the Go module k8s.io/api."""
    compared = 0
    for sample in support.public("kubernetes").glob("*.v[0-9].*.pb"):
        expected = json.loads(sample.with_suffix(".json").read_bytes())
        if "name" in expected.get("metadata", {}):  # the others are options and answers, and never stored
            assert yaml.safe_load(as_yaml(sample.read_bytes())) == expected, sample.name
            compared += 1
    print(compared, "kinds")
    assert compared > 60
