"""The system under test: an account that cannot be overdrawn."""

import sqlite3


class Account:
    """One client's connection to the account."""

    def __init__(self, path):
        self.db = sqlite3.connect(path, timeout=60, isolation_level=None)
        self.db.execute("CREATE TABLE IF NOT EXISTS account AS SELECT 0 AS balance")

    def deposit(self, amount):
        self.db.execute("UPDATE account SET balance = balance + ?", [amount])

    def withdraw(self, amount):
        """False when the balance is too low."""
        update = "UPDATE account SET balance = balance - :amount WHERE balance >= :amount"
        return self.db.execute(update, {"amount": amount}).rowcount == 1

    def balance(self):
        return self.db.execute("SELECT balance FROM account").fetchone()[0]

    def close(self):
        self.db.close()


class CachingAccount(Account):
    """Has a bug: total_changes counts the writes of this connection only."""

    cached_at = None

    def balance(self):
        if self.cached_at != self.db.total_changes:
            self.cached, self.cached_at = super().balance(), self.db.total_changes
        return self.cached
