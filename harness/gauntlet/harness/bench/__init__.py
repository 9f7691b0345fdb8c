"""`gauntlet bench`: measures how fast clusters respond, side by side.

Begin with plan.py, which says what is measured, and run_rounds.py, which gives each target a new cluster in
every round until the comparisons are decided. measure_one_target.py measures one cluster in one round. The
load comes from other processes (load_generator_pool.py), which send the requests of loads.py at the times
that
request_loops.py decides. results.py turns the samples into figures and ratios, and baseline.py compares those
with saved results.
"""
