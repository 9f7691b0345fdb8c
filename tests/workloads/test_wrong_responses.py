"""Whatever a store responds, a built-in workload goes on, and the run gets a verdict."""

from random import Random

import pytest
from gauntlet.harness.testing import Settings, run_once
from gauntlet.workloads.client import Client
from gauntlet.workloads.registry import BUILT_IN
from google.protobuf.descriptor import FieldDescriptor
from support import tiers

pytestmark = pytest.mark.integration

SHARE = 0.1  # of the responses, that are wrong
NUMBERS = (0, 1, 2, 7, 2**31 - 1)
LONG_NUMBERS = (*NUMBERS, 2**62)


def emptied(response, _earlier, random):
    empty = type(response)()
    if random.random() < 0.5 and "header" in response.DESCRIPTOR.fields_by_name:
        empty.header.CopyFrom(response.header)
    return empty


def swapped(response, earlier, random):
    """Returns the response to another request of the same kind."""
    return random.choice(earlier or [response])


def garbled(response, _earlier, random):
    """Returns the response with one field changed, at any depth."""
    copy = type(response).FromString(response.SerializeToString())
    message = copy
    while fields := [field for field, _ in message.ListFields()] or list(message.DESCRIPTOR.fields):
        field = random.choice(fields)
        value = getattr(message, field.name)
        if field.is_repeated and (not value or not field.message_type or random.random() < 0.4):
            items = list(value)
            del value[:]
            value.extend(random.choices(items, k=random.randrange(len(items) + 2)) if items else [])
        elif field.message_type and random.random() < 0.8:
            message = random.choice(value) if field.is_repeated else value
            continue
        elif field.message_type:
            message.ClearField(field.name)
        else:
            setattr(message, field.name, wrong_value(field, random))
        break
    return copy


def wrong_value(field, random):
    match field.type:
        case FieldDescriptor.TYPE_BYTES:
            return random.choice((b"", b"x", b"-1", b"\xff\xfe", b"{}", b"1 2,3/4"))
        case FieldDescriptor.TYPE_STRING:
            return random.choice(("", "x", "http://["))
        case FieldDescriptor.TYPE_BOOL:
            return random.random() < 0.5
        case FieldDescriptor.TYPE_INT64:
            return random.choice((-1, *LONG_NUMBERS))
        case FieldDescriptor.TYPE_UINT64:
            return random.choice(LONG_NUMBERS)
    return random.choice(NUMBERS)


class Store:
    """Makes some responses wrong before a recording client gets them."""

    def __init__(self, change, seed):
        self.change, self.random, self.earlier, self.changed = change, Random(seed), {}, 0

    def respond(self, response):
        if response is None:
            return None
        earlier = self.earlier.setdefault(type(response), [])
        given = response
        if self.random.random() < SHARE:
            given = self.change(response, earlier, self.random)
            self.changed += given != response
        earlier.append(response)
        return given


class Through:
    """A connection, or one of its streams, whose responses pass the store."""

    def __init__(self, real, store):
        vars(self).update(real=real, store=store)

    def __getattr__(self, name):
        return getattr(self.real, name)

    def __setattr__(self, name, value):
        setattr(self.real, name, value)

    async def call(self, *arguments, **options):
        return self.store.respond(await self.real.call(*arguments, **options))

    async def receive(self, *arguments, **options):
        return self.store.respond(await self.real.receive(*arguments, **options))

    async def stream(self, *arguments, **options):
        return Through(await self.real.stream(*arguments, **options), self.store)


CHANGES = (garbled, swapped, emptied)


def cases():
    """CI has one kind of change for each workload, and the nightly tier all, with more seeds."""
    for row, workload in enumerate(BUILT_IN):
        for column, change in enumerate(CHANGES):
            for seed in range(1, 1 + tiers.count(2, 20)):
                is_in_ci = seed == 1 and row % len(CHANGES) == column
                mark = pytest.mark.integration if is_in_ci else pytest.mark.nightly
                yield pytest.param(workload.name(), change, seed, marks=mark)


@pytest.mark.parametrize(("workload", "change", "seed"), list(cases()))
def test_a_run_always_gets_a_verdict(workload, change, seed, monkeypatch, tmp_path):
    store, initialize = Store(change, seed), Client.__init__

    def with_wrong_responses(client, number, member, connection, *arguments, **options):
        initialize(client, number, member, Through(connection, store), *arguments, **options)

    monkeypatch.setattr(Client, "__init__", with_wrong_responses)
    plan = {"target": "simulated", "workload": workload, "faults": "none", "seed": seed}
    result = run_once(Settings.of(plan | {"duration": 2, "rate": 30, "clients": 3}), tmp_path)
    assert store.changed
    assert result.record.state == "complete", result.record.error
    assert result.verdict == "invalid", result.describe()
    assert not [check.summary for check in result.record.checks if "the check failed" in check.summary]
    assert result.report.exists()
