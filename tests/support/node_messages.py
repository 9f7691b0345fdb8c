"""The node's txns, deletes and events with messages in and out, as clients see them."""

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc import checks, txn
from gauntlet.reference.mvcc.decoded import decode
from gauntlet.reference.mvcc.events import Events, event_of


def _message(kind, outcome, revision):
    response = kind.FromString(outcome.encoded())
    response.header.revision = revision
    return response


def write(store, request, lease_exists):
    outcome, changes = yield from txn.write(store, decode(request), lease_exists)
    return _message(pb.TxnResponse, outcome, store.current_revision), changes


def delete_range(store, request):
    outcome, changes = yield from txn.delete_range(store, request)
    return _message(pb.DeleteRangeResponse, outcome, store.current_revision), changes


def read(store, request):
    return _message(pb.TxnResponse, *(yield from txn.read(store, decode(request))))


def check_txn(request, *limit):
    checks.check_txn(decode(request), *limit)


def events_of(changes):
    return list(Events.joined(b"".join(map(event_of, changes)), len(changes)))
