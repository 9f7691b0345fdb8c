"""`conformance --for`: every kind of test on one store within a time, in stages."""
