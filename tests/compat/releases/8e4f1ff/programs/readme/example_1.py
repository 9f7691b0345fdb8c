from porcupine import History, Model, Operation, Rejected, check


class Counter(Model[int]):
    name = "counter"

    def init(self) -> int:
        return 0

    def step(self, state: int, operation: Operation) -> int | Rejected:
        match operation.call:
            case ("add", int(amount)):
                return state + amount
            case ("get",):
                if operation.is_unknown or operation.response == state:
                    return state
                return Rejected("the counter holds another number", state, operation.response)
        raise ValueError(f"not an operation of a counter: {operation.call!r}")


history = History(
    [
        Operation(client=1, call=("add", 1), call_time_ns=0, return_time_ns=10),
        Operation(client=2, call=("get",), call_time_ns=20, return_time_ns=30, response=0),
    ]
)
result = check(history, Counter())
print(result)
