"""The conditions under which a history was recorded: the members' settings, the faults and the leaders.

A rule often has to know whether a fault can explain what it saw. It does not read fault records or flags for
that, but asks `environment(run)`, and the architecture test enforces this. The preconditions of known bugs
and the diagnosis are not rules, and do read the faults.

The environment turns each fault record into causes. A cause is an effect on one member or link during a span
of time. Who led when follows from the harness's observations and from the terms of acknowledged writes. A
rule gets the cause in words, and passes it to `Tally.saw` as its `excuse`.
"""
