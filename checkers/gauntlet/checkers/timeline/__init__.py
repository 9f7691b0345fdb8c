"""Reconstructs from a history what the store held at each revision, and the state of its leases, alarms,
compactions and members at each moment.

Reads, writes and watch events are all checked against this timeline. The harness watches the whole store at
every member, and the workloads' compactions wait for those watches. known.py builds each revision from their
events.

Without such events, it applies the acknowledged writes and infers the rest. A violation that rests on an
inference counts only if no other inference explains the response. Otherwise the guarantee is reported as not
proven. If the first responses come after revision 1, the store may have been used before, so a key is unknown
until it is read.

Alarms, members and permissions have no such revisions. For those, presence.py says which values were possible
during a call: while a request to disarm an alarm is in flight, for example, the alarm may be on or off.
"""
