"""`gauntlet bench`: how fast clusters answer, side by side.

plan.py         what is measured: targets, loads, sizes
compare.py      the rounds: fresh clusters in turn, one measurement after the other
generators.py   processes that put the load on, and generator.py, what each of them does
job.py          what such a process is asked to do, and what it reports
loops.py        when requests leave, and from when their time counts
loads.py        what they ask; timed.py has what happens once: a restart, a fail-over
meter.py        what it costs the members
results.py      figures, ratios and their spread; text.py and page.py show them
"""
