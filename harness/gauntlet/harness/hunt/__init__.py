"""A hunt makes run after run, each with its own seed, and turns their failures into small, repeatable
findings.

Begin with search.py, which both `gauntlet hunt` and `gauntlet simulate` use. draw.py makes a plan from a
seed, and workers.py starts a process in which attempt.py carries it out and checks it. symptoms.py reduces a
failure to what does not differ from run to run, and findings.py counts equal symptoms as one finding.
shrink.py looks for a smaller run with the same finding, and bug_report.py describes it for the store's
maintainers. directory.py saves all of this, so that a hunt can be resumed.
"""
