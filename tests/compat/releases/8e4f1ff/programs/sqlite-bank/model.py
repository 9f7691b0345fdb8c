"""The specification. Its state is the balance."""

from porcupine import Model, Rejected


class AccountModel(Model[int]):
    name = "account"

    def init(self):
        return 0

    def step(self, state, operation):
        match operation.call:
            case ("deposit", amount):
                expected, after = None, state + amount
            case ("withdraw", amount) if amount <= state:
                expected, after = True, state - amount
            case ("withdraw", _):
                expected, after = False, state
            case ("balance",):
                expected, after = state, state
            case _:
                raise ValueError(f"not an operation of an account: {operation.call!r}")
        if operation.is_unknown or operation.response == expected:
            return after
        return Rejected(f"the balance is {state}", expected, operation.response)

    def is_read(self, operation):
        """Optional: makes the search faster and explanations shorter."""
        return operation.call == ("balance",)
