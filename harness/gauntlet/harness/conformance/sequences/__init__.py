"""Generated sequences of requests and recoveries, judged by the checks of a run or compared on two targets.

Data flows from the generators of requests (state changes, option pairs, a large store, arbitrary requests)
through `draw`, `steps`, `player` and `single_run` to `search`, which uses `shrink`.
"""
