"""The question whether a member serves, and what is said of one that does not."""

import asyncio
from types import SimpleNamespace

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets.health import health_by_grpc


async def refuse(*_):
    raise errors.USER_EMPTY.fresh()


async def wrong_page(path):
    alarm = b"NOSPACE" if path == "/health" else b"other"
    return SimpleNamespace(status=503, body=b'{"health":"false","reason":"ALARM %b"}' % alarm)


def status(*problems):
    async def ask():
        return pb.StatusResponse(errors=problems)

    return ask


def health(as_user, get=refuse):
    """The member has authentication on, and its page is wrong."""
    return asyncio.run(health_by_grpc(SimpleNamespace(get=get, status=refuse), b"key", wrong_page, as_user))


def test_the_status_with_a_token_decides_before_the_page():
    assert health(status("alarm:NOSPACE")).serves
    assert health(status("alarm:CORRUPT ")).failure == "its status reports alarm:CORRUPT"


@pytest.mark.parametrize("as_user", [None, refuse])
def test_a_page_that_decides_is_quoted_with_the_refusal_that_led_to_it(as_user):
    failure = health(as_user).failure
    assert "its status failed: etcdserver: user name is empty" in failure
    assert (
        '/health?exclude=NOSPACE responded with 503 {"health": "false", "reason": "ALARM other"}' in failure
    )


def test_a_failed_read_is_quoted():
    async def time_out(_key):
        raise errors.NO_LEADER.fresh()

    assert health(status(), time_out).failure == "a read failed: etcdserver: no leader"
