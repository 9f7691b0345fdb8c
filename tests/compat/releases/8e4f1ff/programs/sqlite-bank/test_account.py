import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import chain

from account import Account, CachingAccount
from model import AccountModel
from porcupine import History, Operation, check


def record(client, account, call):
    """Makes a call, such as ("deposit", 5). All clients must read the same clock."""
    method, *arguments = call
    called = time.monotonic_ns()
    response = getattr(account, method)(*arguments)
    return Operation(client, call, called, return_time_ns=time.monotonic_ns(), response=response)


def test_concurrent_clients_see_one_account(tmp_path):
    def session(client):
        calls = random.Random(client).choices([("deposit", 5), ("withdraw", 8), ("balance",)], k=30)
        with closing(Account(tmp_path / "bank.db")) as account:
            return [record(client, account, call) for call in calls]

    with ThreadPoolExecutor(4) as threads:
        history = History(chain.from_iterable(threads.map(session, range(4))))

    result = check(history, AccountModel())
    assert result.verdict == "valid", str(result)


def test_a_stale_cache_is_caught(tmp_path):
    path = tmp_path / "bank.db"
    with closing(CachingAccount(path)) as first, closing(CachingAccount(path)) as second:
        operations = [
            record(1, first, ("balance",)),
            record(2, second, ("deposit", 5)),
            record(1, first, ("balance",)),
        ]

    result = check(History(operations), AccountModel())
    print(result)
    assert result.verdict == "invalid"
