"""Generated sequences of requests and recoveries, judged by the checks of a run or compared on two targets.

changes, options, large, arbitrary -> draw -> steps -> player -> trial -> search, with shrink
"""
