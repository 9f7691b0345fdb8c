from porcupine import History, Operation, check
from porcupine.models import Register

history = History(
    [
        Operation(client=1, call=("write", 1), call_time_ns=0, return_time_ns=10),
        Operation(client=2, call=("read",), call_time_ns=20, return_time_ns=30, response=0),
    ]
)
result = check(history, Register())
print(result.verdict, result.explanation)
